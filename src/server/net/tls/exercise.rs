//! Every reader of a certificate's fields, for the fuzz target.

use std::time::Duration;

use rustls::pki_types::UnixTime;

use super::certificate::{self, Role};
use super::chain::{self, Certificate};
use super::trust_settings;
use crate::config::table::CertificateUser;

/// Checks a chain of DER certificates, leaf first. Unlike a handshake, this goes on after a wrong
/// signature, which a fuzzer cannot avoid. Returns whether the chain is valid for a client.
pub fn exercise_certificates(mut der: &[u8]) -> bool {
    let mut certificates = Vec::new();
    _ = trust_settings::split(der);
    while let Ok((rest, _)) = x509_parser::parse_x509_certificate(der) {
        let Ok(certificate) = Certificate::parse(&der[..der.len() - rest.len()]) else { break };
        certificates.push(certificate);
        der = rest;
    }
    let Some(leaf) = certificates.first() else { return false };
    for field in [CertificateUser::CommonName, CertificateUser::Uri] {
        _ = certificate::user_names(&leaf.parsed, field);
    }
    for host in certificate::hosts(&leaf.parsed).iter().map(String::as_str).chain(["a.example"]) {
        _ = certificate::is_for(&leaf.parsed, host);
    }
    let now = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
    let chain: Vec<_> = certificates.iter().collect();
    let is_linked = chain.array_windows().all(|[subject, issuer]| issuer.is_named_by(subject));
    let is_signed = chain::check_signatures(&chain).is_ok();
    _ = chain::check_contents(&chain, Role::Server, now);
    chain::check_contents(&chain, Role::Client, now).is_ok() && is_linked && is_signed
}

#[test]
fn only_a_whole_certificate_is_valid() {
    let issued = rcgen::generate_simple_self_signed(["a.example".to_owned()]).expect("a key");
    let der = issued.cert.der();
    assert!(exercise_certificates(der));
    assert!(!exercise_certificates(&der[..der.len() - 1]));
}

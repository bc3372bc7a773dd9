//! A peer's chain of certificates, in DER.

#![no_main]

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CidrSubnet, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints, SanType,
};
use redpoll::fuzzing::exercise_certificates;
use redpoll_fuzz::seeds;

/// A leaf with each kind of name, and its CA with one constraint.
fn chain(subtree: GeneralSubtree) -> Result<Vec<u8>, rcgen::Error> {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let excluded_subtrees = vec![GeneralSubtree::DnsName("b.example".to_owned())];
    authority.name_constraints =
        Some(NameConstraints { permitted_subtrees: vec![subtree], excluded_subtrees });
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
    let mut leaf = CertificateParams::new(["*.a.example", "10.0.0.1"].map(str::to_owned))?;
    leaf.subject_alt_names.push(SanType::URI("spiffe://a.example/b".try_into()?));
    leaf.subject_alt_names.push(SanType::Rfc822Name("b@a.example".try_into()?));
    leaf.distinguished_name.push(rcgen::DnType::CommonName, "b.a.example");
    leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    leaf.use_authority_key_identifier_extension = true;
    let leaf = leaf.signed_by(&KeyPair::generate()?, &authority)?;
    Ok([&leaf.der()[..], authority.der()].concat())
}

fn plant() {
    let subtrees = [
        GeneralSubtree::DnsName("a.example".to_owned()),
        GeneralSubtree::Rfc822Name("a.example".to_owned()),
        GeneralSubtree::IpAddress(CidrSubnet::from_v4_prefix([10, 0, 0, 0], 8)),
        GeneralSubtree::DirectoryName(CertificateParams::default().distinguished_name),
    ];
    seeds::plant("certificate", subtrees.map(|it| chain(it).expect("valid parameters")));
}

libfuzzer_sys::fuzz_target!(init: plant(), |der: &[u8]| {
    exercise_certificates(der);
});

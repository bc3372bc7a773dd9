//! `tls-protocols`, `tls-ciphers` and `tls-ciphersuites`, translated from OpenSSL's notation.
//!
//! The result never includes a version or a suite that the setting excludes. A part of a setting
//! that only permits something that rustls lacks is skipped with a warning.

use std::sync::{Arc, LazyLock};

use rustls::crypto::aws_lc_rs::cipher_suite as suite;
use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion, Tls12CipherSuite};

use super::ConfigError;
use super::groups::Groups;

/// The keywords that select every TLS 1.2 suite of rustls.
const ALL_SUITES: &str = "ALL DEFAULT HIGH TLSv1.2 ECDH ECDHE EECDH kECDHE kEECDH PROFILE=SYSTEM";

/// A TLS 1.2 suite: its OpenSSL name, the other keywords that select it, and its implementation.
type Suite = (&'static str, &'static str, &'static SupportedCipherSuite);

/// In OpenSSL's order of preference.
static TLS12_SUITES: [Suite; 6] = [
    (
        "ECDHE-ECDSA-AES256-GCM-SHA384",
        "ECDSA aECDSA AES AES256 AESGCM FIPS",
        &suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "ECDHE-RSA-AES256-GCM-SHA384",
        "aRSA AES AES256 AESGCM FIPS",
        &suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
    ),
    (
        "ECDHE-ECDSA-CHACHA20-POLY1305",
        "ECDSA aECDSA CHACHA20",
        &suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "ECDHE-RSA-CHACHA20-POLY1305",
        "aRSA CHACHA20",
        &suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    (
        "ECDHE-ECDSA-AES128-GCM-SHA256",
        "ECDSA aECDSA AES AES128 AESGCM FIPS",
        &suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    ),
    (
        "ECDHE-RSA-AES128-GCM-SHA256",
        "aRSA AES AES128 AESGCM FIPS",
        &suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    ),
];

static TLS13_SUITES: [(&str, &SupportedCipherSuite); 3] = [
    ("TLS_AES_256_GCM_SHA384", &suite::TLS13_AES_256_GCM_SHA384),
    ("TLS_CHACHA20_POLY1305_SHA256", &suite::TLS13_CHACHA20_POLY1305_SHA256),
    ("TLS_AES_128_GCM_SHA256", &suite::TLS13_AES_128_GCM_SHA256),
];

/// The protocol versions and cipher suites that the settings permit.
#[derive(Default)]
pub(super) struct Selection {
    pub versions: Vec<&'static SupportedProtocolVersion>,
    pub suites: Vec<SupportedCipherSuite>,
}

impl Selection {
    pub(super) fn provider(&self, groups: Groups) -> Arc<CryptoProvider> {
        let cipher_suites = self.suites.clone();
        let kx_groups = groups.to_vec();
        Arc::new(CryptoProvider { cipher_suites, kx_groups, ..super::provider() })
    }
}

/// Evaluates `tls-protocols`, `tls-ciphers` and `tls-ciphersuites`.
pub(super) fn select(
    versions: Option<&str>,
    ciphers: Option<&str>,
    ciphersuites: Option<&str>,
    warnings: &mut Vec<String>,
) -> Result<Selection, ConfigError> {
    let (has_12, has_13) = protocols(versions.unwrap_or("TLSv1.2 TLSv1.3"), warnings)?;
    let mut selection = Selection::default();
    if has_13 {
        selection.versions.push(&TLS13);
        selection.suites.extend(match ciphersuites {
            Some(list) => tls13_suites(list, warnings)?,
            None => TLS13_SUITES.iter().map(|(_, suite)| **suite).collect(),
        });
    }
    if has_12 {
        selection.versions.push(&TLS12);
        let chosen = tls12_suites(ciphers.unwrap_or("DEFAULT"), warnings)?;
        selection.suites.extend(chosen.iter().filter_map(|suite| long_lived(suite.2)));
    }
    Ok(selection)
}

/// A TLS 1.2 suite with a higher limit on the records of a connection.
///
/// TLS 1.2 cannot change keys, so rustls closes a connection after 2^24 AES-GCM records, a limit
/// that assumes records of full size. A busy client gets that many short replies in minutes.
/// OpenSSL has no limit.
fn long_lived(suite: &SupportedCipherSuite) -> Option<SupportedCipherSuite> {
    const RECORDS_MAX: u64 = 1 << 40;
    static COPIES: LazyLock<Vec<Tls12CipherSuite>> = LazyLock::new(|| {
        let copy = |suite: &Suite| {
            let SupportedCipherSuite::Tls12(suite) = *suite.2 else { return None };
            let confidentiality_limit = suite.common.confidentiality_limit.max(RECORDS_MAX);
            let common = CipherSuiteCommon { confidentiality_limit, ..suite.common };
            Some(Tls12CipherSuite { common, ..*suite })
        };
        TLS12_SUITES.iter().filter_map(copy).collect()
    });
    COPIES.iter().find(|copy| copy.common.suite == suite.suite()).map(SupportedCipherSuite::Tls12)
}

/// Whether the list permits TLS 1.2, and TLS 1.3.
fn protocols(list: &str, warnings: &mut Vec<String>) -> Result<(bool, bool), ConfigError> {
    let refused = |reason: String| Err(ConfigError::new("tls-protocols", reason));
    let mut has_12 = false;
    let mut has_13 = false;
    for name in list.split_ascii_whitespace() {
        match name.to_ascii_lowercase().as_str() {
            "tlsv1.2" => has_12 = true,
            "tlsv1.3" => has_13 = true,
            "tlsv1" | "tlsv1.1" => warnings.push(format!("tls-protocols: {name} is not supported")),
            _ => return refused(format!("{name:?} is unknown: use TLSv1.2 and TLSv1.3")),
        }
    }
    if !has_12 && !has_13 {
        return refused("only TLSv1.2 and TLSv1.3 are supported".to_owned());
    }
    Ok((has_12, has_13))
}

fn tls13_suites(
    list: &str,
    warnings: &mut Vec<String>,
) -> Result<Vec<SupportedCipherSuite>, ConfigError> {
    let mut chosen = Vec::new();
    for name in list.split(':').map(str::trim).filter(|name| !name.is_empty()) {
        match TLS13_SUITES.iter().find(|(known, _)| *known == name) {
            Some((_, suite)) if chosen.contains(*suite) => {}
            Some((_, suite)) => chosen.push(**suite),
            None => warnings.push(format!("tls-ciphersuites: {name:?} is not supported")),
        }
    }
    if chosen.is_empty() {
        return Err(none_of("tls-ciphersuites", &TLS13_SUITES.map(|(name, _)| name)));
    }
    Ok(chosen)
}

/// Evaluates an expression as `openssl ciphers` does, over the suites that rustls has.
fn tls12_suites(
    expression: &str,
    warnings: &mut Vec<String>,
) -> Result<Vec<&'static Suite>, ConfigError> {
    let mut chosen: Vec<&'static Suite> = Vec::new();
    let mut banned = Vec::new();
    let mut skipped = Vec::new();
    for rule in expression.split([':', ',', ';', ' ']).filter(|rule| !rule.is_empty()) {
        let (operator, keywords) =
            rule.split_at(usize::from(rule.starts_with(['!', '-', '+', '@'])));
        let selects =
            |suite: &Suite| keywords.split('+').all(|keyword| has_keyword(suite, keyword));
        match (operator, keywords) {
            ("@", "STRENGTH") => chosen.sort_by_key(|suite| has_keyword(suite, "AES128")),
            ("@", "SECLEVEL=2") => {}
            ("@", "SECLEVEL=0" | "SECLEVEL=1") => skipped.push(rule),
            ("@", _) => {
                return Err(ConfigError::new(
                    "tls-ciphers",
                    format!("{rule:?} cannot be enforced"),
                ));
            }
            ("!", _) => banned.extend(TLS12_SUITES.iter().filter(|it| selects(it)).map(|it| it.0)),
            ("-", _) => chosen.retain(|suite| !selects(suite)),
            ("+", _) => chosen.sort_by_key(|suite| selects(suite)),
            _ if !TLS12_SUITES.iter().any(selects) => skipped.push(rule),
            _ => {
                for suite in TLS12_SUITES.iter().filter(|suite| selects(suite)) {
                    if chosen.iter().all(|earlier| earlier.0 != suite.0) {
                        chosen.push(suite);
                    }
                }
            }
        }
    }
    chosen.retain(|suite| !banned.contains(&suite.0));
    if chosen.is_empty() {
        return Err(none_of("tls-ciphers", &TLS12_SUITES.map(|suite| suite.0)));
    }
    if !skipped.is_empty() {
        warnings.push(format!("tls-ciphers: {:?} is not supported", skipped.join(":")));
    }
    Ok(chosen)
}

fn has_keyword((name, keywords, suite): &Suite, keyword: &str) -> bool {
    *name == keyword
        || suite.suite().as_str() == Some(keyword)
        || keywords.split(' ').chain(ALL_SUITES.split(' ')).any(|known| known == keyword)
}

fn none_of(setting: &'static str, supported: &[&str]) -> ConfigError {
    let reason = format!("it permits none of the supported cipher suites: {}", supported.join(":"));
    ConfigError::new(setting, reason)
}

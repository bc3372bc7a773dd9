//! The trusted CA certificates, and the search for a chain that leads to them.
//!
//! As in OpenSSL, a chain must end in a self-signed certificate that is configured. Other
//! configured certificates only serve as intermediates.

use std::collections::{BTreeMap, BTreeSet};

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::certificate::{Period, Role};
use super::chain::{self, Certificate};
use super::explain::refusal;
use super::name::Name;

/// The most steps in one search. A step tries an issuer or verifies a signature. That suffices for
/// OpenSSL's limit of 100 intermediates.
const STEPS_MAX: usize = 202;

/// The configured CA certificates, by subject.
#[derive(Debug, Default)]
pub(super) struct Trust(BTreeMap<Name, Vec<CertificateDer<'static>>>);

impl Trust {
    pub(super) fn new(certificates: &[CertificateDer<'static>]) -> Trust {
        let mut trust = Trust::default();
        for der in certificates {
            let Ok(certificate) = Certificate::parse(der) else { continue };
            if !trust.contains(&certificate) {
                trust.0.entry(certificate.subject).or_default().push(der.clone());
            }
        }
        trust
    }

    pub(super) fn has_root(&self) -> bool {
        parse_all(self.0.values().flatten()).any(|it| it.is_self_signed())
    }

    /// Whether this has every certificate of `other`, and so accepts every chain that `other` does.
    pub(super) fn includes(&self, other: &Trust) -> bool {
        let mut subjects = other.0.iter();
        subjects.all(|(name, list)| list.iter().all(|der| self.named(name).contains(der)))
    }

    fn named(&self, subject: &Name) -> &[CertificateDer<'static>] {
        self.0.get(subject).map_or(&[], Vec::as_slice)
    }

    fn contains(&self, certificate: &Certificate<'_>) -> bool {
        let der = certificate.parsed.as_raw();
        self.named(&certificate.subject).iter().any(|it| it.as_ref() == der)
    }

    /// Verifies a peer's certificate, given the intermediates that the peer `sent`.
    pub(super) fn verify(
        &self,
        leaf: &Certificate<'_>,
        sent: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        self.find_chain(leaf, sent, &|found| chain::check_contents(found, role, now))
    }

    /// Whether signatures lead from a presented chain to a root, whatever its dates and usages.
    pub(super) fn has_root_of(&self, presented: &[CertificateDer<'_>]) -> bool {
        let Some((leaf, sent)) = presented.split_first() else { return false };
        Certificate::parse(leaf).and_then(|leaf| self.find_chain(&leaf, sent, &|_| Ok(()))).is_ok()
    }

    /// Appends to this process's own chain the configured intermediates that it lacks.
    pub(super) fn complete(&self, own: &mut Vec<CertificateDer<'static>>, now: UnixTime) {
        let given = own.clone();
        for certificate in self.path(&given, now) {
            let der = CertificateDer::from(certificate.parsed.as_raw().to_vec());
            if is_valid(&certificate, now) && !own.contains(&der) {
                own.push(der);
            }
        }
    }

    /// The leaf of this node's `own` chain and its known issuers below the root. Valid issuers are
    /// preferred.
    pub(super) fn path<'a>(
        &'a self,
        own: &'a [CertificateDer<'static>],
        now: UnixTime,
    ) -> Vec<Certificate<'a>> {
        let mut path: Vec<_> = parse_all(own.first()).collect();
        while let Some(last) = path.last().filter(|_| path.len() < STEPS_MAX) {
            let issuers = parse_all(own.iter().chain(self.named(&last.issuer))).filter(|it| {
                it.is_named_by(last)
                    && !matches!(last.check_signed_by(it), Err(CertificateError::BadSignature))
            });
            let issuer = issuers.min_by_key(|it| (!is_valid(it, now), !it.is_self_signed()));
            let Some(issuer) = issuer.filter(|it| !it.is_self_signed()) else { break };
            path.push(issuer);
        }
        path
    }

    /// Finds a chain from `leaf` to a root whose signatures are valid and that passes `check`.
    fn find_chain(
        &self,
        leaf: &Certificate<'_>,
        sent: &[CertificateDer<'_>],
        check: Check<'_>,
    ) -> Result<(), CertificateError> {
        if !leaf.is_self_signed() {
            let candidates = &self.candidates(leaf, sent);
            Search { candidates, check, chain: vec![leaf], steps_left: STEPS_MAX }.extend(leaf)
        } else if self.contains(leaf) {
            check(&[leaf])
        } else {
            Err(CertificateError::UnknownIssuer)
        }
    }

    /// The possible issuers in a chain of `leaf`, roots first. Only configured ones are roots.
    fn candidates<'a>(
        &'a self,
        leaf: &Certificate<'_>,
        sent: &'a [CertificateDer<'_>],
    ) -> Vec<Certificate<'a>> {
        let sent = parse_all(sent).filter(|it| !it.is_self_signed() && !self.contains(it));
        let mut found: Vec<Certificate<'a>> = sent.collect();
        let mut wanted: Vec<Name> = found.iter().map(|it| it.issuer.clone()).collect();
        wanted.push(leaf.issuer.clone());
        let mut seen = BTreeSet::new();
        while let Some(name) = wanted.pop() {
            let configured = self.named(&name);
            if seen.insert(name) {
                for certificate in parse_all(configured) {
                    wanted.push(certificate.issuer.clone());
                    found.push(certificate);
                }
            }
        }
        found.sort_by_cached_key(|it| !it.is_self_signed());
        found
    }
}

fn is_valid(certificate: &Certificate<'_>, now: UnixTime) -> bool {
    Period::of(&certificate.parsed).check(now).is_ok()
}

fn parse_all<'a, 'der: 'a>(
    list: impl IntoIterator<Item = &'a CertificateDer<'der>>,
) -> impl Iterator<Item = Certificate<'a>> {
    list.into_iter().filter_map(|der| Certificate::parse(der).ok())
}

type Check<'a> = &'a dyn Fn(&[&Certificate<'_>]) -> Result<(), CertificateError>;

/// A depth-first search for a chain. It verifies no signature before it has reached a root.
struct Search<'a> {
    candidates: &'a [Certificate<'a>],
    check: Check<'a>,
    chain: Vec<&'a Certificate<'a>>,
    steps_left: usize,
}

impl Search<'_> {
    /// Tries each issuer of the chain's `last` certificate. The first specific error is returned.
    fn extend(&mut self, last: &Certificate<'_>) -> Result<(), CertificateError> {
        let mut failure = CertificateError::UnknownIssuer;
        for issuer in self.candidates {
            if !issuer.is_named_by(last) || self.chain.iter().any(|it| std::ptr::eq(*it, issuer)) {
                continue;
            }
            self.spend(1)?;
            self.chain.push(issuer);
            let result = if issuer.is_self_signed() { self.finish() } else { self.extend(issuer) };
            self.chain.pop();
            let Err(error) = result else { return Ok(()) };
            if matches!(failure, CertificateError::UnknownIssuer) {
                failure = error;
            }
        }
        Err(failure)
    }

    fn finish(&mut self) -> Result<(), CertificateError> {
        self.spend(self.chain.len() - 1)?;
        chain::check_signatures(&self.chain)?;
        (self.check)(&self.chain)
    }

    fn spend(&mut self, steps: usize) -> Result<(), CertificateError> {
        let left = self.steps_left.checked_sub(steps);
        self.steps_left = left.ok_or_else(|| refusal("its chain is too long"))?;
        Ok(())
    }
}

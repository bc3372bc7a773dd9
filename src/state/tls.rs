//! The TLS certificates in use, as INFO reports them.

/// The serial number and the expiry of a certificate.
#[derive(Clone, Debug)]
pub struct CertificateStatus {
    /// In upper-case hexadecimal.
    pub serial: String,
    /// In Unix seconds.
    pub not_after: i64,
}

/// The loaded certificates. All are `None` while TLS is off.
#[derive(Clone, Debug, Default)]
pub struct Certificates {
    pub server: Option<CertificateStatus>,
    /// The separate certificate for outgoing links.
    pub client: Option<CertificateStatus>,
    /// The CA certificate that expires first.
    pub ca: Option<CertificateStatus>,
}

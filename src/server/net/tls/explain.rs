//! Descriptions of failed handshakes, for the server log and for the tools' errors.

use std::io;
use std::sync::Arc;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, OtherError};

/// A reason to refuse a certificate for which rustls has no variant.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refusal(String);

pub(super) fn refusal(reason: impl Into<String>) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(Refusal(reason.into()))))
}

/// Describes the error of a TLS connection. Other I/O errors keep their text.
pub(crate) fn explain(error: &io::Error) -> String {
    let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) else {
        return error.to_string();
    };
    match cause {
        Error::InvalidCertificate(cause) => {
            format!("the peer's certificate was refused: {}", explain_refusal(cause))
        }
        Error::NoCertificatesPresented => "the peer presented no certificate".to_owned(),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the peer sent plain text instead of TLS".to_owned()
        }
        Error::PeerIncompatible(cause) => {
            format!("the peer has no protocol version or cipher suite in common ({cause:?})")
        }
        Error::AlertReceived(alert) => format!("{} (alert {alert:?})", explain_alert(*alert)),
        other => other.to_string(),
    }
}

pub(super) fn explain_refusal(error: &CertificateError) -> String {
    match error {
        CertificateError::Expired => "it or one of its CAs has expired",
        CertificateError::NotValidYet => "it or one of its CAs is not valid yet",
        CertificateError::UnknownIssuer => "no trusted root CA has issued it",
        CertificateError::BadSignature => "a signature is invalid",
        CertificateError::BadEncoding => "it is malformed",
        CertificateError::InvalidPurpose => "its key usage does not permit this side of TLS",
        CertificateError::UnhandledCriticalExtension => "it has an unknown critical extension",
        CertificateError::Other(other) => return other.0.to_string(),
        other => return other.to_string(),
    }
    .to_owned()
}

fn explain_alert(alert: AlertDescription) -> &'static str {
    match alert {
        AlertDescription::CertificateRequired => "the peer requires a client certificate",
        AlertDescription::UnknownCA
        | AlertDescription::BadCertificate
        | AlertDescription::CertificateExpired
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate => "the peer refused our certificate",
        _ => "the peer ended the handshake",
    }
}

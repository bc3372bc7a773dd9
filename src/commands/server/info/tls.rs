//! INFO's TLS section: the certificates in use, under Valkey's field names.

use super::field::{Field, Value, gauge, text};
use super::reading::Reading;
use crate::state::tls::CertificateStatus;

pub(super) const FIELDS: &[Field] = &[
    text("tls_server_cert_serial", "The serial number of `tls-cert-file`, or `none`.", |it| {
        serial(it.server.certificates.load().server.as_ref())
    }),
    gauge(
        "tls_server_cert_expires_in_seconds",
        "The time until that certificate expires. Zero if it has expired, or if there is none.",
        |it| seconds_left(it.server.certificates.load().server.as_ref(), it),
    ),
    text("tls_client_cert_serial", "The serial number of `tls-client-cert-file`.", |it| {
        serial(it.server.certificates.load().client.as_ref())
    }),
    gauge("tls_client_cert_expires_in_seconds", "The time until that one expires.", |it| {
        seconds_left(it.server.certificates.load().client.as_ref(), it)
    }),
    text(
        "tls_ca_cert_serial",
        "The serial number of the CA certificate that expires first.",
        |it| serial(it.server.certificates.load().ca.as_ref()),
    ),
    gauge("tls_ca_cert_expires_in_seconds", "The time until that one expires.", |it| {
        seconds_left(it.server.certificates.load().ca.as_ref(), it)
    }),
];

fn serial(status: Option<&CertificateStatus>) -> Value {
    status.map_or("none", |status| status.serial.as_str()).into()
}

fn seconds_left(status: Option<&CertificateStatus>, reading: &Reading<'_>) -> Value {
    let not_after = status.and_then(|status| u64::try_from(status.not_after).ok()).unwrap_or(0);
    not_after.saturating_sub(reading.now.0 / 1000).into()
}

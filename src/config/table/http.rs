//! Settings of the HTTP port.

use super::AuthClients;
use crate::config::Settings;
use crate::config::kind::choices;

choices! {
    /// Whether the HTTP port uses TLS.
    pub enum HttpTls {
        Auto = "auto",
        Yes = "yes",
        No = "no",
        Optional = "optional",
    }
}

macro_rules! http {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "HTTP" {
            /// The port for health probes, metrics and the console, on the `bind` addresses. Zero
            /// switches it off.
            ///
            /// The port holds 64 connections per `bind` address, or 4 when file descriptors run
            /// out. They do not count toward `maxclients`. At the limit, a new connection closes
            /// the least recently active one. A request may have up to 32 KiB of headers and 4 KiB
            /// of body.
            http_port: u16 = 0, Int(0..=65_535), AtRuntime + OURS;

            /// The names that a request's Host header may have, as glob patterns. IP addresses,
            /// `localhost` and `cluster-announce-hostname` are always allowed.
            http_allowed_hosts: Vec<Vec<u8>> = Vec::new(),
                ArgList { max: 64, if_more: "Too many hosts specified." }, AtRuntime + OURS;

            /// Serve `/metrics` only to users that may run INFO. While the default user may run it
            /// without a password, no login is needed.
            http_metrics_auth: bool = true, YesNo, AtRuntime + OURS;

            /// How long an HTTP connection may be idle, and how long a request may take.
            ///
            /// Unit: milliseconds.
            http_timeout: u32 = 10_000, Int(1..=INT_MAX), AtRuntime + OURS;

            /// Use TLS on the HTTP port, with the certificates and the `tls-auth-clients` of
            /// `tls-port`. `optional` also accepts plain text. `auto` follows the client ports: it
            /// is `no` without `tls-port`, `yes` with `port 0`, and otherwise `optional`. It is
            /// also `yes` if only client certificates protect the metrics (`http-metrics-auth no`
            /// and `tls-auth-clients yes`), unless `cluster-allow-mixed-tls` is on.
            /// The probes always answer without TLS too.
            tls_http: HttpTls = HttpTls::Auto, Choice, AtRuntime + OURS;
        } }
    };
}

pub(super) use http;

impl Settings {
    /// Whether there is an HTTP port, and it accepts TLS.
    #[must_use]
    pub fn http_uses_tls(&self) -> bool {
        self.http_port != 0 && self.http_tls() != HttpTls::No
    }

    /// Whether the HTTP port serves only the probes in plain text.
    #[must_use]
    pub fn http_requires_tls(&self) -> bool {
        self.http_tls() == HttpTls::Yes
    }

    /// `tls-http`, with `auto` resolved.
    fn http_tls(&self) -> HttpTls {
        let needs_certificate =
            self.tls_auth_clients == AuthClients::Yes && !self.cluster_allow_mixed_tls;
        match (self.tls_http, self.port, self.tls_port) {
            (HttpTls::Auto, _, 0) => HttpTls::No,
            (HttpTls::Auto, 0, _) => HttpTls::Yes,
            // Client certificates may be all that protects the metrics.
            (HttpTls::Auto, ..) if needs_certificate && !self.http_metrics_auth => HttpTls::Yes,
            (HttpTls::Auto, ..) => HttpTls::Optional,
            (chosen, ..) => chosen,
        }
    }
}

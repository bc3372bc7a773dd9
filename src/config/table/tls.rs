//! TLS settings. redpoll has no TLS: it rejects the settings that enable it, and ignores the rest.

use crate::config::kind::choices;

choices! {
    /// Whether clients must present a certificate.
    pub enum AuthClients {
        No = "no",
        Yes = "yes",
        /// It is checked if there is one.
        Optional = "optional",
    }
}

macro_rules! tls {
    ($done:tt $later:tt) => {
        $crate::config::declare::collect! { $done $later "TLS" {
            /// The TLS port for clients. redpoll has no TLS, and rejects any value but zero. The
            /// other `tls-` settings are accepted so that existing files load.
            tls_port: u16 = 0, Int(0..=65_535), AtRuntime;

            /// This server's certificate, in PEM format. No effect.
            tls_cert_file: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The certificate's private key, in PEM format. No effect.
            tls_key_file: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The private key's passphrase. No effect.
            tls_key_file_pass: Option<Vec<u8>> = None, OptionalText, AtRuntime + SENSITIVE;

            /// The certificate for outgoing connections. No effect.
            tls_client_cert_file: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The private key for outgoing connections. No effect.
            tls_client_key_file: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The passphrase of `tls-client-key-file`. No effect.
            tls_client_key_file_pass: Option<Vec<u8>> = None, OptionalText, AtRuntime + SENSITIVE;

            /// A file of trusted CA certificates. No effect.
            tls_ca_cert_file: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// A directory of trusted CA certificates. No effect.
            tls_ca_cert_dir: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// Whether clients must present a certificate. No effect.
            tls_auth_clients: AuthClients = AuthClients::Yes, Choice, AtRuntime;

            /// Connect to the primary with TLS. redpoll rejects `yes`.
            tls_replication: bool = false, YesNo, AtRuntime;

            /// Use TLS on the cluster bus. redpoll rejects `yes`.
            tls_cluster: bool = false, YesNo, AtRuntime;

            /// The allowed protocol versions, such as `TLSv1.2 TLSv1.3`. No effect.
            tls_protocols: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The cipher suites of TLS 1.2. No effect.
            tls_ciphers: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The cipher suites of TLS 1.3. No effect.
            tls_ciphersuites: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// Prefer the server's order of cipher suites to the client's. No effect.
            tls_prefer_server_ciphers: bool = false, YesNo, AtRuntime;

            /// Let clients resume a session. No effect.
            tls_session_caching: bool = true, YesNo, AtRuntime;

            /// The size of the session cache. No effect.
            tls_session_cache_size: u32 = 20_480, Int(0..=INT_MAX), AtRuntime;

            /// How long a session is cached, in seconds. No effect.
            tls_session_cache_timeout: u32 = 300, Int(0..=INT_MAX), AtRuntime;

            /// A file of Diffie-Hellman parameters.
            tls_dh_params_file: Option<Vec<u8>> = None, OptionalText, AtRuntime + NO_EFFECT;
        } }
    };
}

pub(super) use tls;

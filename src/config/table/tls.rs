//! TLS settings.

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
            /// The TLS port for clients, on the `bind` addresses. Zero switches it off.
            tls_port: u16 = 0, Int(0..=65_535), AtRuntime;

            /// This server's certificate in PEM format, followed by its intermediates. Setting it,
            /// even to the same path, reloads all TLS files.
            tls_cert_file: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The certificate's private key, in PEM format.
            tls_key_file: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The passphrase of an encrypted PKCS#8 key.
            tls_key_file_pass: Option<Vec<u8>> = None, OptionalText, AtRuntime + SENSITIVE;

            /// The certificate for outgoing connections, instead of `tls-cert-file`.
            tls_client_cert_file: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The private key for outgoing connections.
            tls_client_key_file: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The passphrase of `tls-client-key-file`.
            tls_client_key_file_pass: Option<Vec<u8>> = None, OptionalText, AtRuntime + SENSITIVE;

            /// A file of trusted CA certificates.
            tls_ca_cert_file: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// A directory of trusted CA certificates.
            ///
            /// If it contains links made by `openssl rehash`, the node loads only those. Otherwise
            /// the node loads every certificate file, where Redis trusts none. Startup and CONFIG
            /// SET skip a damaged file with a warning.
            tls_ca_cert_dir: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// Whether clients must present a certificate.
            tls_auth_clients: AuthClients = AuthClients::Yes, Choice, AtRuntime;

            /// Use TLS for outgoing replication, slot migration and sentinel links.
            tls_replication: bool = false, YesNo, AtRuntime;

            /// Use TLS on the cluster bus and for MIGRATE.
            tls_cluster: bool = false, YesNo, AtRuntime;

            /// The allowed protocol versions, `TLSv1.2` or `TLSv1.3` or both. `TLSv1` and `TLSv1.1`
            /// cause a warning next to a newer version, and are refused without one. An unknown
            /// name is always refused.
            tls_protocols: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The cipher suites of TLS 1.2, as an OpenSSL cipher list. An unsupported suite, or a
            /// `@SECLEVEL` below 2, causes a warning. A list without a supported suite, or with a
            /// `@SECLEVEL` above 2, is refused.
            tls_ciphers: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// The cipher suites of TLS 1.3, separated by colons. An unsupported suite causes a
            /// warning, and a list without a supported suite is refused.
            tls_ciphersuites: Option<Vec<u8>> = None, OptionalText, AtRuntime;

            /// Prefer the server's order of cipher suites to the client's.
            tls_prefer_server_ciphers: bool = false, YesNo, AtRuntime;

            /// Let clients resume a session.
            tls_session_caching: bool = true, YesNo, AtRuntime;

            /// The most cached sessions of TLS 1.2 clients. Zero is unlimited.
            tls_session_cache_size: u32 = 20_480, Int(0..=INT_MAX), AtRuntime;

            /// How long a session can be resumed, in seconds. A reload of the certificates ends
            /// that time early.
            tls_session_cache_timeout: u32 = 300, Int(0..=INT_MAX), AtRuntime;

            /// A file of Diffie-Hellman parameters. If it is set while TLS is on, the node logs a
            /// warning.
            tls_dh_params_file: Option<Vec<u8>> = None, OptionalText, AtRuntime + NO_EFFECT;

            /// How long an incoming TLS handshake may take, in milliseconds.
            tls_handshake_timeout: u32 = 10_000, Int(1..=INT_MAX), AtRuntime + OURS;

            /// The most unfinished TLS handshakes per listening socket.
            ///
            /// If all of them stall, a new connection waits until the oldest is two seconds old,
            /// or longer if others wait or have been slow. On the bus port, this wait can exceed a
            /// short `cluster-node-timeout`.
            tls_max_pending_handshakes: u32 = 1024, Int(1..=1_000_000), AtRuntime + OURS;
        } }
    };
}

pub(super) use tls;

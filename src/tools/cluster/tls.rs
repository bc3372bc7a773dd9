//! The TLS options, for the cluster and for the source of an import.

use std::path::PathBuf;
use std::sync::Arc;

use crate::server::net::tls::{Client, ClientOptions};
use crate::tools::client::ToolError;

/// Declares the options, with a prefix before each name.
macro_rules! options {
    ($name:ident, $prefix:literal, $global:literal, $heading:literal, $variable:literal) => {
        options! { @fields $name, $prefix, $global, $heading, $variable,
            "cacert" "FILE" cacert: PathBuf = "Trusted CA certificates, instead of the system's";
            "cacertdir" "DIR" cacertdir: PathBuf = "A directory of trusted CA certificates";
            "cert" "FILE" cert: PathBuf = "The client certificate";
            "key" "FILE" key: PathBuf = "Its private key, unless the certificate's file has it";
            "sni" "NAME" sni: String =
                "The name to send, and to expect in every certificate that has a DNS name or IP \
                 address among its alternative names";
            "tls-ciphers" "LIST" ciphers: String = "The cipher suites of TLS 1.2";
            "tls-ciphersuites" "LIST" ciphersuites: String = "The cipher suites of TLS 1.3";
        }
    };
    (@fields $name:ident, $prefix:literal, $global:literal, $heading:literal, $variable:literal,
        $($long:literal $value:literal $field:ident: $kind:ident = $help:literal;)*) => {
        #[derive(clap::Args)]
        pub(super) struct $name {
            /// Connect with TLS. A rediss:// URL and each option below imply it.
            #[arg(id = concat!($prefix, "tls"), long, global = $global, help_heading = $heading)]
            tls: bool,
            $(
                #[arg(id = concat!($prefix, $long), long, global = $global)]
                #[arg(help_heading = $heading, value_name = $value, help = $help)]
                $field: Option<$kind>,
            )*
            /// The passphrase of an encrypted key; better given in the environment.
            #[arg(id = concat!($prefix, "key-pass"), long, global = $global)]
            #[arg(help_heading = $heading, value_name = "PASSPHRASE")]
            #[arg(env = $variable, hide_env_values = true)]
            key_pass: Option<String>,
            /// Accept a trusted certificate for any host name, as redis-cli does.
            #[arg(id = concat!($prefix, "skip-name-check"), long, global = $global)]
            #[arg(help_heading = $heading)]
            skip_name_check: bool,
            /// Accept any certificate. An impostor can then read the password and the data.
            #[arg(id = concat!($prefix, "insecure"), long, global = $global)]
            #[arg(help_heading = $heading)]
            insecure: bool,
        }

        impl $name {
            /// Loads the certificates. Returns `None` if neither an option nor a URL asks for TLS.
            pub(super) fn load(&self, has_tls_url: bool) -> Result<Option<Arc<Client>>, ToolError> {
                let skip_name_check = self.skip_name_check;
                let insecure = self.insecure;
                if !(has_tls_url || self.tls || skip_name_check || insecure
                    $(|| self.$field.is_some())*)
                {
                    return Ok(None);
                }
                let key_pass = self.key_pass.clone();
                let options = ClientOptions {
                    key_pass, skip_name_check, insecure, $($field: self.$field.clone()),*
                };
                let refused = |error| ToolError::Usage(format!("--{}{error}", $prefix));
                Ok(Some(Arc::new(Client::load(&options).map_err(refused)?)))
            }
        }
    };
}

options!(ClusterTls, "", true, "TLS", "REDPOLL_KEY_PASS");
options!(SourceTls, "from-", false, "TLS to the source", "REDPOLL_FROM_KEY_PASS");

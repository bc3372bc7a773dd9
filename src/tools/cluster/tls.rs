//! The TLS options, for the cluster and for the source of an import, and the errors of TLS
//! connections.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::address::Address;
use super::error::ToolError;
use crate::server::net::Socket;
use crate::server::net::tls::{self, Client, ClientOptions};

/// Declares the options, with a prefix before each name.
macro_rules! options {
    ($name:ident, $prefix:literal, $global:literal, $heading:literal, $variable:literal) => {
        options! { @fields $name, $prefix, $global, $heading, $variable,
            "cacert" "FILE" cacert: PathBuf = "Trusted CA certificates, instead of the system's";
            "cacertdir" "DIR" cacertdir: PathBuf = "A directory of trusted CA certificates";
            "cert" "FILE" cert: PathBuf = "The client certificate";
            "key" "FILE" key: PathBuf = "Its private key, unless the certificate's file has it";
            "sni" "NAME" sni: String = "The name to send, and to expect in every certificate";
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
                let (skip_name_check, insecure) = (self.skip_name_check, self.insecure);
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

/// Performs the handshake on a new connection to `address`.
pub(super) fn handshake(
    socket: Socket,
    address: &Address,
    client: &Client,
    limit: Duration,
) -> io::Result<Socket> {
    const PLAIN_PORT: &str = "the port may not use TLS";
    let (config, name) = client.config_for(&address.host);
    socket.start_tls(config, name, limit).map_err(|error| {
        let text = match error.kind() {
            ErrorKind::TimedOut | ErrorKind::WouldBlock => {
                format!("it did not answer the TLS handshake; {PLAIN_PORT}")
            }
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                format!("it closed the connection during the TLS handshake; {PLAIN_PORT}")
            }
            _ => format!("the TLS handshake failed: {}", tls::explain(&error)),
        };
        io::Error::new(error.kind(), text)
    })
}

/// Adds the likely cause to the error of a connection that has not received a reply yet.
pub(super) fn before_first_reply(error: io::Error, is_tls: bool) -> io::Error {
    use ErrorKind::{BrokenPipe, ConnectionReset, InvalidData, Other, UnexpectedEof};
    let text = match (error.kind(), is_tls) {
        // In TLS 1.3, a server refuses the client's certificate after the client's handshake ends.
        (InvalidData, true) => format!("the TLS handshake failed: {}", tls::explain(&error)),
        (BrokenPipe | ConnectionReset | UnexpectedEof, true) => {
            format!("{error}; it may have refused the client certificate, or may require one")
        }
        (BrokenPipe | ConnectionReset | UnexpectedEof | Other, false) => {
            format!("{error}; if the port uses TLS, connect with --tls or a rediss:// URL")
        }
        _ => return error,
    };
    io::Error::new(error.kind(), text)
}

//! TLS for test servers and clients: a certificate authority, and the switch that runs a suite over
//! TLS.
//!
//! While TLS is [enabled](is_enabled), servers and sentinels of every kind start with `port 0`, a
//! `tls-port`, `tls-replication` and `tls-cluster`. A [`Client`](crate::Client) uses TLS whenever
//! it connects to a port that is registered here.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, SupportedProtocolVersion};

use crate::server::profile_directory;

thread_local! {
    static OVERRIDE: Cell<Option<bool>> = const { Cell::new(None) };
}

#[expect(clippy::disallowed_types, reason = "this package does without parking_lot")]
static PORTS: std::sync::Mutex<BTreeSet<u16>> = std::sync::Mutex::new(BTreeSet::new());
static DIRECTORY: LazyLock<PathBuf> = LazyLock::new(|| {
    let directory = profile_directory().join("test-certificates");
    if !directory.exists() {
        let made = tempfile::tempdir_in(profile_directory()).expect("a directory");
        write_certificates(made.path()).expect("certificates");
        // This fails if another process was faster.
        drop(fs::rename(made.path(), &directory));
    }
    directory
});

/// Whether `REDPOLL_TEST_TLS=1` is set, unless this test has called [`enable`] or [`disable`].
#[must_use]
pub fn is_enabled() -> bool {
    OVERRIDE.get().unwrap_or_else(|| std::env::var("REDPOLL_TEST_TLS").is_ok_and(|it| it == "1"))
}

/// Enables TLS for the servers that this thread creates, until the guard is dropped.
#[must_use]
pub fn enable() -> Override {
    Override(OVERRIDE.replace(Some(true)))
}

/// The opposite of [`enable`], for a test that depends on plain text.
#[must_use]
pub fn disable() -> Override {
    Override(OVERRIDE.replace(Some(false)))
}

/// A guard that restores the previous choice.
pub struct Override(Option<bool>);

impl Drop for Override {
    fn drop(&mut self) {
        OVERRIDE.set(self.0);
    }
}

/// The directory with `ca.crt`, and with `node.crt` and `node.key` for servers and clients.
#[must_use]
pub fn directory() -> &'static Path {
    &DIRECTORY
}

fn path(name: &str) -> String {
    directory().join(name).display().to_string()
}

/// The directives that name the certificates. They turn nothing on.
#[must_use]
pub fn certificate_directives() -> Vec<String> {
    options(["--tls-ca-cert-file", "--tls-cert-file", "--tls-key-file"])
}

/// The options with which `redis-cli` and `redpoll cluster` use TLS.
#[must_use]
pub fn client_options() -> Vec<String> {
    [vec!["--tls".to_owned()], options(["--cacert", "--cert", "--key"])].concat()
}

/// [`client_options`] if TLS is enabled, otherwise none.
#[must_use]
pub fn client_options_if_enabled() -> Vec<String> {
    if is_enabled() { client_options() } else { Vec::new() }
}

fn options(names: [&str; 3]) -> Vec<String> {
    let files = ["ca.crt", "node.crt", "node.key"].map(path);
    names.into_iter().zip(files).flat_map(|(name, file)| [name.to_owned(), file]).collect()
}

/// The directives with which a process listens on `port` and nowhere else.
pub(crate) fn port_directives(port: u16, is_tls: bool) -> Vec<String> {
    if !is_tls {
        return vec!["--port".to_owned(), port.to_string()];
    }
    register(port);
    let line = format!("--port 0 --tls-port {port} --tls-replication yes --tls-cluster yes");
    line.split(' ').map(String::from).chain(certificate_directives()).collect()
}

/// A free port to which clients connect with TLS.
#[must_use]
pub fn free_port() -> u16 {
    let port = crate::free_port();
    register(port);
    port
}

fn register(port: u16) {
    PORTS.lock().expect("not poisoned").insert(port);
}

pub(crate) fn is_registered(port: u16) -> bool {
    PORTS.lock().expect("not poisoned").contains(&port)
}

/// A client's configuration with the node certificate, for these protocol versions.
///
/// # Panics
/// If the files cannot be read.
#[must_use]
pub fn client_config(versions: &[&'static SupportedProtocolVersion]) -> Arc<ClientConfig> {
    let certificate = |name| CertificateDer::from_pem_file(path(name)).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(path("node.key")).expect("a key");
    let mut roots = RootCertStore::empty();
    roots.add(certificate("ca.crt")).expect("a root");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(versions);
    let builder = builder.expect("known versions").with_root_certificates(roots);
    Arc::new(builder.with_client_auth_cert(vec![certificate("node.crt")], key).expect("a pair"))
}

/// Performs the handshake of a client on a connected socket.
///
/// # Errors
/// If the handshake fails.
pub fn handshake(
    socket: &mut TcpStream,
    config: Arc<ClientConfig>,
) -> io::Result<ClientConnection> {
    let name = ServerName::try_from("localhost").expect("a name");
    let mut connection = ClientConnection::new(config, name).map_err(io::Error::other)?;
    while connection.is_handshaking() {
        connection.complete_io(socket)?;
    }
    Ok(connection)
}

fn write_certificates(directory: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let mut ca = CertificateParams::default();
    ca.distinguished_name.push(DnType::CommonName, "redpoll test CA");
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let ca_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    fs::write(directory.join("ca.crt"), ca.self_signed(&ca_key)?.pem())?;
    let mut node = CertificateParams::new(["localhost", "127.0.0.1", "::1"].map(String::from))?;
    node.distinguished_name.push(DnType::CommonName, "node");
    node.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    fs::write(directory.join("node.crt"), node.signed_by(&key, &Issuer::new(ca, ca_key))?.pem())?;
    Ok(fs::write(directory.join("node.key"), key.serialize_pem())?)
}

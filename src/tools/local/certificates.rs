//! The certificates of `redpoll local up --tls`: a CA, a pair for all nodes, and one for clients.
//!
//! A deployment uses TLS if these files exist. The CA's key is never saved, so no further
//! certificate can be signed with it.

use std::error::Error;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose};
use rcgen::{IsCa, Issuer, KeyPair, KeyUsagePurpose};

use super::LocalError;
use super::node::failed;
use crate::server::net::tls::{Client, ClientOptions};

/// The subdirectory for the certificates, next to the nodes' directories.
const SUBDIRECTORY: &str = "local-tls";

/// The certificate files of a deployment, which may not exist.
pub(super) struct Certificates {
    dir: PathBuf,
}

impl Certificates {
    pub(super) fn of(deployment: &Path) -> Certificates {
        Certificates { dir: deployment.join(SUBDIRECTORY) }
    }

    pub(super) fn exist(&self) -> bool {
        self.dir.is_dir()
    }

    /// Creates all files, or none.
    pub(super) fn create(&self) -> Result<(), LocalError> {
        let unfinished = self.dir.with_extension("new");
        drop(fs::remove_dir_all(&unfinished));
        fs::create_dir_all(&unfinished)
            .and_then(|()| generate(&unfinished).map_err(io::Error::other))
            .and_then(|()| fs::rename(&unfinished, &self.dir))
            .map_err(|cause| failed(format!("could not create {}", self.dir.display()), cause))
    }

    pub(super) fn delete(&self) -> Result<(), LocalError> {
        let deleted = if self.exist() { fs::remove_dir_all(&self.dir) } else { Ok(()) };
        deleted.map_err(|cause| failed(format!("could not delete {}", self.dir.display()), cause))
    }

    /// The directives, as names and values, with which a node listens on `port`.
    pub(super) fn directives(&self, port: u16) -> Vec<(&'static str, String)> {
        if !self.exist() {
            return vec![("port", port.to_string())];
        }
        let path = |name: &str| format!("../{SUBDIRECTORY}/{name}");
        vec![
            ("port", "0".to_owned()),
            ("tls-port", port.to_string()),
            ("tls-cert-file", path("node.crt")),
            ("tls-key-file", path("node.key")),
            ("tls-ca-cert-file", path("ca.crt")),
            ("tls-replication", "yes".to_owned()),
            ("tls-cluster", "yes".to_owned()),
        ]
    }

    /// The options of `redis-cli` and `redpoll cluster`, each after a space. Empty without TLS.
    pub(super) fn options(&self) -> String {
        if !self.exist() {
            return String::new();
        }
        let [ca, cert, key] = self.client_files().map(|path| path.display().to_string());
        format!(" --tls --cacert {ca} --cert {cert} --key {key}")
    }

    /// The tool's own TLS client; `None` without TLS.
    pub(super) fn client(&self) -> io::Result<Option<Client>> {
        let [cacert, cert, key] = self.client_files().map(Some);
        let options = ClientOptions { cacert, cert, key, ..ClientOptions::default() };
        self.exist().then(|| Client::load(&options).map_err(io::Error::other)).transpose()
    }

    fn client_files(&self) -> [PathBuf; 3] {
        ["ca.crt", "client.crt", "client.key"].map(|name| self.dir.join(name))
    }
}

fn generate(dir: &Path) -> Result<(), Box<dyn Error + Send + Sync>> {
    use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    let write = |name: String, mode: u32, pem: String| {
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(mode).open(dir.join(name))?;
        file.write_all(pem.as_bytes())
    };
    let mut ca = CertificateParams::default();
    ca.distinguished_name.push(DnType::CommonName, "redpoll local CA");
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let ca_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    write("ca.crt".to_owned(), 0o644, ca.self_signed(&ca_key)?.pem())?;
    let issuer = Issuer::new(ca, ca_key);
    let hosts = ["localhost", "127.0.0.1"].map(String::from).to_vec();
    for (name, hosts, purposes) in
        [("node", hosts, vec![ServerAuth, ClientAuth]), ("client", Vec::new(), vec![ClientAuth])]
    {
        let mut leaf = CertificateParams::new(hosts)?;
        leaf.distinguished_name.push(DnType::CommonName, name);
        leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        leaf.extended_key_usages = purposes;
        leaf.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        write(format!("{name}.crt"), 0o644, leaf.signed_by(&key, &issuer)?.pem())?;
        write(format!("{name}.key"), 0o600, key.serialize_pem())?;
    }
    Ok(())
}

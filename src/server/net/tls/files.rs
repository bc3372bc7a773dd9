//! The PEM files that the settings or a tool's options name.

use std::ffi::OsStr;
use std::fs::{self, OpenOptions};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::{ConfigError, certificate, trust_settings};
use crate::config::Settings;

/// The largest file that is read. A bundle of all public CAs has about 200 KB.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// The most files in a CA directory.
const DIRECTORY_FILES_MAX: usize = 4096;

const BEGIN: &str = "-----BEGIN ";

/// A file in a CA directory that cannot be read, or that has no usable certificate.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Skipped {
    path: PathBuf,
    error: ConfigError,
    /// Whether its name or its contents show that it is meant to have a certificate.
    is_certificate: bool,
}

/// A file's contents, and the setting that named it. It has no `Debug`, since it may hold a key.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct PemFile {
    setting: &'static str,
    path: PathBuf,
    bytes: Vec<u8>,
}

impl PemFile {
    pub(super) fn read(setting: &'static str, path: &Path) -> Result<PemFile, ConfigError> {
        let mut file = PemFile { setting, path: path.to_owned(), bytes: Vec::new() };
        file.bytes = read_bounded(path).map_err(|error| file.error(&error.to_string()))?;
        Ok(file)
    }

    /// Reads the certificate files of a CA directory, in the order of their names.
    ///
    /// If the directory has the links of `openssl rehash`, only these count, as in Redis. Otherwise
    /// every file that contains certificates counts. The second list has the files that could not
    /// be read or parsed.
    pub(super) fn read_directory(
        setting: &'static str,
        directory: &Path,
    ) -> Result<(Vec<PemFile>, Vec<Skipped>), ConfigError> {
        let failed =
            |why: String| ConfigError::new(setting, format!("{}: {why}", directory.display()));
        let entries = fs::read_dir(directory).map_err(|error| failed(error.to_string()))?;
        let paths = entries.take(DIRECTORY_FILES_MAX + 1).map(|entry| Ok(entry?.path()));
        let paths: io::Result<Vec<PathBuf>> = paths.collect();
        let mut paths = paths.map_err(|error| failed(error.to_string()))?;
        if paths.len() > DIRECTORY_FILES_MAX {
            return Err(failed(format!("more than {DIRECTORY_FILES_MAX} files")));
        }
        if paths.iter().any(|path| has_hashed_name(path)) {
            paths.retain(|path| has_hashed_name(path));
        }
        paths.sort();
        // A link whose target has been deleted is a removed CA.
        paths.retain(|path| match fs::metadata(path) {
            Ok(metadata) => metadata.is_file(),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        });
        let mut files = Vec::new();
        let mut skipped = Vec::new();
        for path in paths {
            let mut is_certificate = has_hashed_name(&path);
            let file = PemFile::read(setting, &path).and_then(|file| {
                is_certificate |= file.text().contains("CERTIFICATE-----");
                Ok((!file.trusted_certificates()?.is_empty()).then_some(file))
            });
            match file {
                Ok(file) => files.extend(file),
                Err(error) => skipped.push(Skipped { path, error, is_certificate }),
            }
        }
        Ok((files, skipped))
    }

    /// The contents, without the traces of concatenation: byte order marks, and sections that begin
    /// on the last line of the previous one.
    pub(super) fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.bytes).replace('\u{feff}', "");
        text.replace(&format!("-----{BEGIN}"), &format!("-----\n{BEGIN}"))
    }

    /// The certificates in the file, at least one. It omits those whose trust settings exclude TLS.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
        let trusted = self.trusted_certificates()?;
        if trusted.is_empty() {
            return Err(self.error("no certificate is trusted for both serverAuth and clientAuth"));
        }
        Ok(trusted)
    }

    fn trusted_certificates(&self) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
        let mut trusted = Vec::new();
        for (index, section) in self.sections()?.iter().enumerate() {
            match trust_settings::split(section) {
                Some((_, false)) => {}
                Some((der, true)) if certificate::parse(der).is_ok() => {
                    trusted.push(CertificateDer::from(der.to_vec()));
                }
                _ => return Err(self.error(&format!("certificate {} is malformed", index + 1))),
            }
        }
        Ok(trusted)
    }

    /// The decoded certificate sections, at least one.
    fn sections(&self) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
        // Change the label, because the PEM parser skips sections whose label it does not know.
        let text = self.text().replace(" TRUSTED CERTIFICATE-----", " CERTIFICATE-----");
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        // Omit the parser's error: it may quote a line, and the file may also hold a private key.
        let found = found.map_err(|_| self.error("the file is not valid PEM"))?;
        if found.is_empty() {
            return Err(self.error("the file contains no certificate in PEM format"));
        }
        Ok(found)
    }

    /// Reports the remains of a certificate that the PEM parser skips as text between sections.
    fn damage(&self) -> Option<ConfigError> {
        let text = self.text();
        let lines = || text.lines().map(str::trim).filter(|it| !it.starts_with('#'));
        let count = |marker: &str| {
            let markers = ["", "TRUSTED "].map(|kind| format!("-{marker} {kind}CERTIFICATE-"));
            lines().filter(|line| markers.iter().any(|it| line.contains(it))).count()
        };
        let last = text.rsplit('\n').next().unwrap_or_default();
        let is_damaged = count("BEGIN").max(count("END")) > self.sections().ok()?.len()
            || (!last.is_empty() && BEGIN.starts_with(last))
            || text.contains("\0\0");
        is_damaged.then(|| self.error("the file has an incomplete certificate"))
    }

    pub(super) fn error(&self, why: &str) -> ConfigError {
        ConfigError::new(self.setting, format!("{}: {why}", self.path.display()))
    }
}

/// Reads a regular file. Opening a named pipe must not wait for its writer.
fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    let file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let mut bytes = Vec::new();
    if file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other("the file is larger than 4 MiB"));
    }
    Ok(bytes)
}

/// Whether the file has a name such as `9d66eef0.0`.
fn has_hashed_name(path: &Path) -> bool {
    let name = path.file_name().and_then(OsStr::to_str).and_then(|name| name.split_once('.'));
    name.is_some_and(|(hash, number)| {
        let is_hash = hash.len() == 8 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hash && number.parse::<u32>().is_ok()
    })
}

/// The files of a certificate chain and of its private key.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Pair {
    pub chain: PemFile,
    pub key: PemFile,
}

/// The contents of all files that the settings name. Comparing them detects a change however it was
/// made, including the swap of a symbolic link anywhere in a path.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Files {
    pub server: Pair,
    /// The pair for outgoing links, if both of its files are set.
    pub client: Option<Pair>,
    pub authorities: Vec<PemFile>,
    skipped: Vec<Skipped>,
}

impl Files {
    /// Reads the files, or takes them from `kept` unless one of their settings is among `names`.
    pub(super) fn read(
        settings: &Settings,
        kept: Option<&Files>,
        names: &[String],
    ) -> Result<Files, ConfigError> {
        let base = Path::new(OsStr::from_bytes(&settings.dir));
        let resolve = |path: &[u8]| base.join(OsStr::from_bytes(path));
        let read = |setting, path: &Option<Vec<u8>>| match path {
            Some(path) => PemFile::read(setting, &resolve(path)),
            None => Err(ConfigError::new(setting, "TLS needs this setting")),
        };
        let sets = |prefix| names.iter().any(|name| name.starts_with(prefix));
        // Setting the server's pair reloads all files.
        let kept =
            |prefix| kept.filter(|_| !["tls-cert-", "tls-key-", prefix].into_iter().any(sets));
        let server = match kept("tls-cert-") {
            Some(kept) => kept.server.clone(),
            None => Pair {
                chain: read("tls-cert-file", &settings.tls_cert_file)?,
                key: read("tls-key-file", &settings.tls_key_file)?,
            },
        };
        let client = match (
            kept("tls-client-"),
            &settings.tls_client_cert_file,
            &settings.tls_client_key_file,
        ) {
            (Some(kept), ..) => kept.client.clone(),
            (None, chain @ Some(_), key @ Some(_)) => Some(Pair {
                chain: read("tls-client-cert-file", chain)?,
                key: read("tls-client-key-file", key)?,
            }),
            _ => None,
        };
        if let Some(kept) = kept("tls-ca-cert-") {
            return Ok(Files { server, client, ..kept.clone() });
        }
        let mut authorities = Vec::new();
        let mut skipped = Vec::new();
        if settings.tls_ca_cert_file.is_some() {
            authorities.push(read("tls-ca-cert-file", &settings.tls_ca_cert_file)?);
        }
        if let Some(directory) = &settings.tls_ca_cert_dir {
            let files;
            (files, skipped) = PemFile::read_directory("tls-ca-cert-dir", &resolve(directory))?;
            authorities.extend(files);
        }
        Ok(Files { server, client, authorities, skipped })
    }

    /// The files with certificates that are in use.
    fn in_use(&self) -> impl Iterator<Item = &PemFile> {
        let pairs = [&self.server].into_iter().chain(&self.client);
        pairs.map(|pair| &pair.chain).chain(&self.authorities)
    }

    /// The certificates that are ignored because they are damaged, for the server log.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let skipped = self.skipped.iter().filter(|it| it.is_certificate).map(|it| it.error.clone());
        let errors = self.in_use().filter_map(PemFile::damage).chain(skipped);
        errors.map(|error| format!("ignoring a damaged certificate: {error}"))
    }

    /// Refuses a file that has been damaged since the `previous` files were read.
    pub(super) fn check_for_damage(&self, previous: &Files) -> Result<(), ConfigError> {
        let known: Vec<ConfigError> = previous.in_use().filter_map(PemFile::damage).collect();
        let mut errors = self.in_use().filter_map(PemFile::damage);
        errors.find(|error| !known.contains(error)).map_or(Ok(()), Err)
    }

    /// Refuses a newly skipped file of the CA directory that may have held a `previous` CA.
    pub(super) fn check_skipped(&self, previous: &Files) -> Result<(), ConfigError> {
        let found = self.skipped.iter().find(|it| {
            previous.authorities.iter().any(|file| file.path == it.path)
                || (it.is_certificate && !previous.skipped.contains(it))
        });
        found.map_or(Ok(()), |it| Err(it.error.clone()))
    }
}

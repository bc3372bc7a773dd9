//! The fingerprint by which a shard member recognizes its own AOF.
//!
//! ```text
//! #SUM:<fingerprint>[,<fingerprint>]
//! ```
//!
//! The annotation covers the earlier files of the manifest, and the current file up to the
//! annotation. So only the latest annotation counts. It has two fingerprints while a rewrite
//! replaces the preceding files.

use std::io::{self, BufReader, Read, Seek, SeekFrom};

use crc_fast::{CrcAlgorithm, Digest};

use super::Item;
use crate::persist::rdb::is_rdb;

const PREFIX: &str = "#SUM:";
/// An upper bound on the annotation's length per fingerprint that it lists.
pub const TEXT_MAX: u64 = PREFIX.len() as u64 + 18;
/// The bytes that are read at each end of a file, to recognize an RDB with a checksum.
const END_BYTES: u64 = 16;
const READ_BYTES: usize = 256 * 1024;

/// The length and the CRC-64 of a file's first bytes.
#[derive(Clone, Copy, Debug)]
pub struct Checksum(Digest);

impl Default for Checksum {
    fn default() -> Checksum {
        Checksum(Digest::new(CrcAlgorithm::Crc64Redis))
    }
}

impl Checksum {
    /// The checksum of everything that `source` yields.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn read(source: impl Read) -> io::Result<Checksum> {
        let mut checksum = Checksum::default();
        io::copy(&mut BufReader::with_capacity(READ_BYTES, source), &mut checksum.0)?;
        Ok(checksum)
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The number of bytes that it covers.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.0.get_amount()
    }

    /// Appends the `#SUM` annotation for the file with this checksum. Each item of `earlier` stands
    /// for one possible sequence of preceding files, and yields one fingerprint. Appends nothing if
    /// `earlier` is empty.
    pub fn annotate(&self, earlier: &[Fingerprint], out: &mut Vec<u8>) {
        let texts: Vec<String> =
            earlier.iter().map(|files| format!("{:016x}", files.and(self).0)).collect();
        if !texts.is_empty() {
            out.extend_from_slice(format!("{PREFIX}{}\r\n", texts.join(",")).as_bytes());
        }
    }
}

/// The identity of a sequence of files. The default stands for no files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// The fingerprint of these files, followed by one with this checksum.
    #[must_use]
    pub fn and(self, file: &Checksum) -> Fingerprint {
        self.chain(file.size(), file.0.finalize())
    }

    /// The fingerprint of these files, followed by `file`. An RDB that ends with a checksum is not
    /// read: loading verifies that checksum.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn and_file(self, mut file: impl Read + Seek) -> io::Result<Fingerprint> {
        let size = file.seek(SeekFrom::End(0))?;
        let mut ends = Vec::new();
        for start in [0, size.saturating_sub(END_BYTES)] {
            file.seek(SeekFrom::Start(start))?;
            file.by_ref().take(END_BYTES).read_to_end(&mut ends)?;
        }
        if let Some(&[0xff, ref crc @ ..]) = ends.last_chunk::<9>()
            && is_rdb(&ends)
            && *crc != [0; 8]
        {
            return Ok(self.chain(size, u64::from_le_bytes(*crc)));
        }
        file.rewind()?;
        Ok(self.and(&Checksum::read(file)?))
    }

    fn chain(self, size: u64, crc: u64) -> Fingerprint {
        let words = [self.0, size, crc].map(u64::to_le_bytes);
        Fingerprint(xxhash_rust::xxh3::xxh3_64(words.as_flattened()))
    }

    /// The fingerprints that `item` lists, or `None` if it is not a `#SUM` annotation.
    #[must_use]
    pub fn parse(item: &Item<'_>) -> Option<Vec<Fingerprint>> {
        let Item::Annotation(line) = item else { return None };
        let list = std::str::from_utf8(line.strip_prefix(PREFIX.as_bytes())?).unwrap_or_default();
        let parse = |text| u64::from_str_radix(text, 16).ok().map(Fingerprint);
        Some(list.split(',').filter_map(parse).collect())
    }
}

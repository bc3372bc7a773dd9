//! The reserved tail of `nodes.conf`, which holds in-place updates. An update takes one short
//! write, whereas replacing the file takes several.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use crate::cluster::nodes_conf::{BaseFile, Place};

/// The open `nodes.conf`, as last fully written, and the state of its in-place updates.
pub(super) struct ReservedTail {
    file: File,
    base: BaseFile,
    /// The full write was fsynced, so a power failure cannot bring back the previous file.
    is_durable: bool,
    /// The number of the latest update.
    number: u64,
    /// The line with the latest durable update. It is not overwritten until a newer one is durable.
    kept: Place,
}

impl ReservedTail {
    /// Opens the file that has just been fully written.
    ///
    /// # Errors
    /// If the file cannot be opened for writing.
    pub(super) fn open(path: &Path, base: BaseFile, is_durable: bool) -> io::Result<ReservedTail> {
        let file = OpenOptions::new().write(true).open(path)?;
        Ok(ReservedTail { file, base, is_durable, number: 0, kept: Place::Second })
    }

    /// Updates the file in place to match `text`. Returns false if that needs a full rewrite.
    ///
    /// # Errors
    /// If the write fails. The file's contents are then unknown.
    pub(super) fn update_in_place(
        &mut self,
        path: &Path,
        text: &str,
        sync: bool,
    ) -> io::Result<bool> {
        if (sync && !self.is_durable) || !self.is_at(path)? {
            return Ok(false);
        }
        let number = self.number + 1;
        let place = self.kept.other();
        let Some((offset, line)) = self.base.update_in_place(text, number, place) else {
            return Ok(false);
        };
        self.number = number;
        self.file.write_all_at(line.as_bytes(), offset)?;
        if sync {
            self.file.sync_data()?;
            self.kept = place;
        }
        Ok(true)
    }

    /// Whether `path` still names the open file, and the file's length is unchanged.
    fn is_at(&self, path: &Path) -> io::Result<bool> {
        let of = |file: &Metadata| (file.dev(), file.ino(), file.len());
        let ours = self.file.metadata()?;
        Ok(fs::metadata(path).is_ok_and(|found| of(&found) == of(&ours))
            && ours.len() == self.base.content_len())
    }
}

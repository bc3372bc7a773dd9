//! The AOF thread's part in the shard member's fsync mark (`shard/member/marks.rs`).
//!
//! Under `appendfsync always`, the thread reports each fsync to the member. It also records the
//! fsynced offset in a small file next to the AOF's directory. Without that record, an AOF that
//! another program has truncated would look like one that lost only unacknowledged writes in a
//! crash. The record is a lower bound, so it needs an fsync only when it is created or lowered.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;

use super::dir::AofDir;
use super::writer::Writer;
use crate::config::Settings;
use crate::config::table::Fsync;
use crate::replication::WritePosition;
use crate::server::files::data_file;
use crate::shard::{MemberEvent, Stamp};
use crate::state::persistence::aof::Phase;

/// What the AOF thread has reported to the member.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// Whether every write is fsynced. `None` before the first report.
    is_always: Option<bool>,
    /// The file's stamp at the latest reported fsync.
    stamp: Option<Stamp>,
    /// The file with the fsynced offset, and that offset.
    record: Option<(File, u64)>,
    is_failing: bool,
}

/// The offset that the AOF in `directory` is recorded to have reached.
pub(super) fn recorded_offset(directory: &AofDir) -> Option<u64> {
    fs::read_to_string(directory.synced_record()).ok()?.strip_suffix('\n')?.parse().ok()
}

impl Reports {
    /// Resets the state for a new AOF.
    pub(super) fn reset(&mut self) {
        self.stamp = None;
        self.record = None;
    }

    fn record(&mut self, directory: &AofDir, offset: u64) -> io::Result<()> {
        let text = format!("{offset:020}\n");
        let file = match self.record.take() {
            Some((file, recorded)) if recorded == offset => file,
            Some((file, recorded)) if recorded < offset => {
                file.write_all_at(text.as_bytes(), 0)?;
                file
            }
            _ => {
                let path = directory.synced_record();
                let file = data_file::open(&path, &directory.model())?;
                file.write_all_at(text.as_bytes(), 0)?;
                file.set_len(text.len() as u64)?;
                data_file::sync(&file)?;
                path.parent().map_or(Ok(()), data_file::sync_dir)?;
                file
            }
        };
        self.record = Some((file, offset));
        Ok(())
    }
}

impl Writer {
    /// Reports a change of the fsync policy to the member.
    pub(super) fn report_policy(&mut self, settings: &Settings) {
        let is_always = settings.appendonly
            && settings.appendfsync == Fsync::Always
            && !settings.no_appendfsync_on_rewrite;
        if self.reports.is_always.replace(is_always) != Some(is_always) {
            self.reports.reset();
            if !is_always {
                self.server.notify_member(MemberEvent::FsyncRelaxed);
            }
        }
    }

    /// The stamp with which the file ends, if the member needs to learn of the file's fsyncs.
    fn stamp_to_report(&self) -> Option<Stamp> {
        let is_wanted =
            self.reports.is_always == Some(true) && self.server.aof.phase() == Phase::On;
        let stamp = self.open.as_ref()?.incremental.last_stamp()?;
        (is_wanted && stamp.owner.is_some()).then_some(stamp)
    }

    /// Whether the file needs an fsync although the log has not grown.
    pub(super) fn has_unreported_stamp(&self) -> bool {
        self.stamp_to_report().is_some_and(|stamp| self.reports.stamp != Some(stamp))
    }

    /// Reports to the member that the file is fsynced up to `position`.
    pub(super) fn report_fsync(&mut self, position: WritePosition) {
        let (Some(stamp), Some(open)) = (self.stamp_to_report(), &self.open) else { return };
        if position != open.incremental.written() || !open.incremental.output.is_synced() {
            return;
        }
        self.reports.stamp = Some(stamp);
        let recorded = self.reports.record(&self.dir, stamp.position_offset());
        if let Err(error) = &recorded
            && !self.reports.is_failing
        {
            tracing::warn!(%error, "could not record the fsynced offset of the append-only file");
        }
        self.reports.is_failing = recorded.is_err();
        if let Some(member) = self.server.member() {
            member.on_fsynced(position.offset, || open.incremental.follows(&self.server.log));
        }
    }
}

//! Turns the writes and events of executed commands into changes of the group's change log.

use super::change::{Change, ChangeKind};
use super::change_log::ChangeLog;
use crate::command::limits::CHANGE_LOG_BYTES_MAX;
use crate::store::apply::outcome::Outcome;
use crate::store::apply::overlay::Overlay;
use crate::store::expiry::clock::Expiry;
use crate::store::redis::page_buffer::PageBuffer;
use crate::store::{KeyRange, StoreError};

/// If the changes of one record exceed this size, the change log stops recording, so that every
/// current watch fails instead of silently missing changes. Even a small record can reach this
/// size, because a command that appends to a value logs the whole new value.
const RECORD_BYTES_MAX: usize = CHANGE_LOG_BYTES_MAX;
/// The most bytes per record that are copied into the change log while executing on a thread that
/// must not block (`ApplyMode::no_slowdown`). Beyond that, execution fails with `Busy` and is
/// retried on another thread.
const NON_BLOCKING_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Adds the changes of one record to the change log.
pub(in crate::store) struct ChangeCapture<'a> {
    pub change_log: &'a mut ChangeLog,
    /// The size of the record's writes in the change log so far.
    pub record_bytes: &'a mut usize,
    pub log_time: u64,
    pub no_slowdown: bool,
    pub cluster_id: [u8; 16],
    pub group: u32,
    pub key_range: &'a KeyRange,
}

impl ChangeCapture<'_> {
    /// Logs the writes of a finished command. `overlay` lists the writes that are not yet in
    /// RocksDB, and the command's own begin at index `first_write`.
    ///
    /// Does nothing unless a watch has turned recording on. A `system` range holds cluster
    /// metadata, whose writes are never logged.
    #[inline]
    pub fn capture_writes(
        &mut self,
        overlay: &Overlay,
        first_write: usize,
    ) -> Result<(), StoreError> {
        if !self.change_log.is_recording() || self.key_range.system {
            return Ok(());
        }
        for write in &overlay.writes()[first_write..] {
            let revision = write.revision;
            let (kind, value, expiry) = match overlay.value_bytes(write.value) {
                None => (ChangeKind::Delete { revision }, &[][..], Expiry::Never),
                // A touch changes only the key's TTL.
                Some(_) if write.is_ttl_only => {
                    (ChangeKind::Touch { revision }, &[][..], write.expiry)
                }
                Some(value) => (ChangeKind::Put { revision }, value, write.expiry),
            };
            let change = Change {
                kind,
                cause: write.cause,
                key: overlay.key(write),
                value_type: write.value_type,
                value,
                expiry,
            };
            self.capture(change)?;
        }
        Ok(())
    }

    /// Logs the page edits of a finished command, which began at `savepoint`.
    #[inline]
    pub fn capture_page_edits(
        &mut self,
        pages: &PageBuffer,
        savepoint: usize,
    ) -> Result<(), StoreError> {
        if !self.change_log.is_recording() {
            return Ok(());
        }
        pages
            .edits_since(savepoint)
            .try_for_each(|edit| self.capture(Change::from_page_edit(edit)))
    }

    #[inline]
    fn capture(&mut self, change: Change<'_>) -> Result<(), StoreError> {
        *self.record_bytes += change.encoded_len();
        if self.no_slowdown && *self.record_bytes > NON_BLOCKING_BYTES_MAX {
            return Err(StoreError::Busy);
        }
        match *self.record_bytes <= RECORD_BYTES_MAX {
            true => self.change_log.push(change, self.log_time),
            false => self.change_log.stop_recording(),
        }
        Ok(())
    }

    /// Logs an event that is not a write, such as a pub/sub message. When a command fails, its
    /// writes are undone but its events are not, so call this only once it is certain to succeed.
    pub fn emit_event(&mut self, kind: ChangeKind, key: &[u8], value: &[u8]) {
        self.change_log
            .push(Change::new(kind, key, value), self.log_time);
    }

    /// Executes the command that starts a watch. It keeps the change log recording for another
    /// `CHANGE_LOG_RETENTION_MS`, and tells the client the position in the change log from which to
    /// read.
    pub fn start_watch(&mut self) -> Outcome<'static> {
        Outcome::ChangeLogEnd {
            position: self.change_log.extend_recording(self.log_time),
            group: self.group,
            // The client needs the end of the range to find the next shard to watch.
            shard: [&self.cluster_id[..], &self.key_range.end].concat(),
        }
    }
}

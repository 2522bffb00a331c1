//! Copies the effects of executed commands into the group's change log, the stream from which
//! watches are served (see `change_log.rs`).

use super::change_log::{Change, change};
use crate::command::limits::CHANGE_LOG_BYTES_MAX;
use crate::store::StoreError;
use crate::store::apply::executor::Executor;

/// If the changes of one record (Raft log entry) exceed this size, the change log stops recording,
/// which invalidates the positions of all watches. Even a small record can reach this size, because
/// a command that appends to a value logs the whole new value.
const RECORD_BYTES_MAX: usize = CHANGE_LOG_BYTES_MAX;
/// The most bytes per record that are copied into the change log while executing on a thread that
/// must not block (`ApplyMode::no_slowdown`). Beyond that, execution fails with `Busy` and is
/// retried on another thread.
const NON_BLOCKING_BYTES_MAX: usize = 8 * 1024 * 1024;

impl Executor<'_> {
    /// Logs the writes of a finished command, which begin at index `first_write` in
    /// `apply_batch.overlay`, the list of writes that are not yet in RocksDB. Does nothing while
    /// recording is off (a watch turns it on), or if the group holds system keys (cluster
    /// metadata).
    #[inline]
    pub(in crate::store) fn capture_writes(
        &mut self,
        first_write: usize,
    ) -> Result<(), StoreError> {
        if !self.apply_batch.change_log.is_recording() || self.context.descriptor.key_range.system {
            return Ok(());
        }
        let (overlay, change_log) = (&self.apply_batch.overlay, &mut self.apply_batch.change_log);
        for write in &overlay.writes()[first_write..] {
            let (kind, value) = match overlay.value_bytes(write.value) {
                None => (change::DELETE, &[][..]),
                // A touch changes only the key's TTL.
                Some(_) if write.is_ttl_only => (change::TOUCH, &[][..]),
                Some(value) => (change::PUT, value),
            };
            let change = Change {
                kind,
                cause: write.cause,
                revision: write.revision,
                key: overlay.key(write),
                value,
            };
            // `change_log_bytes` counts the changes of the current record only.
            self.change_log_bytes += change.encoded_len();
            if self.context.mode.no_slowdown && self.change_log_bytes > NON_BLOCKING_BYTES_MAX {
                return Err(StoreError::Busy);
            }
            match self.change_log_bytes <= RECORD_BYTES_MAX {
                true => change_log.push(change, self.time),
                false => change_log.stop_recording(),
            }
        }
        Ok(())
    }

    /// Logs an event that is not a write, such as a shard split. Rolling back a command does not
    /// remove the event, so call this only once the command is certain to succeed.
    pub(in crate::store) fn emit_event(
        &mut self,
        kind: u8,
        revision: u64,
        key: &[u8],
        value: &[u8],
    ) {
        let change = Change {
            kind,
            cause: 0, // an ordinary change, not one caused by expiry or the like
            revision,
            key,
            value,
        };
        self.apply_batch.change_log.push(change, self.time);
    }

    /// Starts a watch: keeps the change log recording for another `CHANGE_LOG_RETENTION_MS`, and
    /// adds a command result that tells the client where to start. The result's revision field is
    /// reused for the end position of the change log. Its value holds the group id, the cluster id
    /// and the end of the key range.
    pub(in crate::store) fn push_watch_start_result(&mut self) {
        let position = self.apply_batch.change_log.extend_recording(self.time);
        let (group, end) = (
            self.context.group.to_le_bytes(),
            &self.context.descriptor.key_range.end,
        );
        let shard_info = [&group[..], &self.apply_batch.applied.cluster_id, end].concat();
        self.result_builder
            .push_entry(Some((position, &shard_info)));
    }
}

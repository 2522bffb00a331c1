//! Adds the effects of commands to the change log.

use super::StoreError;
use super::burst::Burst;
use super::history::{Change, change};
use crate::command::limits::HISTORY_BYTES_MAX;

/// A record whose changes exceed the capacity of the change log stops the recording. A small record
/// can do this, because every append logs the whole value.
const RECORD_BYTES_MAX: usize = HISTORY_BYTES_MAX;
/// The most bytes per record that are copied into the change log during inline execution
/// (`no_slowdown`).
const INLINE_BYTES_MAX: usize = 8 * 1024 * 1024;

impl Burst<'_> {
    /// Logs the writes of a finished command, which begin at overlay position `first_write`.
    #[inline]
    pub(super) fn record_writes(&mut self, from: usize) -> Result<(), StoreError> {
        if !self.open.history.is_kept() || self.context.place.scope.system {
            return Ok(());
        }
        let (overlay, history) = (&self.open.overlay, &mut self.open.history);
        for write in &overlay.writes()[from..] {
            let (kind, value) = match overlay.resolve(write.value) {
                None => (change::DELETE, &[][..]),
                Some(_) if write.is_touch => (change::TOUCH, &[][..]),
                Some(value) => (change::PUT, value),
            };
            let change = Change {
                kind,
                cause: write.cause,
                revision: write.revision,
                key: overlay.key(write),
                value,
            };
            self.recorded += change.bytes();
            if self.context.mode.no_slowdown && self.recorded > INLINE_BYTES_MAX {
                return Err(StoreError::Busy);
            }
            match self.recorded <= RECORD_BYTES_MAX {
                true => history.push(change, self.time),
                false => history.break_off(),
            }
        }
        Ok(())
    }

    /// Logs an event that is not a write. Rolling back a command does not remove the event, so call
    /// this only once the command is certain to succeed.
    pub(super) fn announce(&mut self, kind: u8, revision: u64, key: &[u8], value: &[u8]) {
        let change = Change {
            kind,
            cause: 0,
            revision,
            key,
            value,
        };
        self.open.history.push(change, self.time);
    }

    /// Extends the recording period, and adds a result with the end position of the change log. The
    /// result's value is the group id, the cluster id and the end of the key range.
    pub(super) fn tell_position(&mut self) {
        let position = self.open.history.keep(self.time);
        let (group, end) = (
            self.context.group.to_le_bytes(),
            &self.context.place.scope.end,
        );
        let place = [&group[..], &self.open.applied.cluster, end].concat();
        self.rows.previous(Some((position, &place)));
    }
}

//! What commands give to the history.

use super::StoreError;
use super::burst::Burst;
use super::history::{Change, change};
use crate::command::limits::HISTORY_BYTES_MAX;

/// Each append of a byte changes a whole value. A record that changes more than a history holds ends that.
const RECORD_BYTES_MAX: usize = HISTORY_BYTES_MAX;
/// What is copied on a thread that others wait for.
const INLINE_BYTES_MAX: usize = 8 * 1024 * 1024;

impl Burst<'_> {
    /// A command is done, whose writes begin at this position of the overlay.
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

    /// Tells watchers of something that is no write. A command that is undone must not have done so.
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

    /// Has the history kept, and answers where it ends.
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

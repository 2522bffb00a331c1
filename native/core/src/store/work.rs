//! What the commands of one record may cost, whatever their size.
//!
//! Some do far more than they carry: an append of one byte copies a whole value, a condition looks at one, thirty bytes delete a
//! hundred thousand keys. So what they find is counted, in bytes, and a record whose commands have found too much refuses
//! further ones of these kinds. Plain puts and deletes cost what they carry, and are never refused.
//!
//! SAFETY: all replicas refuse the same.
//! Claim:   whether a command is refused follows from the log and the state before it.
//! Why:     counted are lengths of values and keys of that state, and not where they were found or how long that took. What
//!          the record itself has written costs nothing to look at; it is known by its place, wherever bursts begin. Nothing
//!          is looked at for the sake of results alone, as only some replicas make them.
//! Rests:   nothing spent is given back, not even when a transaction is undone.
//! Checked: `tests/store/limits.rs`, the_bound_of_a_record_does_not_depend_on_bursts; `tests/store/model.rs`.

use super::StoreError;
use super::rows::{OVER_LIMIT, Outcome, TOO_MUCH_WORK};

/// Bytes that the commands of a record find: whoever begins beyond is refused with `TOO_MUCH_WORK`, and may come again.
/// As much may be found by one command alone: more is refused with `OVER_LIMIT`. Some 30 ms together.
const FOUND_BYTES_MAX: usize = 64 * 1024 * 1024;
/// What a key costs that a range deletes, besides its own bytes.
const KEY_BYTES: usize = 256;
/// Ranges of one record. Each may have to pass many keys that are deleted and not yet forgotten by RocksDB, which differ from
/// replica to replica, so they cannot be counted.
const RANGES_MAX: usize = 64;
/// What a call may find on a thread that others wait for. The apply thread does the rest.
const INLINE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The same with Redis requests: the steps of a script take longer than copying as many bytes.
const INLINE_REDIS_BYTES_MAX: usize = 512 * 1024;
/// What a call may find before it ends, at the end of a record.
const CALL_BYTES_MAX: usize = 4 * FOUND_BYTES_MAX;

#[derive(Default)]
pub(super) struct Work {
    of_call: usize,
    of_record: usize,
    of_command: usize,
    ranges: usize,
    is_late: bool,
}

impl Work {
    pub(super) fn begin_record(&mut self) {
        (self.of_record, self.ranges) = (0, 0);
    }

    #[inline]
    pub(super) fn begin_command(&mut self) {
        self.of_command = 0;
        self.is_late = self.of_record >= FOUND_BYTES_MAX;
    }

    /// To be asked before each look at the state; Some: the command is refused.
    #[inline]
    pub(super) fn refusal(&self) -> Option<Outcome> {
        if self.is_late {
            return Some(Outcome::refused(TOO_MUCH_WORK));
        }
        (self.of_command > FOUND_BYTES_MAX).then_some(Outcome::refused(OVER_LIMIT))
    }

    /// The same, before a range is walked.
    pub(super) fn refusal_of_range(&mut self) -> Option<Outcome> {
        self.ranges += 1;
        let too_many = self.ranges > RANGES_MAX;
        self.refusal()
            .or(too_many.then_some(Outcome::refused(TOO_MUCH_WORK)))
    }

    /// The command has found a value, or makes one, of so many bytes.
    #[inline]
    pub(super) fn found(&mut self, bytes: usize) {
        self.of_command += bytes;
        self.of_record += bytes;
        self.of_call += bytes;
    }

    /// A range has found this key. False: it has found more than one command may.
    pub(super) fn found_key(&mut self, key: &[u8]) -> bool {
        self.found(key.len() + KEY_BYTES);
        self.of_command <= FOUND_BYTES_MAX
    }

    /// A range has passed a key that its own record had deleted. That counts for the record alone: the range asks for no such key.
    pub(super) fn passed_key(&mut self, key: &[u8]) {
        self.of_record += key.len() + KEY_BYTES;
        self.of_call += key.len() + KEY_BYTES;
    }

    /// `Busy` when a thread that others wait for has done enough.
    pub(super) fn check_inline(&self) -> Result<(), StoreError> {
        self.check_below(INLINE_BYTES_MAX)
    }

    pub(super) fn check_inline_redis(&self) -> Result<(), StoreError> {
        self.check_below(INLINE_REDIS_BYTES_MAX)
    }

    fn check_below(&self, bytes_max: usize) -> Result<(), StoreError> {
        if self.of_call > bytes_max {
            return Err(StoreError::Busy);
        }
        Ok(())
    }

    /// The call should end with this record.
    pub(super) fn is_enough(&self) -> bool {
        self.of_call >= CALL_BYTES_MAX
    }
}

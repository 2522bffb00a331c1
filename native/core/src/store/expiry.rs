//! Keys that last for a time.
//!
//! A value says when it expires. Beside it stands a timer, a small row by which the leader finds it then (`expired.rs`) and has it
//! deleted. Plain puts and deletes look at nothing, so they may leave a timer behind: that goes when it is due.
//!
//! SAFETY: an expired key is seen by nobody, however late it is deleted.
//! Claim:   from the first record whose log time has reached its end, every command and every read takes it for absent.
//! Why:     commands compare with the time of their record, reads with that of their view. Both are in the log, and never go back.
//!          The command that deletes compares as well, so it spares a key that was written again since it was found.
//! Rests:   values are opened by `Burst::current` or `Stored::open_at`.
//! Checked: tests/store/expiry.rs

use super::StoreError;
use super::burst::Burst;
use super::history::cause;
use super::keys::NEVER;
use super::rows::Outcome;

/// A key does not expire while it is lent: it is looked at again so much later.
const LENT_MS: u64 = 250;

impl Burst<'_> {
    /// When something expires that has so long to live from this record on; 0: for ever.
    #[inline]
    pub(super) fn after(&self, ttl_ms: u64) -> u64 {
        match ttl_ms {
            0 => NEVER,
            _ => self.time.saturating_add(ttl_ms),
        }
    }

    /// `key` has just been put: it lasts until this log time.
    #[inline]
    pub(super) fn let_expire(&mut self, key: &[u8], expires: u64) {
        if expires != NEVER {
            self.open.overlay.last().expires = expires;
            self.open.timers.put(key, expires, &[]);
        }
    }

    /// Gives a key another end. Value and revision stay. The number is 1 if there is such a key.
    pub(super) fn touch(&mut self, key: &[u8], expires: u64) -> Result<Outcome, StoreError> {
        if let Some(refused) = self.work.refusal() {
            return Ok(refused);
        }
        Ok(Outcome::number(self.prolong(key, expires)?.into()))
    }

    /// `touch`, whatever it costs.
    pub(super) fn prolong(&mut self, key: &[u8], expires: u64) -> Result<bool, StoreError> {
        let current = self.current(key)?;
        let Some((revision, value)) = current.entry(&self.open.overlay) else {
            return Ok(false);
        };
        let value = value.to_vec();
        self.work.found(value.len());
        self.open.overlay.put(key, revision, &value);
        self.open.overlay.last().is_touch = true;
        match expires {
            NEVER => self.open.timers.delete(key, NEVER),
            _ => self.let_expire(key, expires),
        }
        Ok(true)
    }

    /// Deletes the key if it has expired, and sets its timer to what comes next.
    pub(super) fn expire(&mut self, key: &[u8], revision: u64) -> Result<Outcome, StoreError> {
        if key.is_empty() {
            return Ok(Outcome::DONE);
        }
        if let Some(refused) = self.work.refusal() {
            return Ok(refused);
        }
        if self.open.loans.is_lent(key) {
            let timer = self.timer(key)?;
            let queue = timer
                .entry(&self.open.timers)
                .unwrap_or_default()
                .1
                .to_vec();
            self.work.found(queue.len());
            self.open.timers.put(key, self.time + LENT_MS, &queue);
            return Ok(Outcome::DONE);
        }
        let queue = self.queue(key, revision)?;
        self.keep_queue(key, &queue);
        Ok(Outcome::DONE)
    }

    /// Revision and end of a key that lives. One that has expired is deleted.
    pub(super) fn reap(
        &mut self,
        key: &[u8],
        revision: u64,
    ) -> Result<Option<(u64, u64)>, StoreError> {
        let remains = self.remains(key)?;
        let Some(stored) = remains.stored(&self.open.overlay) else {
            return Ok(None);
        };
        self.work.found(stored.bytes.len());
        if stored.expires > self.time {
            return Ok(Some((stored.revision, stored.expires)));
        }
        self.open.overlay.delete(key, revision);
        self.open.overlay.last().cause = cause::EXPIRED;
        Ok(None)
    }
}

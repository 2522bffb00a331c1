//! Keys with a time to live.
//!
//! A value's header holds its expiry time. A separate small timer row lets the leader find the key
//! when it is due (`Store::find_expired_keys`) and propose its deletion. Plain puts and deletes
//! read nothing, so they may leave a stale timer, which is removed when it becomes due.
//!
//! SAFETY: an expired key is invisible, however late it is deleted.
//! Claim:   from the first record whose log time reaches the expiry time, every command and read
//!          treats the key as absent.
//! Why:     commands compare with their record's log time, and reads with their snapshot's. Both
//!          come from the log and never decrease. The expire command compares too, so it keeps a
//!          key that was rewritten after the search found it.
//! Assumes: values are read through `Executor::current` or `StoredValue::parse_if_live`.
//! Tested:  tests/store/expiry.rs

use super::StoreError;
use super::burst::Burst;
use super::history::cause;
use super::keys::NEVER;
use super::rows::Outcome;

/// A key is not deleted while a cross-shard transaction has locked it. Its timer is postponed by
/// this much.
const LENT_MS: u64 = 250;

impl Burst<'_> {
    /// Returns the log time `ttl_ms` after the current record. A TTL of zero yields `NEVER`.
    #[inline]
    pub(super) fn after(&self, ttl_ms: u64) -> u64 {
        match ttl_ms {
            0 => NEVER,
            _ => self.time.saturating_add(ttl_ms),
        }
    }

    /// Sets the expiry time and the timer of `key`, which the last write in the overlay must have
    /// put.
    #[inline]
    pub(super) fn let_expire(&mut self, key: &[u8], expires: u64) {
        if expires != NEVER {
            self.open.overlay.last().expires = expires;
            self.open.timers.put(key, expires, &[]);
        }
    }

    /// Changes a key's expiry time, and keeps its value and revision. The result is 1 if the key
    /// exists, and 0 otherwise.
    pub(super) fn touch(&mut self, key: &[u8], expires: u64) -> Result<Outcome, StoreError> {
        if let Some(refused) = self.work.refusal() {
            return Ok(refused);
        }
        Ok(Outcome::number(self.prolong(key, expires)?.into()))
    }

    /// Like `touch`, but never rejected by the cost budget. Returns true if the key exists.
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

    /// Deletes the key if it has expired, and reschedules or removes its timer.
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

    /// Deletes the key if it has expired. Returns its revision and expiry time if it is still live.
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

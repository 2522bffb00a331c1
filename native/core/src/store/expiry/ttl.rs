//! Keys with a time to live. All times are *TTL time*, a replicated clock that advances with each
//! record (Raft log entry; see `clock.rs`).
//!
//! A value's header holds its expiry time. A separate small *timer row* lets the leader find the
//! key when it is due (`Store::find_expired_keys`) and propose an expire command. Plain puts and
//! deletes read nothing, so they may leave a stale timer, which is removed when it becomes due. If
//! the key is a client's distributed lock, its timer row also holds the lock's holder and waiters.
//!
//! Writes wait in two buffers until they go to RocksDB: `overlay` for values, and `timers` for
//! timer rows. A lookup may find its row in the buffer, so `stored(buffer)` reads its result.
//! The `budget` limits the work of one record, and rejects commands once it is spent.
//!
//! SAFETY: an expired key is invisible, however late it is deleted.
//! Claim:   from the first record whose time reaches the expiry time, every command and read
//!          treats the key as absent.
//! Why:     commands compare the expiry time with their record's time, and reads with their
//!          snapshot's. Both times come from the log and never decrease. The expire command
//!          checks the expiry time again, so it keeps a key that was rewritten after the leader
//!          found it.
//! Assumes: values are read through `Executor::current` or `StoredValue::parse_if_live`.
//! Tested:  tests/store/expiry.rs

use crate::store::StoreError;
use crate::store::apply::executor::Executor;
use crate::store::apply::results::Outcome;
use crate::store::db::keys::NEVER;
use crate::store::watch::change_log::cause;

/// A key is not deleted while a cross-shard transaction has locked it. Its timer is postponed by
/// this much.
const LOCKED_KEY_RETRY_MS: u64 = 250;

impl Executor<'_> {
    /// Returns the TTL time that is `ttl_ms` after that of the current record. A TTL of zero yields
    /// `NEVER`.
    #[inline]
    pub(in crate::store) fn expiry_time(&self, ttl_ms: u64) -> u64 {
        match ttl_ms {
            0 => NEVER,
            _ => self.clock.ttl_time().saturating_add(ttl_ms),
        }
    }

    /// Sets the expiry time and the timer of `key`. The most recent write must be a put of `key`.
    #[inline]
    pub(in crate::store) fn set_expiry_of_last_write(&mut self, key: &[u8], expires_at: u64) {
        if expires_at != NEVER {
            self.apply_batch.overlay.last_write().expires_at = expires_at;
            let due = self.clock.deadline(expires_at);
            self.apply_batch.timers.put(key, due, &[]);
        }
    }

    /// Changes a key's expiry time, and keeps its value and revision. The command's result is 1 if
    /// the key exists, and 0 otherwise.
    pub(in crate::store) fn touch(
        &mut self,
        key: &[u8],
        expires_at: u64,
    ) -> Result<Outcome, StoreError> {
        if let Some(rejection) = self.budget.rejection() {
            return Ok(rejection);
        }
        Ok(Outcome::number(self.update_expiry(key, expires_at)?.into()))
    }

    /// Like `touch`, but never rejected by the cost budget. Returns true if the key exists.
    pub(in crate::store) fn update_expiry(
        &mut self,
        key: &[u8],
        expires_at: u64,
    ) -> Result<bool, StoreError> {
        let current = self.current(key)?;
        let Some(stored) = current.stored(&self.apply_batch.overlay) else {
            return Ok(false);
        };
        let (revision, value) = (stored.revision, stored.bytes.to_vec());
        self.budget.charge(value.len());
        self.apply_batch.overlay.put(key, revision, &value);
        // Watches report such a write as a change of the TTL, not as a put.
        self.apply_batch.overlay.last_write().is_ttl_only = true;
        match expires_at {
            NEVER => self.delete_unneeded_timer(key),
            _ => self.set_expiry_of_last_write(key, expires_at),
        }
        Ok(true)
    }

    /// Deletes the timer of a key that no longer has a TTL.
    fn delete_unneeded_timer(&mut self, key: &[u8]) {
        // Every write in `timers` carries a due time, from which the leader schedules its next
        // search for expired keys. A deletion must not cause a search.
        self.apply_batch.timers.delete(key, /* due */ NEVER);
    }

    /// Deletes the key if it has expired, and reschedules or removes its timer. A command with an
    /// empty key does nothing; the leader proposes it so that its record advances log time.
    pub(in crate::store) fn expire(
        &mut self,
        key: &[u8],
        revision: u64,
    ) -> Result<Outcome, StoreError> {
        if key.is_empty() {
            return Ok(Outcome::DONE);
        }
        if let Some(rejection) = self.budget.rejection() {
            return Ok(rejection);
        }
        if self.apply_batch.txn_locks.is_locked(key) {
            // A cross-shard transaction is using the key.
            self.postpone_timer(key)?;
        } else {
            self.expire_and_reschedule(key, revision)?;
        }
        Ok(Outcome::DONE)
    }

    /// Makes the timer of `key` due a little later, and keeps the contents of its row.
    fn postpone_timer(&mut self, key: &[u8]) -> Result<(), StoreError> {
        let timer = self.timer(key)?;
        let contents = match timer.stored(&self.apply_batch.timers) {
            Some(stored) => stored.bytes.to_vec(),
            None => Vec::new(),
        };
        self.budget.charge(contents.len());
        let due = self.clock.ttl_time() + LOCKED_KEY_RETRY_MS;
        self.apply_batch.timers.put(key, due, &contents);
        Ok(())
    }

    /// Any key may be a distributed lock, so expiry shares the code in `locks.rs`. An ordinary key
    /// is handled as a lock without a holder or waiters.
    fn expire_and_reschedule(&mut self, key: &[u8], revision: u64) -> Result<(), StoreError> {
        // Loading calls `delete_if_expired`, and drops expired waiters.
        let lock_state = self.load_lock_state(key, revision)?;
        // Saving sets the timer to the next expiry, or deletes it if nothing is left to expire.
        self.save_lock_state(key, &lock_state);
        Ok(())
    }

    /// Deletes the key if it has expired. The deletion gets `revision`. Returns `None` if the key
    /// is now absent. Otherwise, returns the revision and the expiry time of the live key.
    pub(in crate::store) fn delete_if_expired(
        &mut self,
        key: &[u8],
        revision: u64,
    ) -> Result<Option<(u64, u64)>, StoreError> {
        let current = self.current_including_expired(key)?;
        let Some(stored) = current.stored(&self.apply_batch.overlay) else {
            return Ok(None);
        };
        self.budget.charge(stored.bytes.len());
        if !self.clock.has_passed(stored.expires_at) {
            return Ok(Some((stored.revision, stored.expires_at)));
        }
        self.apply_batch.overlay.delete(key, revision);
        self.apply_batch.overlay.last_write().cause = cause::EXPIRED;
        Ok(None)
    }
}

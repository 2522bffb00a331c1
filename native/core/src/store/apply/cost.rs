//! The cost budget: a deterministic limit on the work that one record (Raft log entry) may cause.
//!
//! A small command can be expensive. Appending one byte copies a whole value, a transaction's
//! condition reads a value, and a deleteRange of thirty bytes can delete 100,000 keys. Such
//! commands are charged for the bytes that they access, and are rejected once their record has used
//! up its budget. Plain puts and deletes cost only their own size, and are never rejected.
//!
//! SAFETY: all replicas reject the same commands.
//! Claim:   whether a command is rejected depends only on the log and the preceding state.
//! Why:     charges are lengths of keys and values, independent of caching and timing. Reading a
//!          value is free only if the same record wrote it. That rule does not depend on which
//!          values a replica still has in memory. A command that returns a value reads it on every
//!          replica, not just on the one that answers the client.
//! Assumes: charges are never refunded, not even when a transaction is rolled back.
//! Tested:  `tests/store/limits.rs`, the_cost_budget_does_not_depend_on_apply_batch_boundaries;
//!          `tests/store/model.rs`.

use super::results::{OVER_LIMIT, Outcome, RETRY_LATER};
use crate::store::StoreError;

/// The budget of a record, and also of each single command.
///
/// A command that starts after the record's budget is used up is rejected with `RETRY_LATER`. A
/// command that exceeds its own budget is rejected with `OVER_LIMIT`. The last command may start
/// just below the record's limit, so a record can cost twice this value, about 30 ms of work.
const COST_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The fixed cost of each key that a range scan finds, in addition to its length.
const RANGE_KEY_COST: usize = 256;
/// The limit on range scans per record. A scan may have to skip many RocksDB tombstones, which
/// cannot be charged because they differ between replicas.
const RANGE_SCANS_MAX: usize = 64;
/// The budget of a `Store::execute` call on a thread that must not block, such as the JavaScript
/// thread. More expensive work fails with `Busy`, and is retried on a background thread. It rejects
/// no command, so it may differ between replicas.
const NONBLOCKING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Like `NONBLOCKING_BYTES_MAX`, for Redis requests. It is lower because running a Lua script takes
/// longer than copying the number of bytes that it is charged.
const NONBLOCKING_REDIS_BYTES_MAX: usize = 512 * 1024;
/// A `Store::execute` call runs several records. It ends at the next record boundary once it has
/// cost this much.
const CALL_BYTES_MAX: usize = 4 * COST_BYTES_MAX;

/// The costs so far, in bytes, of the current `Store::execute` call, record and command.
#[derive(Default)]
pub(in crate::store) struct CostBudget {
    call_cost: usize,
    record_cost: usize,
    command_cost: usize,
    range_scan_count: usize,
    /// True if the record's budget was already used up when the current command started.
    is_record_exhausted: bool,
}

impl CostBudget {
    pub(in crate::store) fn begin_record(&mut self) {
        (self.record_cost, self.range_scan_count) = (0, 0);
    }

    #[inline]
    pub(in crate::store) fn begin_command(&mut self) {
        self.command_cost = 0;
        self.is_record_exhausted = self.record_cost >= COST_BYTES_MAX;
    }

    /// Returns the rejection for the current command, if a budget is exhausted. Call this before
    /// each read of the state.
    #[inline]
    pub(in crate::store) fn rejection(&self) -> Option<Outcome> {
        if self.is_record_exhausted {
            return Some(Outcome::rejected(RETRY_LATER));
        }
        (self.command_cost > COST_BYTES_MAX).then_some(Outcome::rejected(OVER_LIMIT))
    }

    /// Counts one range scan, and returns a rejection if the scan must not run.
    pub(in crate::store) fn begin_range_scan(&mut self) -> Option<Outcome> {
        self.range_scan_count += 1;
        let too_many = self.range_scan_count > RANGE_SCANS_MAX;
        self.rejection()
            .or(too_many.then_some(Outcome::rejected(RETRY_LATER)))
    }

    /// Charges for reading or creating a value of `bytes`.
    #[inline]
    pub(in crate::store) fn charge(&mut self, bytes: usize) {
        self.command_cost += bytes;
        self.record_cost += bytes;
        self.call_cost += bytes;
    }

    /// Charges for a key that a range scan found. Returns false if the command has exceeded its
    /// budget.
    pub(in crate::store) fn charge_range_key(&mut self, key: &[u8]) -> bool {
        self.charge(key.len() + RANGE_KEY_COST);
        self.command_cost <= COST_BYTES_MAX
    }

    /// Charges for a key that an earlier command of this record deleted, and that a range scan now
    /// skips. The current command is not charged, because its budget covers only the keys that it
    /// finds.
    pub(in crate::store) fn charge_skipped_key(&mut self, key: &[u8]) {
        self.record_cost += key.len() + RANGE_KEY_COST;
        self.call_cost += key.len() + RANGE_KEY_COST;
    }

    /// Fails with `Busy` if the call has cost more than a thread that must not block may spend.
    pub(in crate::store) fn check_nonblocking_limit(&self) -> Result<(), StoreError> {
        self.check_below(NONBLOCKING_BYTES_MAX)
    }

    /// Like `check_nonblocking_limit`, with the lower limit for Redis requests.
    pub(in crate::store) fn check_nonblocking_redis_limit(&self) -> Result<(), StoreError> {
        self.check_below(NONBLOCKING_REDIS_BYTES_MAX)
    }

    fn check_below(&self, bytes_max: usize) -> Result<(), StoreError> {
        if self.call_cost > bytes_max {
            return Err(StoreError::Busy);
        }
        Ok(())
    }

    /// Returns true if the call should end after the current record.
    pub(in crate::store) fn is_call_exhausted(&self) -> bool {
        self.call_cost >= CALL_BYTES_MAX
    }
}

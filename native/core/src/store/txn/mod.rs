//! Cross-shard transactions, by two-phase commit. One shard, the *coordinator*, executes the
//! transaction in its own Raft log. The other shards that have some of its keys are *participants*.
//! Each step is a command in the log of one of these groups:
//!
//! ```text
//! participant   prepare ─┐                                          ┌─ resolve ─┐
//! coordinator            └─ import ── cross-shard batches ── decide ┘           └─ forget
//!
//! prepare   locks the keys and returns their values, the read set
//! import    stores the lock with its read set, so that commands can use the keys as if local
//! decide    stops commands from using the keys, and returns their writes, the write set
//! resolve   applies one chunk of the write set; the last chunk unlocks the keys
//! forget    deletes the coordinator's copy of the lock
//! ```
//! There is no vote on commit or abort: an aborted transaction has an empty write set.
//!
//! `participant` and `coordinator` implement the five steps, `cross_shard` executes the batches of
//! client commands, `lock_table` holds a group's locks, and `payload` encodes read sets and write
//! sets. `ts/kv/txn` proposes each step to the right group.
//!
//! SAFETY: only one group controls a key at a time.
//! Claim:   at any moment at most one group reads or writes a key, and that group has its latest
//!          value.
//! Why:     from prepare until the last resolve, the participant rejects every command on the key.
//!          The coordinator uses the key from import until decide, and reveals the write set only
//!          after that. A cross-shard batch therefore takes effect at its position in the
//!          coordinator's log, like any other batch.
//! Assumes: once decide has run for a lock, even for one that is not imported yet, no import of
//!          that lock follows. A lock is forgotten only after all its keys are resolved
//!          (ts/kv/txn/lock-attempt.ts, ts/kv/txn/resolve.ts).
//! Tested:  tests/store/txn.rs; test/scenarios/shards/transactions.test.ts

mod coordinator;
mod cross_shard;
mod lock_table;
mod participant;
mod payload;

pub use lock_table::TxnLockInfo;
pub(super) use lock_table::{
    IMPORTED_LOCK_TAG, PREPARED_LOCK_TAG, TxnLocks, is_valid_txn_lock_row,
};

use super::StoreError;
use super::apply::executor::Executor;
use super::apply::results::{Outcome, RETRY_LATER};
use crate::command::{Command, kind};

/// What a step returns to its sender: a revision and a byte string. Each step's function documents
/// their meaning. `None` if the step was rejected and changed nothing.
type StepResult = Option<(u64, Vec<u8>)>;

impl Executor<'_> {
    /// Executes a prepare, import, decide, resolve or forget command. `revision` is this command's
    /// revision, a number that grows with each command of the group.
    pub(super) fn execute_txn_step(
        &mut self,
        command: &Command<'_>,
        revision: u64,
    ) -> Result<(), StoreError> {
        // `no_slowdown` is set on a thread that must not block. If the commands so far have done
        // too much work there, fail with `Busy`, so that another thread retries them.
        if self.context.mode.no_slowdown {
            self.budget.check_nonblocking_limit()?;
        }
        let result = match command.kind {
            // `budget` also limits the work of one log entry, and `rejection` is set once that
            // limit is reached. Then take no new locks. The other steps still run, because they
            // lead to the release of existing locks.
            _ if self.budget.rejection().is_some() && command.kind == kind::PREPARE => None,
            kind::PREPARE => self.prepare(command, revision)?,
            kind::IMPORT => self.import(command, revision),
            kind::DECIDE => self.decide(command),
            kind::RESOLVE => self.resolve(command, revision),
            _ => self.forget(command),
        };
        match result {
            Some((result_revision, bytes)) => self
                .result_builder
                .push_entry(Some((result_revision, &bytes))),
            None => self
                .result_builder
                .push_outcome(Outcome::rejected(RETRY_LATER)),
        }
        Ok(())
    }
}

//! An apply batch collects, in memory, the effects of a group's executed records (Raft log
//! entries). Each group has one *open* apply batch, which is eventually *closed* and then written
//! to RocksDB atomically (see `writer.rs`).
//!
//! An apply batch depends only on the committed log. Results may therefore be sent to clients
//! before it is written, because replaying the log after a crash rebuilds it.
//!
//! As in etcd, a *revision* is a number that grows with each command of the group.

use std::sync::Arc;

use super::empty_ranges::EmptyRanges;
use super::overlay::{self, Overlay};
use super::results::ResultBuilder;
use super::sessions::SessionTable;
use super::staged_sessions::StagedSessions;
use crate::command::{BatchView, Split};
use crate::store::AppliedPosition;
use crate::store::db::keys::group_prefix;
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::txn::lock_table::TxnLocks;
use crate::store::watch::change_log::{ChangeLog, ChangeLogHead};

#[derive(Default)]
pub(in crate::store) struct ApplyBatch {
    /// The *data*: writes to client keys. An `Overlay` is an in-memory list of writes that take
    /// precedence over RocksDB.
    pub overlay: Overlay,
    /// Writes to timer rows, which schedule the expiry of keys (see `ttl.rs`). Each of these writes
    /// stores its due time in its `revision` field.
    pub timers: Overlay,
    /// Writes to the row that holds the cluster's user accounts.
    pub users: Overlay,
    /// All locks of cross-shard transactions in this group, not only those that this apply batch
    /// changed.
    pub txn_locks: Arc<TxnLocks>,
    /// The recent changes from which watches are served.
    pub change_log: ChangeLog,
    /// Changes to the client sessions, which deduplicate retried commands.
    pub staged_sessions: StagedSessions,
    /// Key ranges that are known to be empty, which deleteRange need not scan.
    pub empty_ranges: EmptyRanges,
    /// The index, term, time and revision of the last executed record, which may belong to an
    /// earlier apply batch.
    pub applied: AppliedPosition,
    /// The shard split that the last record requested. If set, the apply batch must be written
    /// before another record is executed.
    pub split: Option<Split>,
    /// The size of the results that client sessions store in order to answer retries.
    session_result_bytes: usize,
}

/// The state at the start of a `Store::execute` call.
pub(in crate::store) struct Savepoint {
    data: overlay::Savepoint,
    timers: overlay::Savepoint,
    users: overlay::Savepoint,
    txn_locks: Arc<TxnLocks>,
    change_log: ChangeLogHead,
    applied: AppliedPosition,
    session_result_bytes: usize,
}

impl ApplyBatch {
    /// Creates an empty apply batch that follows `applied`. `session_table` holds the sessions as
    /// of the previous apply batch.
    pub fn new(
        applied: AppliedPosition,
        session_table: &SessionTable,
        change_log: ChangeLog,
        txn_locks: Arc<TxnLocks>,
    ) -> ApplyBatch {
        ApplyBatch {
            txn_locks,
            change_log,
            staged_sessions: StagedSessions::new(session_table),
            applied,
            ..ApplyBatch::default()
        }
    }

    /// Returns the number of sessions after the last executed record.
    pub fn session_count(&self) -> usize {
        self.staged_sessions.live_count()
    }

    /// Returns the approximate memory use.
    pub fn memory_bytes(&self) -> usize {
        self.overlay.memory_bytes()
            + self.timers.memory_bytes()
            + self.users.memory_bytes()
            + self.change_log.pending_bytes()
            + self.session_result_bytes
    }

    /// Saves the results of a client's batch of commands in its session, to answer a retry.
    /// `StagedSessions::admit` must have accepted the batch.
    pub fn record_session_results(
        &mut self,
        client_batch: &BatchView<'_>,
        first_revision: u64,
        result_builder: &ResultBuilder,
    ) {
        self.staged_sessions
            .record_applied(client_batch, first_revision, result_builder);
        // The results of plain puts and deletes are implied by `first_revision`, and not stored.
        if !client_batch.has_implied_results {
            let returned_value_bytes = result_builder.data().len();
            self.session_result_bytes += result_builder.results().len() + returned_value_bytes;
        }
    }

    /// Starts a `Store::execute` call, which executes several records and is undone if it fails.
    /// Returns the savepoint for `undo`.
    pub fn begin(&mut self) -> Savepoint {
        self.staged_sessions.begin();
        self.empty_ranges.begin();
        Savepoint {
            data: self.overlay.savepoint(),
            timers: self.timers.savepoint(),
            users: self.users.savepoint(),
            txn_locks: self.txn_locks.clone(),
            change_log: self.change_log.head(),
            applied: self.applied,
            session_result_bytes: self.session_result_bytes,
        }
    }

    /// Reverts all changes since `begin`.
    pub fn undo(&mut self, savepoint: Savepoint) {
        self.staged_sessions.undo();
        self.empty_ranges.undo();
        self.overlay.undo(savepoint.data);
        self.timers.undo(savepoint.timers);
        self.users.undo(savepoint.users);
        self.txn_locks = savepoint.txn_locks;
        self.change_log.undo(savepoint.change_log);
        self.applied = savepoint.applied;
        self.split = None; // `Store::execute` never starts while a split is pending
        self.session_result_bytes = savepoint.session_result_bytes;
    }

    /// Closes this apply batch. Returns the next one, which reuses the memory of the empty
    /// `spare_overlay`, and this one's writes to client keys.
    ///
    /// Merges the staged sessions into `session_table`. Adds them, the users and the change log to
    /// `write_batch`, under the RocksDB key prefix `group_keyspace`. The caller adds all other
    /// rows.
    pub fn close(
        mut self,
        session_table: &mut SessionTable,
        group_keyspace: u32,
        write_batch: &mut WriteBatchBuilder,
        spare_overlay: Overlay,
    ) -> (ApplyBatch, Overlay) {
        self.staged_sessions
            .close(session_table, group_keyspace, write_batch);
        // A range stops being empty where this apply batch has put a key, so cut it off there.
        self.empty_ranges.on_apply_batch_closed(&mut self.overlay);
        write_batch.add_overlay(&group_prefix(group_keyspace), &self.users);
        self.change_log
            .add_to_write_batch(group_keyspace, write_batch);
        let next = ApplyBatch {
            overlay: spare_overlay,
            empty_ranges: self.empty_ranges,
            ..ApplyBatch::new(self.applied, session_table, self.change_log, self.txn_locks)
        };
        (next, self.overlay)
    }
}

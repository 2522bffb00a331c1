//! Dispatches each command of a client batch, and runs the commands that contain others. Each
//! command has its own *revision*, a number that counts the shard's commands.
//!
//! The apply batch collects the changes for the next write to RocksDB. Commands write to its
//! *overlay*, an in-memory layer over RocksDB. Commands that read are charged to the *cost budget*,
//! a deterministic limit on the work of one record (Raft log entry; see `cost.rs`), and are
//! rejected once it is used up.

use std::sync::Arc;

use super::delete_range::RangeScanner;
use super::events::append_events;
use super::halted_runs::HaltedRuns;
use super::idempotency::{ENTRY_VALUES_BYTES_MAX, IdempotencyTable, IdempotencyTotals};
use super::locks::execute_lock;
use super::operations::{append, increment, journal, put_keeping_ttl};
use super::overlay::Overlay;
use super::page_reclamation::reclaim_pages;
use super::redis::RedisExecutor;
use super::redis_payload::run_id;
use super::results::{CONDITION_FAILED, OK, Outcome, RETRY_LATER, ResultBuilder, WRONG_TYPE};
use super::scripts::{DiscountedScripts, ScriptStore};
use super::staged_data::StagedData;
use super::users::replace_users;
use crate::command::{BatchView, Command, Commands, flag, kind};
use crate::store::StoreError;
use crate::store::expiry::ttl::{expire, touch};
use crate::store::txn::cross_shard::{KeyOwnership, route_writes};
use crate::store::txn::lock_table::TxnLocks;
use crate::store::txn::range_condition::count_holds;
use crate::store::txn::{coordinator, participant};
use crate::store::watch::change_log::ChangeCapture;

/// Passes each command of one client batch the parts of the apply batch that it uses.
pub(super) struct CommandDispatcher<'a> {
    pub data: StagedData<'a>,
    pub ranges: RangeScanner<'a>,
    pub changes: ChangeCapture<'a>,
    pub txn_locks: &'a mut Arc<TxnLocks>,
    pub group_rows: &'a mut Overlay,
    pub idempotency: &'a mut IdempotencyTotals,
    pub results: &'a mut ResultBuilder,
    pub scripts: &'a mut DiscountedScripts,
    pub has_redis_traffic: &'a mut bool,
    pub group: u32,
    pub group_keyspace: u32,
    pub term: u64,
    pub unix_time: u64,
}

impl<'a> CommandDispatcher<'a> {
    pub fn into_idempotency_table(self) -> IdempotencyTable<'a> {
        IdempotencyTable {
            data: self.data,
            rows: self.group_rows,
            totals: self.idempotency,
            group_keyspace: self.group_keyspace,
        }
    }

    /// Executes the commands of a client batch. If `wants_results` is set, their results are
    /// collected in `self.results`.
    pub fn execute(
        &mut self,
        batch: &BatchView<'_>,
        first_revision: u64,
        wants_results: bool,
    ) -> Result<(), StoreError> {
        // The result of a plain put or delete is just its revision, which the client can compute.
        // A batch of only such commands has *implied* results, and none are collected.
        let results_max = batch.header_count(); // one header per command and sub-command
        self.results.begin_batch(
            wants_results && !batch.has_implied_results,
            // A session or the idempotency table stores the results, to answer a retry.
            /* has_session */
            batch.session != 0 || batch.is_idempotent,
            results_max,
        );
        if batch.is_idempotent {
            self.results.limit_values(ENTRY_VALUES_BYTES_MAX);
        }
        let mut commands = batch.commands();
        let mut revision = first_revision;
        let mut halted_runs = HaltedRuns::new(self.group_keyspace, batch);
        while let Some(command) = commands.next() {
            self.data.budget.begin_command();
            let first_write_index = self.data.overlay.writes().len();
            let first_page_edit = self.data.pages.savepoint();
            // In a cross-shard batch, the keys may belong to other shards.
            match batch.cross_shard {
                _ if command.kind == kind::REDIS => {
                    self.execute_in_run(batch, &command, &mut commands, revision, &mut halted_runs)?
                }
                true => self.execute_cross_shard(&command, &mut commands, revision)?,
                false => self.execute_command(&command, &mut commands, revision, None)?,
            }
            // Copy the command's writes to the change log, from which watches are served.
            self.changes
                .capture_writes(self.data.overlay, first_write_index)?;
            self.changes
                .capture_page_edits(self.data.pages, first_page_edit)?;
            revision += 1;
        }
        halted_runs.save(self.group_rows);
        Ok(())
    }

    /// Executes a Redis request unless its run is halted, and halts the run if it is postponed.
    #[inline(never)]
    fn execute_in_run(
        &mut self,
        batch: &BatchView<'_>,
        command: &Command<'_>,
        sub_commands: &mut Commands<'_>,
        revision: u64,
        halted_runs: &mut HaltedRuns,
    ) -> Result<(), StoreError> {
        *self.has_redis_traffic = true;
        // Without a session, only some replicas know the request's status.
        let run = run_id(command).filter(|_| batch.session != 0);
        let has_predecessor = command.flags & flag::HAS_PREDECESSOR != 0;
        let is_halted = |run| halted_runs.contains(&mut self.data, self.group_rows, run);
        if run
            .filter(|_| has_predecessor)
            .map_or(Ok(false), is_halted)?
        {
            sub_commands
                .take(command.sub_command_count.into())
                .for_each(drop);
            self.results.push_outcome(Outcome::rejected(RETRY_LATER));
        } else if batch.cross_shard {
            self.execute_cross_shard(command, sub_commands, revision)?;
        } else {
            self.execute_command(command, sub_commands, revision, None)?;
        }
        match (run, self.results.last_status()) {
            (Some(run), Some(RETRY_LATER)) => {
                halted_runs.insert(&mut self.data, self.group_rows, run)
            }
            _ => Ok(()),
        }
    }

    /// Executes one command. A transaction or Redis command consumes its sub-commands from
    /// `sub_commands`. `KeyOwnership` describes `first_imported_write`.
    #[inline(always)]
    fn execute_command(
        &mut self,
        command: &Command<'_>,
        sub_commands: &mut Commands<'_>,
        revision: u64,
        first_imported_write: Option<usize>,
    ) -> Result<(), StoreError> {
        let (data, changes) = (&mut self.data, &mut self.changes);
        match command.kind {
            // Starts a watch. The shard retains its changes in the change log for the next few
            // minutes, and the result is the position from which to watch.
            kind::RETAIN_CHANGES => changes.push_watch_start_result(self.results),
            // A client's distributed lock: lock, renew and unlock.
            kind::LOCK..=kind::UNLOCK => {
                execute_lock(data, changes, self.results, command, revision)?
            }
            // The steps of a cross-shard transaction: prepare, import, decide, resolve and forget.
            kind::PREPARE..=kind::FORGET => self.execute_txn_step(command, revision)?,
            // Conditions and operations that take effect atomically, as in an etcd transaction.
            kind::TRANSACT => {
                self.transact(command, sub_commands, revision, first_imported_write)?
            }
            kind::REDIS => {
                let ownership = KeyOwnership {
                    txn_locks: self.txn_locks,
                    term: self.term,
                    first_imported_write,
                };
                let redis = RedisExecutor::new(data, &self.ranges, ownership, command, revision);
                let scripts = ScriptStore {
                    rows: self.group_rows,
                    group_keyspace: self.group_keyspace,
                    discounted: self.scripts,
                };
                let imported_pages =
                    redis.execute(sub_commands, scripts, self.unix_time, changes, self.results)?;
                if let Some(pages) = imported_pages {
                    pages.commit(self.txn_locks, self.term);
                }
            }
            kind::DELETE_RANGE => {
                let outcome = self.ranges.delete_range(data, command, revision)?;
                self.results.push_outcome(outcome);
            }
            _ if command.flags & flag::PREVIOUS != 0 => {
                self.write_returning_previous(command, revision)?
            }
            _ => {
                let outcome = self.execute_operation(command, revision)?;
                self.results.push_outcome(outcome);
            }
        }
        Ok(())
    }

    /// Executes a put or delete that returns the key's previous value and revision. The key is read
    /// even if this replica needs no results, because every replica must charge the same cost to
    /// the budget.
    fn write_returning_previous(
        &mut self,
        command: &Command<'_>,
        revision: u64,
    ) -> Result<(), StoreError> {
        if let Some(rejection) = self.data.budget.rejection() {
            self.results.push_outcome(rejection);
            return Ok(());
        }
        let current = self.data.read_and_charge(command.key)?;
        self.results
            .push_previous(current.stored(self.data.overlay));
        self.results.set_last_number(self.data.ttl_ms(&current));
        self.execute_operation(command, revision)?;
        Ok(())
    }

    /// Executes a write to a single key, either standalone or inside a transaction.
    #[inline]
    fn execute_operation(
        &mut self,
        command: &Command<'_>,
        revision: u64,
    ) -> Result<Outcome, StoreError> {
        let (data, key) = (&mut self.data, command.key);
        match command.kind {
            kind::PUT if command.flags & flag::KEEP_TTL != 0 => {
                return put_keeping_ttl(data, command, revision);
            }
            kind::PUT => {
                data.overlay.put(key, revision, command.value);
                data.set_expiry_of_last_write(key, data.expiry_time(command.ttl_ms()));
            }
            // Changes only the key's TTL.
            kind::TOUCH => return touch(data, key, data.expiry_time(command.ttl_ms())),
            // Deletes the key if its TTL has run out.
            kind::EXPIRE => return expire(data, &mut self.changes, self.txn_locks, key, revision),
            kind::RECLAIM_PAGES => return reclaim_pages(data, self.txn_locks, command),
            kind::DELETE => data.overlay.delete(key, revision),
            kind::APPEND => return append(data, command, revision),
            kind::INCREMENT => return increment(data, command, revision),
            // Replaces the cluster's user accounts.
            kind::USERS => {
                return replace_users(
                    data,
                    self.group_rows,
                    self.group_keyspace,
                    command,
                    revision,
                );
            }
            kind::EVENTS => {
                return append_events(data, self.group_rows, self.group_keyspace, command);
            }
            // Stores the value under the next of a series of numbered keys.
            kind::JOURNAL => return journal(data, command, revision),
            kind => unreachable!("parse_batch rejects operations of kind {kind}"),
        }
        Ok(Outcome::DONE)
    }

    /// Executes a list of conditions followed by a list of operations, like an etcd `Txn` without
    /// an else branch. It takes effect only if all conditions hold and all operations succeed.
    ///
    /// The transaction consumes its conditions and operations from `sub_commands`. Its writes get
    /// `revision`. If an operation fails, the `number` of the result is that operation's index.
    fn transact(
        &mut self,
        command: &Command<'_>,
        sub_commands: &mut Commands<'_>,
        revision: u64,
        first_imported_write: Option<usize>,
    ) -> Result<(), StoreError> {
        // Reserve the transaction's result, which `finish_transaction` fills in.
        let result_offset = self.results.begin_transaction();
        // A failed transaction undoes its writes to keys and to their expiry timers. They are still
        // in memory.
        let savepoint = self.data.savepoint();
        let returned_value_bytes = self.results.data().len();
        let (mut condition_count, mut failed_condition_count, mut operation_count) = (0, 0, 0);
        let mut outcome = Outcome::DONE;
        let mut operation_results = Vec::new();
        for sub_command in sub_commands
            .by_ref()
            .take(command.sub_command_count as usize)
        {
            if sub_command.is_condition() {
                // Stop checking conditions once the cost budget, the limit on a log entry's work,
                // is used up.
                if let Some(rejection) = self.data.budget.rejection() {
                    outcome = rejection;
                }
                if outcome.status == OK {
                    match self.condition_holds(&sub_command, condition_count)? {
                        Ok(holds) => failed_condition_count += u16::from(!holds),
                        Err(rejection) => outcome = rejection,
                    }
                    condition_count += 1;
                }
            } else if failed_condition_count == 0 && outcome.status == OK {
                let returns_result = sub_command.flags & flag::RETURN_RESULT != 0;
                outcome = match sub_command.kind {
                    kind::DELETE if returns_result => {
                        self.delete_and_report(sub_command.key, revision, first_imported_write)?
                    }
                    _ => self.execute_operation(&sub_command, revision)?,
                };
                if returns_result {
                    operation_results.extend_from_slice(&outcome.number.to_le_bytes());
                }
                // The operation's index, in case it failed.
                outcome.number = operation_count;
                operation_count += 1;
            }
        }
        if failed_condition_count > 0 && outcome.status == OK {
            outcome = Outcome::rejected(CONDITION_FAILED);
        } else if failed_condition_count > 0 {
            // The cost budget ran out before all conditions were checked, so the list of failed
            // ones is incomplete. Report only the budget's rejection.
            self.results
                .discard_conditions(result_offset, returned_value_bytes);
            failed_condition_count = 0;
        }
        if outcome.status == OK {
            self.results
                .commit_transaction(result_offset, &operation_results);
        } else {
            self.data.undo(savepoint);
            self.results
                .finish_transaction(result_offset, failed_condition_count, outcome);
        }
        Ok(())
    }

    /// Deletes a key. The result is 1 if it existed, 0 if not, and -1 if that was not checked.
    fn delete_and_report(
        &mut self,
        key: &[u8],
        revision: u64,
        first_imported_write: Option<usize>,
    ) -> Result<Outcome, StoreError> {
        if let Some(rejection) = self.data.budget.rejection() {
            return Ok(rejection);
        }
        let ownership = KeyOwnership {
            txn_locks: self.txn_locks,
            term: self.term,
            first_imported_write,
        };
        let existed = ownership.exists(&mut self.data, key)?;
        self.data.overlay.delete(key, revision);
        Ok(Outcome::number(existed.map_or(-1, i64::from)))
    }

    /// Checks one condition. If it fails, adds a result with the key's current revision and value.
    /// Returns a rejection if a range is too large to count, or a collection is compared to a value.
    fn condition_holds(
        &mut self,
        condition: &Command<'_>,
        condition_index: u16,
    ) -> Result<Result<bool, Outcome>, StoreError> {
        if condition.kind == kind::COUNT_IS {
            let (data, term) = (&mut self.data, self.term);
            let holds = count_holds(data, &self.ranges, self.txn_locks, term, condition)?;
            if matches!(holds, Ok(false)) {
                self.results.push_failed_condition(condition_index, None);
            }
            return Ok(holds);
        }
        // Reads the key, and charges the size of its value to the cost budget.
        let current = self.data.read_and_charge(condition.key)?;
        // `current` locates the value, in RocksDB or in the overlay of unwritten changes. `entry`
        // is its revision and bytes, or `None` if the key is absent.
        let entry = current.entry(self.data.overlay);
        let condition_holds = match condition.kind {
            // As in etcd, an absent key has revision 0.
            kind::REVISION_IS => {
                entry.map_or(0, |(revision, _)| revision) == condition.number as u64
            }
            kind::VALUE_IS if current.is_collection(self.data.overlay) => {
                return Ok(Err(Outcome {
                    status: WRONG_TYPE,
                    number: -1,
                }));
            }
            kind::VALUE_IS => entry.is_some_and(|(_, value)| value == condition.value),
            kind::EXISTS => entry.is_some(),
            kind::ABSENT => entry.is_none(),
            kind => unreachable!("parse_batch rejects conditions of kind {kind}"),
        };
        if !condition_holds {
            self.results
                .push_failed_condition(condition_index, current.stored(self.data.overlay));
            self.results.set_last_number(self.data.ttl_ms(&current));
        }
        Ok(Ok(condition_holds))
    }

    /// Executes one cross-shard command, and consumes its sub-commands from `sub_commands`. These
    /// are the parts of a compound command, such as a transaction's conditions and writes.
    fn execute_cross_shard(
        &mut self,
        command: &Command<'_>,
        sub_commands: &mut Commands<'_>,
        revision: u64,
    ) -> Result<(), StoreError> {
        let savepoint = self.data.savepoint();
        let first_imported_write = Some(self.data.overlay.writes().len());
        let ownership = KeyOwnership {
            txn_locks: self.txn_locks,
            term: self.term,
            first_imported_write,
        };
        let rejection = ownership.stage_read_set(&mut self.data, command, sub_commands);
        let first_write = self.data.overlay.writes().len();
        match rejection {
            None => self.execute_command(command, sub_commands, revision, first_imported_write)?,
            Some(rejected) => {
                // Skip the sub-commands.
                sub_commands
                    .take(command.sub_command_count.into())
                    .for_each(drop);
                self.results.push_outcome(rejected);
            }
        }
        let (data, term) = (&mut self.data, self.term);
        route_writes(data, self.txn_locks, term, savepoint, first_write);
        self.data.budget.check_call_limit()
    }

    /// Executes a prepare, import, decide, resolve or forget command. `revision` is this command's
    /// revision, a number that grows with each command of the group.
    fn execute_txn_step(&mut self, command: &Command<'_>, revision: u64) -> Result<(), StoreError> {
        self.data.budget.check_call_limit()?;
        let is_budget_used_up = self.data.budget.rejection().is_some();
        let (data, locks) = (&mut self.data, &mut *self.txn_locks);
        let result = match command.kind {
            // Take no new locks once the log entry has used up its budget. The other steps still
            // run, because they lead to the release of existing locks.
            kind::PREPARE if is_budget_used_up => None,
            kind::PREPARE => {
                participant::prepare(data, &self.ranges, locks, self.group, command, revision)?
            }
            kind::IMPORT => coordinator::import(locks, self.group, self.term, command, revision),
            kind::DECIDE => coordinator::decide(locks, data.budget, command),
            kind::RESOLVE => participant::resolve(data, locks, command, revision),
            // `kind::FORGET` is the only remaining step.
            _ => coordinator::forget(locks, command),
        };
        match result {
            // A success is reported in the format of a key-value entry: a revision and a value.
            Some((result_revision, bytes)) => {
                self.results.push_entry(Some((result_revision, &bytes)))
            }
            None => self.results.push_outcome(Outcome::rejected(RETRY_LATER)),
        }
        Ok(())
    }
}

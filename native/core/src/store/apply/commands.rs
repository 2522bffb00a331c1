//! Dispatches each command of a client batch, and implements the basic operations: put, delete,
//! append and increment. Each command has its own *revision*, a number that counts the shard's
//! commands.
//!
//! `self.apply_batch` collects the changes for the next write to RocksDB. Commands write to its
//! *overlay*, an in-memory layer over RocksDB. Commands that read are charged to the *cost budget*,
//! a deterministic limit on the work of one record (Raft log entry; see `cost.rs`), and are
//! rejected once it is used up.

use super::executor::Executor;
use super::lookup::CurrentValue;
use super::results::{NOT_A_NUMBER, OVER_LIMIT, Outcome};
use crate::command::limits::VALUE_BYTES_MAX;
use crate::command::{BatchView, Command, Commands, NUMBER_MAX, flag, kind, parse_number};
use crate::store::StoreError;
use crate::store::db::keys::{NEVER, StoredValue};

impl Executor<'_> {
    /// Executes the commands of a client batch. If `wants_results` is set, their results are
    /// collected in `self.result_builder`.
    pub(in crate::store) fn execute_commands(
        &mut self,
        batch: &BatchView<'_>,
        first_revision: u64,
        wants_results: bool,
    ) -> Result<(), StoreError> {
        // The result of a plain put or delete is just its revision, which the client can compute.
        // A batch of only such commands has *implied* results, and none are collected.
        let results_max = batch.header_count(); // one header per command and sub-command
        self.result_builder.begin_batch(
            wants_results && !batch.has_implied_results,
            // A session stores the results, to answer a retry of the batch.
            /* has_session */
            batch.session != 0,
            results_max,
        );
        let mut commands = batch.commands();
        let mut revision = first_revision;
        while let Some(command) = commands.next() {
            self.budget.begin_command();
            let first_write_index = self.apply_batch.overlay.writes().len();
            // In a cross-shard batch, the keys may belong to other shards.
            match batch.cross_shard {
                true => self.execute_cross_shard(&command, &mut commands, revision)?,
                false => self.execute_command(&command, &mut commands, revision)?,
            }
            // Copy the command's writes to the change log, from which watches are served.
            self.capture_writes(first_write_index)?;
            revision += 1;
        }
        Ok(())
    }

    /// Executes one command. A transaction or Redis command consumes its sub-commands from
    /// `sub_commands`.
    #[inline]
    pub(in crate::store) fn execute_command(
        &mut self,
        command: &Command<'_>,
        sub_commands: &mut Commands<'_>,
        revision: u64,
    ) -> Result<(), StoreError> {
        match command.kind {
            // Starts a watch. The shard retains its changes in the change log for the next few
            // minutes, and the result is the position from which to watch.
            kind::RETAIN_CHANGES => self.push_watch_start_result(),
            // A client's distributed lock: lock, renew and unlock.
            kind::LOCK..=kind::UNLOCK => self.execute_lock(command, revision)?,
            // The steps of a cross-shard transaction: prepare, import, decide, resolve and forget.
            kind::PREPARE..=kind::FORGET => self.execute_txn_step(command, revision)?,
            // Conditions and operations that take effect atomically, as in an etcd transaction.
            kind::TRANSACT => self.transact(command, sub_commands, revision)?,
            kind::REDIS => self.execute_redis(command, sub_commands, revision)?,
            kind::DELETE_RANGE => self.delete_range(command, revision)?,
            _ if command.flags & flag::PREVIOUS != 0 => {
                self.write_returning_previous(command, revision)?
            }
            _ => {
                let outcome = self.execute_operation(command, revision)?;
                self.result_builder.push_outcome(outcome);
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
        if let Some(rejection) = self.budget.rejection() {
            self.result_builder.push_outcome(rejection);
            return Ok(());
        }
        let current = self.read_and_charge(command.key)?;
        self.result_builder
            .push_entry(current.entry(&self.apply_batch.overlay));
        self.execute_operation(command, revision)?;
        Ok(())
    }

    /// Executes a write to a single key, either standalone or inside a transaction.
    #[inline]
    pub(in crate::store) fn execute_operation(
        &mut self,
        command: &Command<'_>,
        revision: u64,
    ) -> Result<Outcome, StoreError> {
        let overlay = &mut self.apply_batch.overlay;
        match command.kind {
            kind::PUT => {
                overlay.put(command.key, revision, command.value);
                self.set_expiry_of_last_write(command.key, self.expiry_time(command.ttl_ms()));
            }
            // Changes only the key's TTL.
            kind::TOUCH => return self.touch(command.key, self.expiry_time(command.ttl_ms())),
            // Deletes the key if its TTL has run out.
            kind::EXPIRE => return self.expire(command.key, revision),
            kind::DELETE => overlay.delete(command.key, revision),
            kind::APPEND => return self.append(command, revision),
            kind::INCREMENT => return self.increment(command, revision),
            // Replaces the cluster's user accounts.
            kind::USERS => return self.replace_users(command, revision),
            // Stores the value under the next of a series of numbered keys (see `journal.rs`).
            kind::JOURNAL => return self.journal(command, revision),
            kind => unreachable!("parse_batch rejects operations of kind {kind}"),
        }
        Ok(Outcome::DONE)
    }

    /// Appends to a value. An absent key counts as an empty value.
    fn append(&mut self, command: &Command<'_>, revision: u64) -> Result<Outcome, StoreError> {
        if let Some(rejection) = self.budget.rejection() {
            return Ok(rejection);
        }
        // `current` only locates the value, which may be in the overlay or in RocksDB.
        let current = self.current(command.key)?;
        // `entry` returns the key's revision and value, or `None` if it is absent.
        let length = current
            .entry(&self.apply_batch.overlay)
            .map_or(0, |(_, value)| value.len())
            + command.value.len();
        // The first append in a record copies the whole value. Later ones extend that copy in
        // place.
        let copied_bytes = if self.is_appended_by_this_record(&current) {
            command.value.len()
        } else {
            length
        };
        self.budget.charge(copied_bytes);
        if length > VALUE_BYTES_MAX {
            return Ok(Outcome::rejected(OVER_LIMIT));
        }
        let overlay = &mut self.apply_batch.overlay;
        let expires_at = current.expires_at(overlay);
        let (key, suffix) = (command.key, command.value);
        match &current {
            CurrentValue::Absent => overlay.put(key, revision, suffix),
            CurrentValue::InOverlay(position) => {
                overlay.append_to_write(key, revision, *position, suffix)
            }
            CurrentValue::InDatabase(stored) => {
                overlay.append_to_stored(key, revision, StoredValue::parse(stored)?.bytes, suffix)
            }
        }
        // The key keeps its TTL.
        overlay.last_write().expires_at = expires_at;
        Ok(Outcome::number(length as i64))
    }

    /// Adds to an integer that is stored as decimal ASCII, as in Redis. An absent key counts as 0.
    /// The command's TTL applies only if the key has none yet.
    fn increment(&mut self, command: &Command<'_>, revision: u64) -> Result<Outcome, StoreError> {
        if let Some(rejection) = self.budget.rejection() {
            return Ok(rejection);
        }
        let current = self.read_and_charge(command.key)?;
        let Some(old) = current
            .entry(&self.apply_batch.overlay)
            .map_or(Some(0), |(_, value)| parse_number(value))
        else {
            return Ok(Outcome::rejected(NOT_A_NUMBER));
        };
        match old.checked_add(command.number) {
            Some(sum) if (-NUMBER_MAX..=NUMBER_MAX).contains(&sum) => {
                let text = sum.to_string();
                let overlay = &mut self.apply_batch.overlay;
                let expires_at = current.expires_at(overlay);
                overlay.put(command.key, revision, text.as_bytes());
                // A new TTL must also schedule the key's expiry. An existing one is just copied.
                match expires_at {
                    NEVER => self
                        .set_expiry_of_last_write(command.key, self.expiry_time(command.ttl_ms())),
                    _ => overlay.last_write().expires_at = expires_at,
                }
                Ok(Outcome::number(sum))
            }
            _ => Ok(Outcome::rejected(OVER_LIMIT)),
        }
    }
}

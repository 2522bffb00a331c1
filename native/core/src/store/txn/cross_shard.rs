//! Executes cross-shard batches of client commands on the coordinator, the shard that runs a
//! transaction in its own log. Also decides which batches are blocked by transaction locks.
//!
//! A key is *imported* if another shard, a *participant*, has locked it for this coordinator and
//! sent its value (see `mod.rs`). The imported values are the *read set*, and the writes to them
//! are the *write set*. An *item* is one key of either set, with its value.
//!
//! A cross-shard command runs through the same code as any other command. First its imported values
//! are *staged*: put into the overlay, the in-memory layer of writes over RocksDB. After the
//! command has run, the overlay is rolled back, and each of the command's writes is routed. A write
//! to a local key goes into the overlay again, and a write to an imported key goes into the write
//! set of that key's lock.

use std::sync::Arc;

use super::TxnLocks;
use super::payload::{ItemState, TxnItem, decode_items};
use crate::command::{BatchView, Command, Commands, flag, kind};
use crate::store::apply::executor::Executor;
use crate::store::apply::results::{OVER_LIMIT, Outcome, RETRY_LATER, ResultBuilder};
use crate::store::{KeyRange, StoreError};

/// If a command's writes together exceed this size, only the last write of each key is kept. A
/// small command can reach it, because each Redis APPEND in it counts as a write of the whole
/// value.
const WRITE_SET_COMPACT_BYTES: usize = 8 * 1024 * 1024;

/// The most bytes that a coordinator imports for one attempt at a transaction
/// (ts/kv/txn/lock-attempt.ts). A command that needs more fails with `OVER_LIMIT`, because a retry
/// could not succeed.
const READ_SET_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A revision after every lock. `blocks_range` considers the locks taken before a given revision.
const AFTER_ALL_LOCKS: u64 = u64::MAX;

/// The value of `first_imported_write` while no imported value is in the overlay.
const NOTHING_STAGED: usize = usize::MAX;

impl TxnLocks {
    /// Returns true if the batch uses a locked key, or is cross-shard and uses a key outside this
    /// shard's `key_range` that is not imported. An import is valid only in one Raft `term`.
    pub(in crate::store) fn blocks_batch(
        &self,
        batch: &BatchView<'_>,
        key_range: &KeyRange,
        term: u64,
    ) -> bool {
        if !batch.cross_shard && !self.has_locked_keys() {
            return false;
        }
        let is_missing = |key: &[u8]| {
            batch.cross_shard
                && !key.is_empty()
                && !key_range.contains_client_key(key)
                && self.find_imported(key, term).is_none()
        };
        batch
            .commands()
            .any(|command| is_missing(command.key) || self.blocks_command(&command))
    }

    fn blocks_command(
        &self,
        &Command {
            kind, key, value, ..
        }: &Command<'_>,
    ) -> bool {
        match kind {
            // This command's key and value are the bounds of the range.
            kind::DELETE_RANGE => self.blocks_range(key, value, AFTER_ALL_LOCKS),
            // This command appends to a list: it writes a counter at `key`, and the new element at
            // `key` followed by the count. The range up to `key` + 0xFF covers both.
            kind::JOURNAL => self.blocks_range(key, &[key, &[u8::MAX]].concat(), AFTER_ALL_LOCKS),
            // Deletes an expired key, but leaves a locked one for later.
            kind::EXPIRE => false,
            // Starts a watch, and accesses no key.
            kind::RETAIN_CHANGES => false,
            // The steps of two-phase commit, which manage the locks.
            kind::PREPARE..=kind::FORGET => false,
            _ => self.is_locked(key),
        }
    }

    /// Builds the results for a blocked batch. None of its commands is executed, so the client must
    /// resend them all. The results only tell the client which commands must wait for a lock of
    /// this shard: those get `RETRY_LATER`. For all others, `DONE` means just that no lock is in
    /// their way.
    pub(in crate::store) fn blocked_command_results(&self, batch: &BatchView<'_>) -> ResultBuilder {
        let (mut results, mut commands) = (ResultBuilder::default(), batch.commands());
        // Build the results for the caller, but do not store them in a client session.
        let (builds_results, has_session) = (true, false);
        let count_with_sub_commands = batch.header_count();
        results.begin_batch(builds_results, has_session, count_with_sub_commands);
        while let Some(command) = commands.next() {
            let with_sub_commands = std::iter::once(command)
                .chain(commands.by_ref().take(command.sub_command_count.into()));
            results.push_outcome(
                match with_sub_commands
                    .filter(|sub_command| self.blocks_command(sub_command))
                    .count()
                {
                    0 => Outcome::DONE,
                    _ => Outcome::rejected(RETRY_LATER),
                },
            );
        }
        results
    }
}

impl Executor<'_> {
    /// Executes one cross-shard command, and consumes its sub-commands from `sub_commands`. These
    /// are the parts of a compound command, such as a transaction's conditions and writes.
    pub(in crate::store) fn execute_cross_shard(
        &mut self,
        command: &Command<'_>,
        sub_commands: &mut Commands<'_>,
        revision: u64,
    ) -> Result<(), StoreError> {
        let savepoint = self.apply_batch.data_and_timers_savepoint();
        // Staging adds the imported read values to the overlay as if they were writes.
        // `first_imported_write` is the position of the first one (see `can_access`).
        self.first_imported_write = self.apply_batch.overlay.writes().len();
        let with_sub_commands = std::iter::once(*command)
            .chain(sub_commands.clone().take(command.sub_command_count.into()));
        let bytes_before = self.apply_batch.overlay.memory_bytes();
        let rejection = with_sub_commands
            .filter_map(|sub_command| self.stage_imported_value(&sub_command))
            .last();
        let is_read_set_full =
            self.apply_batch.overlay.memory_bytes() - bytes_before >= READ_SET_BYTES_MAX;
        // If this command fills the read set by itself, a retry cannot help.
        let rejection = rejection.map(|rejected| {
            if is_read_set_full {
                Outcome::rejected(OVER_LIMIT)
            } else {
                rejected
            }
        });
        let command_first_write = self.apply_batch.overlay.writes().len();
        match rejection {
            None => self.execute_command(command, sub_commands, revision)?,
            Some(rejected) => {
                // Skip the sub-commands.
                sub_commands
                    .take(command.sub_command_count.into())
                    .for_each(drop);
                self.result_builder.push_outcome(rejected);
            }
        }
        let writes = self.encode_writes_since(command_first_write);
        self.apply_batch.undo_data_and_timers(savepoint);
        self.first_imported_write = NOTHING_STAGED;
        // `budget` limits the work that one log entry may cause.
        self.budget.charge(writes.len());
        decode_items(&writes).for_each(|item| self.route_write(item));
        self.budget.check_call_limit()
    }

    /// Returns true if the current command may use `key`: it is either local and unlocked, or
    /// imported and staged.
    pub(in crate::store) fn can_access(&mut self, key: &[u8]) -> bool {
        match self.context.descriptor.key_range.contains_client_key(key) {
            true => !self.apply_batch.txn_locks.is_locked(key),
            false => self
                .apply_batch
                .overlay
                .find(key)
                .is_some_and(|position| position >= self.first_imported_write),
        }
    }

    /// Converts `time` from this group's TTL time (the replicated clock for expiry) to the TTL
    /// time of the participant that owns `key`. Returns it unchanged for a local key.
    pub(in crate::store) fn to_participant_time(&self, key: &[u8], time: u64) -> u64 {
        let imported = self.apply_batch.txn_locks.find_imported(key, self.term);
        imported.map_or(time, |(_, lock, _)| {
            time.saturating_sub(self.clock.ttl_time())
                .saturating_add(lock.participant_time)
        })
    }

    /// Stages the key's imported value in the overlay, if the command needs to read it. Returns a
    /// rejection if the value is missing, or if the log entry has used up its limit on work
    /// (`budget`).
    fn stage_imported_value(&mut self, command: &Command<'_>) -> Option<Outcome> {
        // A put or delete does not read the key, unless it must return the previous value.
        let is_blind_write =
            matches!(command.kind, kind::PUT | kind::DELETE) && command.flags & flag::PREVIOUS == 0;
        if is_blind_write || command.key.is_empty() || self.can_access(command.key) {
            return None;
        }
        let txn_locks = self.apply_batch.txn_locks.clone();
        let imported = txn_locks.find_imported(command.key, self.term);
        let Some((_, lock, item)) = imported.filter(|(.., item)| item.state != ItemState::Unread)
        else {
            // The value is missing. `Unread` means that the participant locked the key but did not
            // send its value, because the read set had reached its size limit.
            return Some(Outcome::rejected(RETRY_LATER));
        };
        if let Some(rejected) = self.budget.rejection() {
            return Some(rejected);
        }
        self.budget.charge(item.stored.bytes.len());
        // Convert the expiry time from the participant's clock to this group's.
        self.write_item(item.rebase_expiry(lock.participant_time, self.clock.ttl_time()));
        None
    }

    /// Encodes the overlay's writes from `first_write` on as items.
    fn encode_writes_since(&mut self, first_write: usize) -> Vec<u8> {
        let overlay = &self.apply_batch.overlay;
        let mut writes: Vec<_> = overlay.writes()[first_write..]
            .iter()
            .map(|write| {
                let mut item =
                    TxnItem::from_stored(overlay.key(write), overlay.stored_value(write));
                (item.cause, item.stored.revision) = (write.cause, write.revision);
                if write.is_ttl_only {
                    item.state = ItemState::Touched;
                }
                item
            })
            .collect();
        if writes.iter().map(TxnItem::encoded_len).sum::<usize>() > WRITE_SET_COMPACT_BYTES {
            writes.sort_by_key(|item| item.key);
            // Keep the last write of each key. If that write changed only the TTL (`Touched`), keep
            // the earlier write's `state`, so that a put is still reported as a put.
            writes.dedup_by(|later, kept| {
                let is_same = later.key == kept.key;
                match later.state {
                    ItemState::Touched if is_same => kept.stored = later.stored,
                    _ if is_same => *kept = *later,
                    _ => {}
                }
                is_same
            });
        }
        let mut bytes = Vec::with_capacity(writes.iter().map(TxnItem::encoded_len).sum());
        writes.iter().for_each(|item| item.encode_into(&mut bytes));
        bytes
    }

    /// Writes `item` to the overlay if its key is local, and otherwise to its lock's write set.
    fn route_write(&mut self, item: TxnItem<'_>) {
        if self
            .context
            .descriptor
            .key_range
            .contains_client_key(item.key)
        {
            return self.write_item(item);
        }
        let (lock_id, ..) = self
            .apply_batch
            .txn_locks
            .find_imported(item.key, self.term)
            .expect("blocks_batch checked that the key is imported");
        let lock = Arc::make_mut(&mut self.apply_batch.txn_locks)
            .imported
            .get_mut(&lock_id);
        let lock = Arc::make_mut(lock.expect("just found"));
        lock.push_write(item.rebase_expiry(self.clock.ttl_time(), lock.participant_time));
    }
}

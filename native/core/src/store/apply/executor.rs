//! Executes consecutive records (Raft log entries) of one group, in log order. A record of kind
//! `KIND_COMMANDS` holds several *client batches*, each with one client's commands. A client
//! *session* numbers its batches, so that a retried batch is executed only once.
//!
//! Execution changes nothing in RocksDB: its effects are collected in memory, in the group's *open
//! apply batch*, which is later *closed* and written (see `store.rs`). The commands themselves are
//! dispatched by `commands.rs`.

use std::ops::Range;

use super::apply_state::ApplyState;
use super::commands::CommandDispatcher;
use super::cost::{CallLimits, CostBudget};
use super::delete_range::RangeScanner;
use super::halted_runs::remove_halted_runs;
use super::idempotency::Lookup;
use super::redis::estimate_redis_cost;
use super::results::{Outcome, RETRY_LATER, ResultBuilder};
use super::scripts::DiscountedScripts;
use super::sessions::{
    Admission, AppliedBatch, ResultLocation, decode_stored_results, encode_stored_results,
};
use super::staged_data::StagedData;
use super::stored_rows::StoredRows;
use crate::command::{BatchView, Idempotency, batches, parse_batch};
use crate::panics::catch_panic;
use crate::record::{Header, KIND_COMMANDS, KIND_CONF, KIND_NOOP, KIND_SPLIT, RecordView};
use crate::store::db::keys::{group_prefix, session_result_key};
use crate::store::encode::{ResultBatchHeader, write_result_batch};
use crate::store::expiry::clock::{ExpiryClock, time_at};
use crate::store::shard::split::execute_split;
use crate::store::watch::change_log::ChangeCapture;
use crate::store::{AppliedPosition, RealTime, StoreError, StoreLimits};

/// The sizes of the headers that precede the results of a record and of a client batch. See
/// `execute_record` for their layout.
const RECORD_HEADER_BYTES: usize = 24;
const BATCH_HEADER_BYTES: usize = 8;

/// An apply batch that reaches this size ends after the current record.
const APPLY_BATCH_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Commands are numbered consecutively by *revision*, and each record states its first revision.
/// This is the largest accepted gap between records. A cluster that is restored from a backup skips
/// 2^32 revisions, so that it does not reuse any. ts/multiraft/log/log-tail.ts has the same limit.
const REVISIONS_SKIPPED_MAX: u64 = 1 << 33;

/// A response reports the sequence number of the session's last applied batch. This value stands in
/// for it if there is no valid session.
const NO_SEQUENCE: u64 = 0;

// The statuses of a client batch. `proto/command.fbs` describes them.
const STATUS_APPLIED: u8 = 0;
const STATUS_UNKNOWN_SESSION: u8 = 1;
/// An earlier batch of the session has not been applied.
const STATUS_SEQUENCE_GAP: u8 = 2;
/// The batch was applied earlier, but its results are no longer stored.
const STATUS_RESULTS_DISCARDED: u8 = 3;
/// The batch lacks the secret with which its session was registered.
const STATUS_WRONG_SECRET: u8 = 4;
/// Another Raft group serves some of the keys. Also used if a batch for cluster metadata reaches a
/// group that holds client keys, or the other way round.
const STATUS_WRONG_SHARD: u8 = 5;
/// The batch must wait for a cross-shard transaction. Either that transaction has locked some of
/// the keys, or the batch is part of it and still lacks the values from the other shards.
const STATUS_BLOCKED: u8 = 6;
/// The batch's idempotency key belongs to a different request.
const STATUS_IDEMPOTENCY_KEY_REUSED: u8 = 7;
const STATUS_IDEMPOTENCY_TABLE_FULL: u8 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplyMode {
    /// If true, the results of all commands are encoded. If false, only those are encoded that a
    /// client session must keep in order to answer a retry.
    pub wants_results: bool,
    /// If true, an operation fails with `Busy` instead of waiting for a RocksDB stall or a disk
    /// read. Set it on a latency-sensitive thread, such as the JavaScript thread.
    pub no_slowdown: bool,
}

/// What all commands of one record share.
#[derive(Default)]
struct CurrentRecord {
    term: u64,
    clock: ExpiryClock,
    unix_time: u64,
    /// The position of the record's first write in `ApplyState::overlay`.
    first_write: usize,
    change_log_bytes: usize,
    scripts: DiscountedScripts,
}

/// The state of one call of `Store::execute`.
pub(in crate::store) struct Executor<'a> {
    group: u32,
    state: &'a mut ApplyState,
    stored: StoredRows<'a>,
    mode: ApplyMode,
    limits: &'a StoreLimits,
    /// The deterministic limit on the work that a record, and the whole call, may cause.
    budget: CostBudget,
    record: CurrentRecord,
    result_builder: ResultBuilder,
    key_buffer: Vec<u8>,
}

impl<'a> Executor<'a> {
    pub fn new(
        group: u32,
        state: &'a mut ApplyState,
        stored: StoredRows<'a>,
        mode: ApplyMode,
        limits: &'a StoreLimits,
        call_limits: CallLimits,
    ) -> Executor<'a> {
        Executor {
            group,
            state,
            stored,
            mode,
            limits,
            budget: CostBudget::new(call_limits),
            record: CurrentRecord::default(),
            result_builder: ResultBuilder::default(),
            key_buffer: Vec::new(),
        }
    }

    /// Executes records until the apply batch is full, and returns their cost. On an error, undoes
    /// all changes to the apply batch and to `out`.
    pub fn execute(
        mut self,
        records: &mut dyn Iterator<Item = RecordView<'_>>,
        out: &mut Vec<u8>,
    ) -> Result<usize, StoreError> {
        let start = out.len();
        let start_index = self.state.applied.index;
        let savepoint = self.state.begin();
        let result = catch_panic(|| {
            while !self.is_full(out.len() - start) {
                let Some(record) = records.next() else { break };
                match self.is_likely_to_fit(&record) {
                    true => self.execute_record(record, out)?,
                    false if self.state.applied.index == start_index => {
                        return Err(StoreError::Busy);
                    }
                    false => break,
                }
            }
            Ok(self.budget.call_cost())
        });
        let index = self.state.applied.index + 1;
        let result = result.unwrap_or_else(|panic| {
            let reason = format!("internal error (a bug in eraft): {panic}");
            Err(StoreError::invalid_entry(index, reason))
        });
        if result.is_err() {
            self.state.undo(savepoint);
            out.truncate(start);
        }
        result
    }

    /// Returns true if the apply batch should be written before another record is executed: because
    /// it is large, because this call has done too much work, or because it contains a shard split.
    /// `result_bytes` is the size of the results that this call has encoded so far.
    fn is_full(&self, result_bytes: usize) -> bool {
        // The pages of an undone call count until the batch is closed, which needs a record.
        let has_records = self.state.applied.index > self.state.closed_index;
        (has_records && self.state.memory_bytes() + result_bytes >= APPLY_BATCH_BYTES_MAX)
            || self.budget.is_call_exhausted()
            || self.state.split.is_some()
    }

    /// Returns false if the record's Redis requests would probably exceed the call's limits, after
    /// which all work of the call would be repeated. Other workloads do not pay for the estimate.
    fn is_likely_to_fit(&mut self, record: &RecordView<'_>) -> bool {
        if !self.state.has_redis_traffic || record.header().kind != KIND_COMMANDS {
            return true;
        }
        let cost: usize = batches(record.payload())
            .map_while(|bytes| parse_batch(bytes.ok()?).ok())
            .map(|batch| {
                batch
                    .commands()
                    .map(|command| estimate_redis_cost(&command))
                    .sum::<usize>()
            })
            .sum();
        self.state.has_redis_traffic = cost > 0;
        cost == 0 || self.budget.is_likely_to_fit(cost)
    }

    /// Executes one record. If `mode.wants_results` is set, appends the results to `out`, starting
    /// with a 24-byte header:
    ///
    /// ```text
    /// | index u64 | term u64 | batches u32 | remaining bytes u32 |
    /// then for each batch: | length u32 | zero u32 | ResultBatch … | zero padding to 8 |
    /// ```
    fn execute_record(
        &mut self,
        record: RecordView<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let header = record.header();
        self.check_log_position(&header)?;
        let (time, real_time) = self.begin_record(&record);
        let start = out.len();
        if self.mode.wants_results {
            // The last 8 bytes of the header, `batches` and `remaining bytes`, are filled in below.
            out.extend_from_slice(&header.index.to_le_bytes());
            out.extend_from_slice(&header.term.to_le_bytes());
            out.extend_from_slice(&[0; 8]);
        }
        let mut cluster_id = self.state.applied.cluster_id;
        let next_revision = self.state.applied.revision + 1;
        // Only a malformed record has a `first_revision` that goes backwards or jumps too far.
        // Every replica corrects it in the same way, rather than failing.
        let first_revision = match header.first_revision.checked_sub(next_revision) {
            Some(0..=REVISIONS_SKIPPED_MAX) => header.first_revision,
            _ => next_revision,
        };
        let batch_count = match header.kind {
            // The first no-op entry of a log carries the cluster id. The ids in later ones are
            // ignored.
            KIND_NOOP if cluster_id == [0; 16] => {
                cluster_id = record.payload().first_chunk().copied().unwrap_or_default();
                0
            }
            KIND_NOOP | KIND_CONF => 0,
            KIND_SPLIT => {
                let (log, range) = (&mut self.state.change_log, &self.state.descriptor.key_range);
                self.state.split = execute_split(log, time, self.group, range, record.payload());
                0
            }
            KIND_COMMANDS => {
                let revisions = first_revision..first_revision + u64::from(header.count);
                self.execute_payload(record.payload(), revisions, out)?
            }
            kind => {
                return Err(StoreError::invalid_entry(
                    header.index,
                    format!("entry kind {kind} is unknown to this version of eraft"),
                ));
            }
        };
        if self.mode.wants_results {
            let remaining_bytes = (out.len() - start - RECORD_HEADER_BYTES) as u32;
            out[start + 16..start + 20].copy_from_slice(&batch_count.to_le_bytes());
            out[start + 20..start + 24].copy_from_slice(&remaining_bytes.to_le_bytes());
        }
        self.state.applied = AppliedPosition {
            index: header.index,
            term: header.term,
            time,
            real_time,
            revision: first_revision + u64::from(header.count) - 1,
            cluster_id,
        };
        Ok(())
    }

    /// Advances the clocks to `record`, and resets the limits that apply per record.
    fn begin_record(&mut self, record: &RecordView<'_>) -> (u64, RealTime) {
        let previous = &self.state.applied;
        let (time, real_time) = time_at(previous.time, previous.real_time, record);
        self.record = CurrentRecord {
            term: record.header().term,
            clock: ExpiryClock {
                log_time: time,
                downtime: real_time.downtime,
            },
            unix_time: real_time.unix_time,
            first_write: self.state.overlay.writes().len(),
            change_log_bytes: 0,
            scripts: DiscountedScripts::default(),
        };
        self.state.change_log.discard_old(time);
        self.budget.begin_record();
        self.result_builder.begin_record();
        (time, real_time)
    }

    /// Checks that the record belongs to this group and directly follows the last executed one.
    fn check_log_position(&self, header: &Header) -> Result<(), StoreError> {
        let previous = &self.state.applied;
        if header.group != self.group
            || header.index != previous.index + 1
            || header.term < previous.term
        {
            let found = format!(
                "group {}, index {}, term {}",
                header.group, header.index, header.term
            );
            return Err(StoreError::invalid_entry(
                previous.index + 1,
                format!("the record is out of sequence: it has {found}"),
            ));
        }
        Ok(())
    }

    /// Executes the client batches of a `KIND_COMMANDS` record, and assigns `revisions` to their
    /// commands. Returns the number of batches processed.
    ///
    /// SAFETY: a committed record may be malformed, although a correct leader never creates one.
    /// Claim:   all replicas handle such a record identically, and none of them fails.
    /// Why:     execution of the record stops at the first batch that is malformed or exceeds the
    ///          record's command count. `execute_record` corrects a `first_revision` that goes
    ///          backwards or jumps too far. Both rules depend only on the log.
    /// Assumes: all replicas agree on which batches are malformed. A version that adds commands
    ///          must use a new record kind, because an unknown kind stops apply on older versions
    ///          (safety rule 7 in docs/internals/safety-rules.md).
    /// Tested:  tests/store/apply_batch.rs,
    ///          a_malformed_committed_record_is_handled_identically_on_all_replicas.
    fn execute_payload(
        &mut self,
        payload: &[u8],
        revisions: Range<u64>,
        out: &mut Vec<u8>,
    ) -> Result<u32, StoreError> {
        let mut revision = revisions.start;
        let mut batch_count = 0;
        for bytes in batches(payload) {
            let batch = bytes.ok().and_then(|bytes| parse_batch(bytes).ok());
            let fits_revisions =
                |batch: &BatchView<'_>| revision + u64::from(batch.count) <= revisions.end;
            let Some(batch) = batch.filter(fits_revisions) else {
                break;
            };
            let start = out.len();
            if self.mode.wants_results {
                out.extend_from_slice(&[0; BATCH_HEADER_BYTES]); // filled in below
            }
            self.execute_batch(&batch, revision, out)?;
            if self.mode.wants_results {
                let length = (out.len() - start - BATCH_HEADER_BYTES) as u32;
                out[start..start + 4].copy_from_slice(&length.to_le_bytes());
                let padded_length = (length as usize).next_multiple_of(8);
                out.resize(start + BATCH_HEADER_BYTES + padded_length, 0);
            }
            revision += u64::from(batch.count);
            batch_count += 1;
        }
        Ok(batch_count)
    }

    /// Executes or rejects one client batch, whose first command has `revision`. A batch with
    /// session 0 has no session, and is deduplicated only if it has an idempotency key.
    fn execute_batch(
        &mut self,
        batch: &BatchView<'_>,
        revision: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let descriptor = &self.state.descriptor;
        let txn_locks = &self.state.txn_locks;
        // `None` unless the batch has a key that is in another shard or is locked by a transaction.
        let rejection_status = || match descriptor.accepts_batch(batch) {
            true => txn_locks
                .blocks_batch(batch, &descriptor.key_range, self.record.term)
                .then_some(STATUS_BLOCKED),
            false => Some(STATUS_WRONG_SHARD),
        };
        if let Some(request) = batch.idempotency() {
            let rejection_status = rejection_status();
            return self.execute_idempotent(batch, &request, rejection_status, revision, out);
        }
        if batch.session == 0 {
            if let Some(status) = rejection_status() {
                self.reject(out, batch, status, NO_SEQUENCE);
                return Ok(());
            }
            // A `register` batch creates a session, whose id is `revision`. The session's batches
            // must present the same `secret`.
            if batch.register {
                let sessions_max = self.limits.sessions_max;
                let sessions = &mut self.state.sessions;
                for evicted in sessions.register(sessions_max, revision, batch.secret) {
                    remove_halted_runs(&mut self.state.group_rows, evicted);
                }
            } else {
                let wants_results = self.mode.wants_results;
                self.dispatcher().execute(batch, revision, wants_results)?;
            }
            self.reply(out, batch, revision, NO_SEQUENCE);
            return Ok(());
        }
        // Check the batch against its session: is it the next one, a retry, or out of order?
        let (admission, last_sequence) =
            self.state.sessions.admit(batch, revision, rejection_status);
        match admission {
            Admission::UnknownSession => {
                self.reject(out, batch, STATUS_UNKNOWN_SESSION, NO_SEQUENCE)
            }
            Admission::WrongSecret => self.reject(out, batch, STATUS_WRONG_SECRET, NO_SEQUENCE),
            Admission::Rejected(status) => self.reject(out, batch, status, last_sequence),
            Admission::SequenceGap => self.reject(out, batch, STATUS_SEQUENCE_GAP, last_sequence),
            // A duplicate of a batch whose response the client has confirmed. Its results are gone.
            Admission::Acknowledged => {
                self.reject(out, batch, STATUS_RESULTS_DISCARDED, last_sequence)
            }
            Admission::Apply => {
                // Every replica needs the results, because the session stores them for retries.
                self.dispatcher()
                    .execute(batch, revision, /* wants_results */ true)?;
                self.state
                    .record_session_results(batch, revision, &self.result_builder);
                self.reply(out, batch, revision, last_sequence);
            }
            // A retry of an applied batch. Repeat the stored results.
            Admission::Duplicate(original) if self.mode.wants_results => {
                self.reply_to_duplicate(batch, original, last_sequence, out)?;
            }
            Admission::Duplicate(_) => {}
        }
        Ok(())
    }

    /// Executes a transaction that has an idempotency key, or repeats its first results. A repeat
    /// is answered even if its keys have since moved or been locked, which `rejection_status`
    /// reports.
    fn execute_idempotent(
        &mut self,
        batch: &BatchView<'_>,
        request: &Idempotency<'_>,
        rejection_status: Option<u8>,
        revision: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let mut table = self.dispatcher().into_idempotency_table();
        match (table.look_up(request)?, rejection_status) {
            (Lookup::Repeat { revision, results }, _) if self.mode.wants_results => {
                let header = ResultBatchHeader {
                    status: STATUS_APPLIED,
                    first_revision: revision,
                    count: batch.count,
                    last_sequence: NO_SEQUENCE,
                };
                let (results, data) = decode_stored_results(&results)?;
                write_result_batch(out, header, results, data);
            }
            (Lookup::Repeat { .. }, _) => {}
            (Lookup::Reused, _) => {
                self.reject(out, batch, STATUS_IDEMPOTENCY_KEY_REUSED, NO_SEQUENCE)
            }
            (Lookup::Full, _) => {
                self.reject(out, batch, STATUS_IDEMPOTENCY_TABLE_FULL, NO_SEQUENCE)
            }
            (Lookup::RetryLater, _) => {
                let results = &mut self.result_builder;
                results.begin_batch(self.mode.wants_results, /* has_session */ false, 1);
                results.push_outcome(Outcome::rejected(RETRY_LATER));
                self.reply(out, batch, revision, NO_SEQUENCE);
            }
            (Lookup::New, Some(status)) => self.reject(out, batch, status, NO_SEQUENCE),
            (Lookup::New, None) => {
                self.dispatcher()
                    .execute(batch, revision, /* wants_results */ true)?;
                // A postponed transaction has changed nothing, and its retry must be executed.
                if self.result_builder.first_status() != Some(RETRY_LATER) {
                    let results = encode_stored_results(&self.result_builder);
                    let mut table = self.dispatcher().into_idempotency_table();
                    table.insert(request, revision, &results)?;
                }
                self.reply(out, batch, revision, NO_SEQUENCE);
            }
        }
        Ok(())
    }

    /// Divides the apply batch among the components that execute commands.
    fn dispatcher(&mut self) -> CommandDispatcher<'_> {
        let state = &mut *self.state;
        let key_range = &state.descriptor.key_range;
        CommandDispatcher {
            data: StagedData {
                overlay: &mut state.overlay,
                timers: &mut state.timers,
                pages: &mut state.pages,
                stored: self.stored,
                budget: &mut self.budget,
                key_range,
                keyspace: state.descriptor.data_keyspace.id(),
                clock: self.record.clock,
                first_write_of_record: self.record.first_write,
                key_buffer: &mut self.key_buffer,
            },
            ranges: RangeScanner {
                empty_ranges: &mut state.empty_ranges,
                limits: self.limits,
            },
            changes: ChangeCapture {
                change_log: &mut state.change_log,
                record_bytes: &mut self.record.change_log_bytes,
                log_time: self.record.clock.log_time,
                no_slowdown: self.mode.no_slowdown,
                cluster_id: state.applied.cluster_id,
                group: self.group,
                key_range,
            },
            txn_locks: &mut state.txn_locks,
            group_rows: &mut state.group_rows,
            idempotency: &mut state.idempotency,
            results: &mut self.result_builder,
            scripts: &mut self.record.scripts,
            has_redis_traffic: &mut state.has_redis_traffic,
            group: self.group,
            group_keyspace: state.descriptor.group_keyspace.id(),
            term: self.record.term,
            unix_time: self.record.unix_time,
        }
    }

    fn reject(&self, out: &mut Vec<u8>, batch: &BatchView<'_>, status: u8, last_sequence: u64) {
        if self.mode.wants_results {
            // Mark the commands that are blocked by a lock, so that the client can resend the
            // others at once.
            let blocked_commands = (status == STATUS_BLOCKED)
                .then(|| self.state.txn_locks.blocked_command_results(batch));
            write_result_batch(
                out,
                ResultBatchHeader {
                    status,
                    first_revision: 0, // no command was executed
                    count: batch.count,
                    last_sequence,
                },
                blocked_commands.unwrap_or_default().results(),
                /* data */ &[],
            );
        }
    }

    /// Encodes the results in `result_builder`. `first_revision` is the revision (a per-group
    /// command counter) of the batch's first command.
    fn reply(
        &self,
        out: &mut Vec<u8>,
        batch: &BatchView<'_>,
        first_revision: u64,
        last_sequence: u64,
    ) {
        if self.mode.wants_results {
            let header = ResultBatchHeader {
                status: STATUS_APPLIED,
                first_revision,
                count: batch.count,
                last_sequence,
            };
            // For a batch of plain puts and deletes, the client derives the results from
            // `first_revision`, so none are sent. Otherwise, `results` has a fixed-size header per
            // command, and `data` has the values that the commands returned.
            let (results, data) = if batch.has_implied_results {
                (&[][..], &[][..])
            } else {
                (self.result_builder.results(), self.result_builder.data())
            };
            write_result_batch(out, header, results, data);
        }
    }

    /// Replies to a retried batch with the results of the original. `Stored` results are in the
    /// session, either in memory or in RocksDB. Otherwise only a header is sent: the client can
    /// derive the results from it, or they were discarded.
    fn reply_to_duplicate(
        &self,
        batch: &BatchView<'_>,
        original: AppliedBatch,
        last_sequence: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let header = ResultBatchHeader {
            status: match original.location {
                ResultLocation::Discarded => STATUS_RESULTS_DISCARDED,
                _ => STATUS_APPLIED,
            },
            first_revision: original.first_revision,
            count: original.count,
            last_sequence,
        };
        if original.location != ResultLocation::Stored {
            write_result_batch(out, header, /* results */ &[], /* data */ &[]);
            return Ok(());
        }
        // The results of a recent batch are still in the open apply batch.
        if let Some(stored) = self.state.sessions.staged_results(batch) {
            let (results, data) = decode_stored_results(stored)?;
            write_result_batch(out, header, results, data);
            return Ok(());
        }
        let prefix = group_prefix(self.state.descriptor.group_keyspace.id());
        let key = session_result_key(batch.session, batch.sequence);
        let stored = self.stored.get(&[&prefix[..], &key].concat())?;
        let stored = stored.ok_or_else(|| {
            StoreError::corrupted("the stored results of a session's batch are missing")
        })?;
        let (results, data) = decode_stored_results(&stored)?;
        write_result_batch(out, header, results, data);
        Ok(())
    }
}

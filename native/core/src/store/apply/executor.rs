//! Executes consecutive records (Raft log entries) of one group, in log order. A record of kind
//! `KIND_COMMANDS` holds several *client batches*, each with one client's commands. A client
//! *session* numbers its batches, so that a retried batch is executed only once.
//!
//! Execution changes nothing in RocksDB: its effects are collected in memory, in the group's *open
//! apply batch*, which is later *closed* and written (see `writer.rs`). The commands themselves are
//! implemented in further `impl Executor` blocks; start at `commands.rs`.

use std::ops::Range;

use super::apply_batch::ApplyBatch;
use super::cost::{CallLimits, CostBudget};
use super::responses::{
    STATUS_APPLIED, STATUS_BLOCKED, STATUS_RESULTS_DISCARDED, STATUS_SEQUENCE_GAP,
    STATUS_UNKNOWN_SESSION, STATUS_WRONG_SECRET, STATUS_WRONG_SHARD,
};
use super::results::ResultBuilder;
use super::sessions::{ResultLocation, SessionTable};
use super::staged_sessions::Admission;
use crate::command::{BatchView, batches, parse_batch};
use crate::record::{Header, KIND_COMMANDS, KIND_CONF, KIND_NOOP, KIND_SPLIT, RecordView};
use crate::store::db::database::Database;
use crate::store::encode::ResultBatchHeader;
use crate::store::expiry::clock::ExpiryClock;
use crate::store::shard::descriptor::RangeDescriptor;
use crate::store::{AppliedPosition, ApplyMode, StoreError, StoreLimits};

/// The sizes of the headers that precede the results of a record and of a client batch. See
/// `execute_record` for their layout.
const RECORD_HEADER_BYTES: usize = 24;
const BATCH_HEADER_BYTES: usize = 8;

/// An apply batch that reaches this size ends after the current record.
const APPLY_BATCH_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Commands are numbered consecutively by *revision*, and each record states its first revision.
/// This is the largest accepted gap between records. A cluster that is restored from a backup skips
/// 2^32 revisions, so that it does not reuse any. ts/multiraft/log/inbound.ts has the same limit.
const REVISIONS_SKIPPED_MAX: u64 = 1 << 33;

/// A response reports the sequence number of the session's last applied batch. This value stands in
/// for it if there is no valid session.
const NO_SEQUENCE: u64 = 0;

/// The inputs that execution reads but does not change.
#[derive(Clone, Copy)]
pub(in crate::store) struct ExecutionContext<'a> {
    pub(in crate::store) database: &'a Database,
    pub(in crate::store) sessions: &'a SessionTable,
    pub(in crate::store) group: u32,
    /// The group's key range, and the location of its rows in RocksDB.
    pub(in crate::store) descriptor: &'a RangeDescriptor,
    pub(in crate::store) mode: ApplyMode,
    pub(in crate::store) limits: StoreLimits,
    /// True while the previous apply batch is closed but not yet written. RocksDB then lacks that
    /// batch's changes, and must not be read.
    pub(in crate::store) has_unwritten_closed_batch: bool,
}

/// The state of one call of `Store::execute`.
pub(in crate::store) struct Executor<'a> {
    pub(in crate::store) context: ExecutionContext<'a>,
    pub(in crate::store) apply_batch: &'a mut ApplyBatch,
    pub(in crate::store) result_builder: ResultBuilder,
    /// The deterministic limit on the work that a record, and the whole call, may cause.
    pub(in crate::store) budget: CostBudget,
    /// The position of the current record's first write in `apply_batch.overlay`, the list of
    /// writes to client keys.
    pub(in crate::store) first_write_of_record: usize,
    /// A cross-shard command temporarily adds copies of other shards' keys to `apply_batch.overlay`
    /// (see `txn/cross_shard.rs`). This is the position of the first copy, or `usize::MAX` outside
    /// such a command.
    pub(in crate::store) first_imported_write: usize,
    /// The time at the current record, which decides expiry.
    pub(in crate::store) clock: ExpiryClock,
    /// An upper bound of the Unix time at the current record, or zero if none is known.
    pub(in crate::store) unix_time: u64,
    pub(in crate::store) term: u64,
    /// The bytes that the current record has added to the change log, which serves watches.
    pub(in crate::store) change_log_bytes: usize,
    /// A reusable buffer for building RocksDB keys.
    pub(in crate::store) key_buffer: Vec<u8>,
}

impl<'a> Executor<'a> {
    pub(in crate::store) fn new(
        context: ExecutionContext<'a>,
        apply_batch: &'a mut ApplyBatch,
        call_limits: CallLimits,
    ) -> Executor<'a> {
        Executor {
            context,
            apply_batch,
            result_builder: ResultBuilder::default(),
            budget: CostBudget::new(call_limits),
            first_write_of_record: 0,
            first_imported_write: usize::MAX,
            clock: ExpiryClock::default(),
            unix_time: 0,
            term: 0,
            change_log_bytes: 0,
            key_buffer: Vec::new(),
        }
    }

    /// Returns true if the apply batch should be written before another record is executed: because
    /// it is large, because this call has done too much work, or because it contains a shard split.
    /// `result_bytes` is the size of the results that this call has encoded so far.
    pub(in crate::store) fn is_full(&self, result_bytes: usize) -> bool {
        self.apply_batch.memory_bytes() + result_bytes >= APPLY_BATCH_BYTES_MAX
            || self.budget.is_call_exhausted()
            || self.apply_batch.split.is_some()
    }

    /// Executes one record. If `mode.wants_results` is set, appends the results to `out`, starting
    /// with a 24-byte header:
    ///
    /// ```text
    /// | index u64 | term u64 | batches u32 | remaining bytes u32 |
    /// then for each batch: | length u32 | zero u32 | ResultBatch … | zero padding to 8 |
    /// ```
    pub(in crate::store) fn execute_record(
        &mut self,
        record: RecordView<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let header = record.header();
        self.check_log_position(&header)?;
        self.first_write_of_record = self.apply_batch.overlay.writes().len();
        let (time, real_time) = self.apply_batch.applied.time_at(&record);
        self.clock = ExpiryClock {
            log_time: time,
            downtime: real_time.downtime,
        };
        self.unix_time = real_time.unix_time;
        self.term = header.term;
        self.change_log_bytes = 0;
        self.apply_batch.change_log.discard_old(time);
        self.budget.begin_record();
        self.result_builder.begin_record();
        let start = out.len();
        if self.context.mode.wants_results {
            // The last 8 bytes of the header, `batches` and `remaining bytes`, are filled in below.
            out.extend_from_slice(&header.index.to_le_bytes());
            out.extend_from_slice(&header.term.to_le_bytes());
            out.extend_from_slice(&[0; 8]);
        }
        let mut cluster_id = self.apply_batch.applied.cluster_id;
        let next_revision = self.apply_batch.applied.revision + 1;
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
                self.split(record.payload());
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
        if self.context.mode.wants_results {
            let remaining_bytes = (out.len() - start - RECORD_HEADER_BYTES) as u32;
            out[start + 16..start + 20].copy_from_slice(&batch_count.to_le_bytes());
            out[start + 20..start + 24].copy_from_slice(&remaining_bytes.to_le_bytes());
        }
        self.apply_batch.applied = AppliedPosition {
            index: header.index,
            term: header.term,
            time,
            real_time,
            revision: first_revision + u64::from(header.count) - 1,
            cluster_id,
        };
        Ok(())
    }

    /// Checks that the record belongs to this group and directly follows the last executed one.
    fn check_log_position(&self, header: &Header) -> Result<(), StoreError> {
        let previous = &self.apply_batch.applied;
        if header.group != self.context.group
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
    ///          (safety rule 7 in docs/design-safety.md).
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
            if self.context.mode.wants_results {
                out.extend_from_slice(&[0; BATCH_HEADER_BYTES]); // filled in below
            }
            self.execute_batch(&batch, revision, out)?;
            if self.context.mode.wants_results {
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
    /// session 0 has no session, and is not deduplicated.
    fn execute_batch(
        &mut self,
        batch: &BatchView<'_>,
        revision: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let (descriptor, txn_locks, term) = (
            self.context.descriptor,
            &self.apply_batch.txn_locks,
            self.term,
        );
        // `None` unless the batch has a key that is in another shard or is locked by a transaction.
        let rejection_status = || match descriptor.accepts_batch(batch) {
            true => txn_locks
                .blocks_batch(batch, &descriptor.key_range, term)
                .then_some(STATUS_BLOCKED),
            false => Some(STATUS_WRONG_SHARD),
        };
        if batch.session == 0 {
            if let Some(status) = rejection_status() {
                self.reject(out, batch, status, NO_SEQUENCE);
                return Ok(());
            }
            // A `register` batch creates a session, whose id is `revision`. The session's batches
            // must present the same `secret`.
            if batch.register {
                let sessions_max = self.context.limits.sessions_max;
                let session_table = self.context.sessions;
                let staged_sessions = &mut self.apply_batch.staged_sessions;
                staged_sessions.register(session_table, sessions_max, revision, batch.secret);
            } else {
                self.execute_commands(batch, revision, self.context.mode.wants_results)?;
            }
            self.reply(out, batch, STATUS_APPLIED, revision, NO_SEQUENCE);
            return Ok(());
        }
        // Check the batch against its session: is it the next one, a retry, or out of order?
        let (admission, last_sequence) = self.apply_batch.staged_sessions.admit(
            self.context.sessions,
            batch,
            revision,
            rejection_status,
        );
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
                self.execute_commands(batch, revision, /* wants_results */ true)?;
                self.apply_batch
                    .record_session_results(batch, revision, &self.result_builder);
                self.reply(out, batch, STATUS_APPLIED, revision, last_sequence);
            }
            // A retry of an applied batch. Repeat the stored results.
            Admission::Duplicate(original) if self.context.mode.wants_results => {
                let has_results = original.location != ResultLocation::Discarded;
                let header = ResultBatchHeader {
                    status: if has_results {
                        STATUS_APPLIED
                    } else {
                        STATUS_RESULTS_DISCARDED
                    },
                    first_revision: original.first_revision,
                    count: original.count,
                    last_sequence,
                };
                self.reply_to_duplicate(batch, header, original.location, out)?;
            }
            Admission::Duplicate(_) => {}
        }
        Ok(())
    }
}

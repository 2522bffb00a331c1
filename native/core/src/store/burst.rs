//! Executes consecutive records of one group, in log order, and collects their effects in the open
//! apply batch.

use std::ops::Range;

use super::answers::{
    STATUS_APPLIED, STATUS_FOREIGN, STATUS_FORGOTTEN, STATUS_GAP, STATUS_HELD_UP, STATUS_NOT_HERE,
    STATUS_UNKNOWN,
};
use super::database::Database;
use super::drafts::Verdict;
use super::encode::ResultHead;
use super::open_burst::OpenBurst;
use super::place::Place;
use super::rows::Rows;
use super::sessions::{Kept, SessionTable};
use super::work::Work;
use super::{Applied, ApplyMode, StoreError, StoreLimits};
use crate::command::{BatchView, NUMBER_MAX, batches, parse_batch};
use crate::record::{Header, KIND_BLANK, KIND_COMMANDS, KIND_CONF, KIND_SPLIT, RecordView};

/// An apply batch that reaches this size ends after the current record.
const BURST_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The largest accepted jump in revisions between records. It exceeds the jump that a restored
/// cluster makes (ts/host/log/inbound.ts).
const REVISIONS_SKIPPED_MAX: u64 = 1 << 33;

/// The inputs that execution reads but does not change.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) database: &'a Database,
    pub(super) sessions: &'a SessionTable,
    pub(super) group: u32,
    pub(super) place: &'a Place,
    pub(super) mode: ApplyMode,
    pub(super) limits: StoreLimits,
    /// True while a closed apply batch is not yet written. RocksDB is stale then, and must not be
    /// read.
    pub(super) is_behind: bool,
}

/// The state of one call of `Store::execute`.
pub(super) struct Burst<'a> {
    pub(super) context: Context<'a>,
    pub(super) open: &'a mut OpenBurst,
    pub(super) rows: Rows,
    pub(super) work: Work,
    /// The overlay position of the current record's first write.
    pub(super) record_from: usize,
    /// The overlay position at which the imported entries of the current cross-shard command begin.
    /// `usize::MAX` outside such a command.
    pub(super) guests_from: usize,
    /// The log time of the current record.
    pub(super) time: u64,
    pub(super) term: u64,
    /// The bytes that the current record has added to the change log.
    pub(super) recorded: usize,
    /// A reusable buffer for building RocksDB keys.
    pub(super) key: Vec<u8>,
}

impl<'a> Burst<'a> {
    pub(super) fn new(context: Context<'a>, open: &'a mut OpenBurst) -> Burst<'a> {
        Burst {
            context,
            open,
            rows: Rows::default(),
            work: Work::default(),
            record_from: 0,
            guests_from: usize::MAX,
            time: 0,
            term: 0,
            recorded: 0,
            key: Vec::new(),
        }
    }

    /// Returns true if the apply batch should be written before another record is executed.
    pub(super) fn is_large(&self, result_bytes: usize) -> bool {
        self.open.bytes() + result_bytes >= BURST_BYTES_MAX
            || self.work.is_enough()
            || self.open.split.is_some()
    }

    /// Executes one record. If `mode.results` is set, appends this block to `out`:
    ///
    /// ```text
    /// | index u64 | term u64 | batches u32 | remaining bytes u32 |
    /// then for each batch: | length u32 | zero u32 | ResultBatch … | zero padding to 8 |
    /// ```
    pub(super) fn record(
        &mut self,
        record: RecordView<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let header = record.header();
        self.check(&header)?;
        self.record_from = self.open.overlay.writes().len();
        // Log time never goes backwards, even if the header does, so expired keys cannot reappear.
        self.time = header
            .time
            .min(NUMBER_MAX as u64)
            .max(self.open.applied.time);
        self.term = header.term;
        self.recorded = 0;
        self.open.history.age(self.time);
        self.work.begin_record();
        self.rows.begin_record();
        let start = out.len();
        if self.context.mode.results {
            out.extend_from_slice(&header.index.to_le_bytes());
            out.extend_from_slice(&header.term.to_le_bytes());
            out.extend_from_slice(&[0; 8]);
        }
        let mut cluster = self.open.applied.cluster;
        let next_revision = self.open.applied.revision + 1;
        let first_revision = match header.first_revision.checked_sub(next_revision) {
            Some(0..=REVISIONS_SKIPPED_MAX) => header.first_revision,
            _ => next_revision,
        };
        let count = match header.kind {
            // The first no-op entry of a log carries the cluster id. The payloads of later ones are
            // ignored.
            KIND_BLANK if cluster == [0; 16] => {
                cluster = record.payload().try_into().unwrap_or_default();
                0
            }
            KIND_BLANK | KIND_CONF => 0,
            KIND_SPLIT => {
                self.split(record.payload());
                0
            }
            KIND_COMMANDS => {
                let revisions = first_revision..first_revision + u64::from(header.count);
                self.payload(record.payload(), revisions, out)?
            }
            kind => {
                return Err(StoreError::log(
                    header.index,
                    format!("entry kind {kind} is unknown to this version of eraft"),
                ));
            }
        };
        if self.context.mode.results {
            let bytes = (out.len() - start - 24) as u32;
            out[start + 16..start + 20].copy_from_slice(&count.to_le_bytes());
            out[start + 20..start + 24].copy_from_slice(&bytes.to_le_bytes());
        }
        self.open.applied = Applied {
            index: header.index,
            term: header.term,
            time: self.time,
            revision: first_revision + u64::from(header.count) - 1,
            cluster,
        };
        Ok(())
    }

    /// Checks that the record belongs to this group and directly follows the last executed one.
    fn check(&self, header: &Header) -> Result<(), StoreError> {
        let before = &self.open.applied;
        if header.group != self.context.group
            || header.index != before.index + 1
            || header.term < before.term
        {
            let found = format!(
                "group {}, index {}, term {}",
                header.group, header.index, header.term
            );
            return Err(StoreError::log(
                before.index + 1,
                format!("the record is out of sequence: it has {found}"),
            ));
        }
        Ok(())
    }

    /// Executes the client batches of a commands record, and assigns `revisions` to their commands.
    /// Returns the number of batches processed.
    ///
    /// SAFETY: a committed record may be malformed, although a correct leader never creates one.
    /// Claim:   all replicas handle such a record identically, and none of them fails.
    /// Why:     execution of the record stops at the first batch that is malformed or exceeds the
    ///          record's command count. Revisions increase regardless of the header. Both rules
    ///          depend only on the log.
    /// Assumes: all replicas agree on which batches are malformed. A version that adds commands
    ///          must use a new record kind, at which older versions stop (safety rule 7).
    /// Tested:  tests/store/burst.rs, what_no_leader_makes_is_refused_by_all_alike.
    fn payload(
        &mut self,
        payload: &[u8],
        revisions: Range<u64>,
        out: &mut Vec<u8>,
    ) -> Result<u32, StoreError> {
        let mut revision = revisions.start;
        let mut count = 0;
        for bytes in batches(payload) {
            let batch = bytes.ok().and_then(|bytes| parse_batch(bytes).ok());
            let counted =
                |batch: &BatchView<'_>| revision + u64::from(batch.count) <= revisions.end;
            let Some(batch) = batch.filter(counted) else {
                break;
            };
            let start = out.len();
            if self.context.mode.results {
                out.extend_from_slice(&[0; 8]);
            }
            self.batch(&batch, revision, out)?;
            if self.context.mode.results {
                let length = (out.len() - start - 8) as u32;
                out[start..start + 4].copy_from_slice(&length.to_le_bytes());
                out.resize(start + 8 + (length as usize).next_multiple_of(8), 0);
            }
            revision += u64::from(batch.count);
            count += 1;
        }
        Ok(count)
    }

    fn batch(
        &mut self,
        batch: &BatchView<'_>,
        revision: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let (place, loans, term) = (self.context.place, &self.open.loans, self.term);
        let obstacle = || match place.is_meant(batch) {
            true => loans
                .holds_up(batch, &place.scope, term)
                .then_some(STATUS_HELD_UP),
            false => Some(STATUS_NOT_HERE),
        };
        if batch.session == 0 {
            if let Some(status) = obstacle() {
                self.refuse(out, batch, status, 0);
                return Ok(());
            }
            if batch.register {
                let sessions_max = self.context.limits.sessions_max;
                let table = self.context.sessions;
                let drafts = &mut self.open.drafts;
                drafts.register(table, sessions_max, revision, batch.secret);
            } else {
                self.evaluate(batch, revision, self.context.mode.results)?;
            }
            self.reply(out, batch, STATUS_APPLIED, revision, 0);
            return Ok(());
        }
        let (verdict, last_sequence) =
            self.open
                .drafts
                .admit(self.context.sessions, batch, revision, obstacle);
        match verdict {
            Verdict::Unknown => self.refuse(out, batch, STATUS_UNKNOWN, 0),
            Verdict::Foreign => self.refuse(out, batch, STATUS_FOREIGN, 0),
            Verdict::Refused(status) => self.refuse(out, batch, status, last_sequence),
            Verdict::Gap => self.refuse(out, batch, STATUS_GAP, last_sequence),
            Verdict::Forgotten => self.refuse(out, batch, STATUS_FORGOTTEN, last_sequence),
            Verdict::Apply => {
                self.evaluate(batch, revision, true)?;
                self.open.keep(batch, revision, &self.rows);
                self.reply(out, batch, STATUS_APPLIED, revision, last_sequence);
            }
            Verdict::Again(answer) if self.context.mode.results => {
                let applied = answer.kept != Kept::Nowhere;
                let head = ResultHead {
                    status: if applied {
                        STATUS_APPLIED
                    } else {
                        STATUS_FORGOTTEN
                    },
                    first_revision: answer.first_revision,
                    count: answer.count,
                    last_sequence,
                };
                self.repeat(batch, head, answer.kept, out)?;
            }
            Verdict::Again(_) => {}
        }
        Ok(())
    }
}

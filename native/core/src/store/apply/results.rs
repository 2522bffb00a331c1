//! Collects the results of one client batch, the commands that one client sent together.
//! `proto/command.fbs` describes the `CommandResult` layout, statuses and flags. As in the client
//! API, an *entry* here is a key's revision and value. The Raft log entry that holds the batch is
//! therefore called a *record*.

use crate::command::limits::{REPLY_BYTES_MAX, SESSION_RESULT_BYTES_MAX};
use crate::generated::command::eraft::command::CommandResult;
use crate::store::db::value::StoredValue;
use crate::store::encode::RESULT_BYTES;

pub(in crate::store) const OK: u8 = 0;
pub(in crate::store) const CONDITION_FAILED: u8 = 1;
pub(in crate::store) const NOT_A_NUMBER: u8 = 2;
/// The command exceeds a limit by itself, such as the maximum value size. Unlike with
/// `RETRY_LATER`, a later record does not help.
pub(in crate::store) const OVER_LIMIT: u8 = 3;
/// The command was not executed, but may succeed in a later record. The usual cause is that this
/// record has reached its limit on work (see `cost.rs`).
pub(in crate::store) const RETRY_LATER: u8 = 4;
/// The command needs a string, but its key holds a collection.
pub(in crate::store) const WRONG_TYPE: u8 = 5;

/// Flag: the result has an entry.
const PRESENT: u8 = 1;
/// Flag: this result describes one failed condition. It follows the result of its transaction.
const IS_CONDITION: u8 = 2;
/// Flag: the entry's value was left out because of a size limit.
const VALUE_OMITTED: u8 = 4;
/// The position of the entry's `ValueType` in the flags.
const TYPE_SHIFT: u8 = 3;

/// The limit on the value bytes in the results of one record. Values beyond it are omitted.
///
/// Batches with a client session and batches without one are counted separately. Every replica
/// stores the results of a session's batches to answer retries, so those results must be identical
/// everywhere. Batches without a session produce results only where a client waits for them, so a
/// combined count would differ between replicas.
const RECORD_VALUE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The limit on the values that a session stores for a batch in which a Redis request has written.
/// Its reply may be the only copy of a popped element. The limit allows for the largest element,
/// and keeps the session's row within a snapshot chunk.
const STORED_REPLIES_BYTES_MAX: usize = 1280 * 1024;

/// The space that is reserved for the fixed part of a reply.
const REPLY_HEADER_BYTES: usize = 128;

/// The status and numeric result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct Outcome {
    pub status: u8,
    pub number: i64,
}

impl Outcome {
    pub const DONE: Outcome = Outcome {
        status: OK,
        number: 0,
    };

    pub fn number(number: i64) -> Outcome {
        Outcome { status: OK, number }
    }

    pub fn rejected(status: u8) -> Outcome {
        Outcome { status, number: 0 }
    }
}

#[derive(Default)]
pub(in crate::store) struct ResultBuilder {
    /// False if the results of this batch are not needed: no client waits for them on this node,
    /// and no session stores them.
    is_enabled: bool,
    /// The encoded `CommandResult`s.
    results: Vec<u8>,
    /// The values that the results carry, concatenated.
    data: Vec<u8>,
    /// The part of `data` that holds the results of operations within transactions.
    operation_bytes: usize,
    data_bytes_max: usize,
    has_session: bool,
    has_redis_write: bool,
    has_refused_reply: bool,
    /// The value bytes that the current record has returned to batches without a session (index 0)
    /// and with one (index 1).
    returned_value_bytes: [usize; 2],
}

impl ResultBuilder {
    pub fn begin_record(&mut self) {
        self.returned_value_bytes = [0; 2];
    }

    /// Starts a batch that produces at most `results_max` results: one for each command, and for
    /// each condition or operation within a transaction.
    pub fn begin_batch(&mut self, is_enabled: bool, has_session: bool, results_max: usize) {
        self.is_enabled = is_enabled;
        self.has_session = has_session;
        (self.has_redis_write, self.has_refused_reply) = (false, false);
        self.results.clear();
        self.data.clear();
        self.operation_bytes = 0;
        self.data_bytes_max = REPLY_BYTES_MAX - REPLY_HEADER_BYTES - results_max * RESULT_BYTES;
    }

    /// Omits the values that would make those of this batch exceed `bytes` in total.
    pub fn limit_values(&mut self, bytes: usize) {
        self.data_bytes_max = self.data_bytes_max.min(bytes);
    }

    /// Returns the status of the batch's first command.
    pub fn first_status(&self) -> Option<u8> {
        self.results.first().copied()
    }

    /// Returns the status of the last result.
    pub fn last_status(&self) -> Option<u8> {
        self.results
            .last_chunk::<RESULT_BYTES>()
            .map(|result| result[0])
    }

    /// Returns true if a session stores these results to answer a retry.
    pub fn is_storable(&self) -> bool {
        self.results.len() + self.value_bytes() <= SESSION_RESULT_BYTES_MAX
            || (self.has_redis_write && self.value_bytes() <= STORED_REPLIES_BYTES_MAX)
    }

    /// Returns false if a Redis request must be postponed, because its reply of `bytes` would be
    /// omitted, or would keep the reply of a write from being stored. A batch without a session is
    /// never refused, because only some replicas collect its results.
    pub fn admit_redis_reply(&mut self, bytes: usize, has_written: bool) -> bool {
        let total = self.value_bytes() + bytes;
        // A reply that leaves no room for others would wait for ever on a busy node.
        let must_be_stored = (self.has_redis_write || has_written)
            && bytes <= STORED_REPLIES_BYTES_MAX - SESSION_RESULT_BYTES_MAX;
        let fits = total <= self.data_bytes_max
            && self.returned_value_bytes[1] + bytes <= RECORD_VALUE_BYTES_MAX
            && (!must_be_stored || total <= STORED_REPLIES_BYTES_MAX);
        let is_admitted = fits || !self.has_session;
        self.has_redis_write |= is_admitted && has_written;
        self.has_refused_reply |= !is_admitted;
        is_admitted
    }

    pub fn has_refused_reply(&self) -> bool {
        self.has_refused_reply
    }

    pub fn results(&self) -> &[u8] {
        &self.results
    }

    pub fn data(&self) -> &[u8] {
        &self.data
    }

    /// Returns the size of `data` without the results of operations. Those are exempt from the
    /// limits on values, so that they never displace the outcome of a transaction. They take at
    /// most 8 bytes per sub-command, for which `begin_batch` has reserved more.
    pub fn value_bytes(&self) -> usize {
        self.data.len() - self.operation_bytes
    }

    pub fn push_outcome(&mut self, outcome: Outcome) {
        if self.is_enabled {
            let mut result = CommandResult::default();
            result.set_status(outcome.status);
            result.set_number(outcome.number);
            self.results.extend_from_slice(&result.0);
        }
    }

    /// Adds a successful result that carries a revision and a value.
    pub fn push_entry(&mut self, entry: Option<(u64, &[u8])>) {
        self.push_entry_result(OK, /* flags */ 0, /* count */ 0, entry);
    }

    /// Adds a `RETRY_LATER` result whose value tells the sender what to change.
    pub fn push_retry_with(&mut self, value: &[u8]) {
        self.push_entry_result(
            RETRY_LATER,
            /* flags */ 0,
            /* count */ 0,
            Some((0, value)),
        );
    }

    /// Sets the `number` of the last result, which is its last field.
    pub fn set_last_number(&mut self, number: i64) {
        if let Some(field) = self.results.last_chunk_mut() {
            *field = number.to_le_bytes();
        }
    }

    /// Adds a placeholder result for a transaction, and returns its offset for
    /// `finish_transaction`.
    pub fn begin_transaction(&mut self) -> usize {
        let offset = self.results.len();
        self.push_outcome(Outcome::DONE);
        offset
    }

    pub fn push_failed_condition(&mut self, condition_index: u16, stored: Option<StoredValue<'_>>) {
        self.push_stored(CONDITION_FAILED, IS_CONDITION, condition_index, stored);
    }

    /// Adds a successful result with the entry that a put or delete replaces.
    pub fn push_previous(&mut self, stored: Option<StoredValue<'_>>) {
        self.push_stored(OK, /* flags */ 0, /* count */ 0, stored);
    }

    fn push_stored(&mut self, status: u8, flags: u8, count: u16, stored: Option<StoredValue<'_>>) {
        let type_bits = stored.map_or(0, |stored| (stored.value_type as u8) << TYPE_SHIFT);
        let entry = stored.map(|stored| (stored.revision, stored.visible_bytes()));
        self.push_entry_result(status, flags | type_bits, count, entry);
    }

    /// Removes the failed conditions of the transaction at `offset`. Used if the transaction hits
    /// the limit on work before all its conditions are checked, which leaves the list incomplete.
    /// `data_length` is the length that `data` had when the transaction began.
    pub fn discard_conditions(&mut self, offset: usize, data_length: usize) {
        if self.is_enabled {
            self.results.truncate(offset + RESULT_BYTES);
            self.data.truncate(data_length);
        }
    }

    /// Fills in the placeholder at `offset`. `failed_count` failed conditions follow it.
    pub fn finish_transaction(&mut self, offset: usize, failed_count: u16, outcome: Outcome) {
        if self.is_enabled {
            let result = CommandResult::new(outcome.status, 0, failed_count, 0, 0, outcome.number);
            self.results[offset..][..RESULT_BYTES].copy_from_slice(&result.0);
        }
    }

    /// Like `finish_transaction`, for a success. The results of its operations become its value.
    pub fn commit_transaction(&mut self, offset: usize, operation_results: &[u8]) {
        if self.is_enabled && !operation_results.is_empty() {
            let result = CommandResult::new(OK, PRESENT, 0, operation_results.len() as u32, 0, 0);
            self.results[offset..][..RESULT_BYTES].copy_from_slice(&result.0);
            self.data.extend_from_slice(operation_results);
            self.operation_bytes += operation_results.len();
        }
    }

    fn push_entry_result(
        &mut self,
        status: u8,
        flags: u8,
        count: u16,
        entry: Option<(u64, &[u8])>,
    ) {
        if !self.is_enabled {
            return;
        }
        let Some((revision, value)) = entry else {
            let result = CommandResult::new(status, flags, count, 0, 0, 0);
            return self.results.extend_from_slice(&result.0);
        };
        let fits_reply = self.value_bytes() + value.len() <= self.data_bytes_max;
        let spent = &mut self.returned_value_bytes[usize::from(self.has_session)];
        let fits = fits_reply && *spent + value.len() <= RECORD_VALUE_BYTES_MAX;
        let flags = flags | PRESENT | if fits { 0 } else { VALUE_OMITTED };
        if fits {
            *spent += value.len();
            self.data.extend_from_slice(value);
        }
        let result = CommandResult::new(status, flags, count, value.len() as u32, revision, 0);
        self.results.extend_from_slice(&result.0);
    }
}

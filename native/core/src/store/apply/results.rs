//! Collects the encoded results of one client batch, within three limits on the size of their
//! values: that of a response, that of a record, and that of the results that a session stores.

use super::outcome::Outcome;
use crate::command::limits::{REDIS_RESPONSE_BYTES_MAX, REPLY_BYTES_MAX, SESSION_RESULT_BYTES_MAX};
use crate::store::encode::RESULT_BYTES;

/// The limit on the value bytes in the results of one record. Values beyond it are omitted.
///
/// Stored results and the others are counted separately. Stored results must be identical on every
/// replica. The others exist only where a client waits for them, so a combined count would differ
/// between replicas.
const RECORD_VALUE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The space that is reserved for the fixed part of a reply.
const REPLY_HEADER_BYTES: usize = 128;

/// Who needs the results of a batch.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::store) enum Recipient {
    #[default]
    None,
    /// A client that waits on this node. Other replicas do not collect the results.
    Client,
    /// A session or the idempotency table, which every replica keeps in order to answer a retry.
    Store,
}

/// The lengths of `ResultBuilder::results` and `ResultBuilder::data` at some point.
pub(in crate::store) struct ResultSavepoint(usize, usize);

#[derive(Default)]
pub(in crate::store) struct ResultBuilder {
    recipient: Recipient,
    /// The encoded `CommandResult`s.
    results: Vec<u8>,
    /// The values that the results carry, concatenated.
    data: Vec<u8>,
    /// The part of `data` that holds the results of operations within transactions. They are exempt
    /// from the limits, so that they never displace the outcome of a transaction. They take less
    /// than the space that `begin_batch` reserves for each sub-command.
    operation_bytes: usize,
    response_bytes_max: usize,
    /// The part of the response that is not available for values.
    reserved_bytes: usize,
    /// Set if `store_up_to` has raised the limit on the values that the session stores.
    stored_bytes_max: Option<usize>,
    is_last_postponed: bool,
    /// The value bytes that the current record has returned, by `Recipient`.
    record_value_bytes: [usize; 3],
}

impl ResultBuilder {
    pub fn begin_record(&mut self) {
        self.record_value_bytes.fill(0);
    }

    /// Starts a batch that produces at most `results_max` results.
    pub fn begin_batch(&mut self, recipient: Recipient, results_max: usize) {
        self.recipient = recipient;
        self.results.clear();
        self.data.clear();
        self.operation_bytes = 0;
        self.response_bytes_max = REPLY_BYTES_MAX;
        self.reserved_bytes = REPLY_HEADER_BYTES + results_max * RESULT_BYTES;
        self.stored_bytes_max = None;
    }

    /// Limits the total size of this batch's values to `bytes`. A value beyond that is omitted.
    pub fn limit_values(&mut self, bytes: usize) {
        self.response_bytes_max = self.response_bytes_max.min(self.reserved_bytes + bytes);
    }

    /// Adds a result. Its value is omitted if it exceeds the limit of the response or the record.
    #[inline]
    pub fn push(&mut self, outcome: &Outcome<'_>) {
        if self.recipient == Recipient::None {
            return;
        }
        let value = outcome.value();
        let mut is_omitted = false;
        match outcome {
            Outcome::Committed { .. } => self.operation_bytes += value.len(),
            _ if self.fits(value.len()) => {
                self.record_value_bytes[self.recipient as usize] += value.len()
            }
            _ => is_omitted = true,
        }
        if !is_omitted {
            self.data.extend_from_slice(value);
        }
        self.results
            .extend_from_slice(&outcome.encode(is_omitted).0);
        self.is_last_postponed = outcome.is_postponed();
    }

    /// Returns false if a Redis request must be postponed, because its reply of `bytes` would be
    /// omitted. Only stored results can postpone a request, because every replica must decide
    /// alike.
    pub fn has_room_for_reply(&self, bytes: usize) -> bool {
        self.recipient != Recipient::Store || self.fits(bytes)
    }

    /// Gives the batch the larger response that Redis replies may need.
    pub fn expect_redis_reply(&mut self) {
        self.response_bytes_max = REDIS_RESPONSE_BYTES_MAX;
    }

    /// Makes the session store the batch's results if their values have up to `bytes`.
    pub fn store_up_to(&mut self, bytes: usize) {
        self.stored_bytes_max = self.stored_bytes_max.max(Some(bytes));
    }

    /// Returns true if a session stores these results to answer a retry.
    pub fn is_storable(&self) -> bool {
        self.results.len() + self.value_bytes() <= SESSION_RESULT_BYTES_MAX
            || self
                .stored_bytes_max
                .is_some_and(|max| self.value_bytes() <= max)
    }

    /// Returns true if the last command must be repeated. Valid only if results are collected.
    pub fn is_last_postponed(&self) -> bool {
        self.is_last_postponed
    }

    pub fn savepoint(&self) -> ResultSavepoint {
        ResultSavepoint(self.results.len(), self.data.len())
    }

    /// Removes the results since a savepoint. They still count towards the record's limit.
    pub fn undo(&mut self, ResultSavepoint(results, data): ResultSavepoint) {
        self.results.truncate(results);
        self.data.truncate(data);
    }

    pub fn results(&self) -> &[u8] {
        &self.results
    }

    pub fn data(&self) -> &[u8] {
        &self.data
    }

    fn value_bytes(&self) -> usize {
        self.data.len() - self.operation_bytes
    }

    /// Returns true if a value of `bytes` fits into both the response and the record.
    fn fits(&self, bytes: usize) -> bool {
        self.reserved_bytes + self.value_bytes() + bytes <= self.response_bytes_max
            && self.record_value_bytes[self.recipient as usize] + bytes <= RECORD_VALUE_BYTES_MAX
    }
}

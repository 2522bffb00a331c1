//! Changes to client sessions that are not in RocksDB yet. These *staged* changes are layered over
//! the `SessionTable` (see `sessions.rs`). A session numbers a client's *batches*, the commands
//! that it sends together, so that a retried batch is applied only once.
//!
//! The staged changes are part of the *apply batch*, which collects the effects of a Raft group's
//! log entries for the next RocksDB write. Each call of `Store::execute` adds some entries to it.

use super::results::ResultBuilder;
use super::sessions::{
    AppliedBatch, ResultLocation, Session, SessionTable, StagedSession, encode_session, hash_secret,
};
use crate::command::BatchView;
use crate::command::limits::SESSION_RESULT_BYTES_MAX;
use crate::store::StoreError;
use crate::store::db::keys::{group_prefix, session_result_key, session_row_key};
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::keyed_hash::KeyedHashMap;

/// The decision on a client batch that belongs to a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum Admission {
    /// The session never existed, or was evicted.
    UnknownSession,
    /// The batch's secret does not match the session's.
    WrongSecret,
    /// An earlier batch is missing.
    SequenceGap,
    /// The batch is next in sequence, but its keys are locked or in another shard. It is rejected
    /// with this status code, and does not consume its sequence number.
    Rejected(u8),
    /// The batch is next in sequence. Execute it, then call `record_applied`.
    Apply,
    /// The batch was already applied, and the client has not acknowledged it yet.
    Duplicate(AppliedBatch),
    /// The batch was already applied and acknowledged, so its results are discarded.
    Acknowledged,
}

/// All sessions that the current apply batch has used.
#[derive(Default)]
pub(in crate::store) struct StagedSessions {
    staged: Vec<StagedSession>,
    /// Maps a session id to its index in `staged`.
    by_id: KeyedHashMap<u64, u32>,
    live_count: usize,
    /// Where `evict` resumes its search of `SessionTable::by_last_used`. The table's sessions with
    /// a lower `last_used` are already in `staged`.
    eviction_cursor: u64,
    undo_log: UndoLog,
}

/// The information needed to undo the current *call* of `Store::execute` if it fails. One apply
/// batch spans many calls.
#[derive(Default)]
struct UndoLog {
    call_number: u64,
    staged_count: usize,
    live_count: usize,
    eviction_cursor: u64,
    /// For each previously staged session that this call changed: its index in `staged`, and its
    /// state at the start of the call.
    saved: Vec<(u32, SavedSession)>,
}

struct SavedSession {
    evicted: bool,
    sequence: u64,
    acknowledged: u64,
    last_used: u64,
    added_count: usize,
    results_count: usize,
}

impl StagedSessions {
    pub fn new(table: &SessionTable) -> StagedSessions {
        StagedSessions {
            live_count: table.sessions.len(),
            ..StagedSessions::default()
        }
    }

    /// Returns the number of sessions that are not evicted, including those that are only in the
    /// table.
    pub fn live_count(&self) -> usize {
        self.live_count
    }

    /// Starts a new call, whose changes `undo` can revert.
    pub fn begin(&mut self) {
        self.undo_log.call_number += 1;
        self.undo_log.staged_count = self.staged.len();
        self.undo_log.live_count = self.live_count;
        self.undo_log.eviction_cursor = self.eviction_cursor;
        self.undo_log.saved.clear();
    }

    /// Reverts all changes since `begin`.
    pub fn undo(&mut self) {
        for session in self.staged.drain(self.undo_log.staged_count..) {
            self.by_id.remove(&session.id);
        }
        for (index, saved) in self.undo_log.saved.drain(..) {
            let session = &mut self.staged[index as usize];
            session.evicted = saved.evicted;
            session.sequence = saved.sequence;
            session.acknowledged = saved.acknowledged;
            session.last_used = saved.last_used;
            session.added.truncate(saved.added_count);
            session.results.truncate(saved.results_count);
        }
        self.live_count = self.undo_log.live_count;
        self.eviction_cursor = self.undo_log.eviction_cursor;
    }

    /// Returns a staged session for modification, and saves its state for `undo` on the first use
    /// in this call.
    fn save_and_get_mut(&mut self, index: u32) -> &mut StagedSession {
        let session = &mut self.staged[index as usize];
        if session.last_changed_in_call != self.undo_log.call_number {
            session.last_changed_in_call = self.undo_log.call_number;
            let saved = SavedSession {
                evicted: session.evicted,
                sequence: session.sequence,
                acknowledged: session.acknowledged,
                last_used: session.last_used,
                added_count: session.added.len(),
                results_count: session.results.len(),
            };
            self.undo_log.saved.push((index, saved));
        }
        session
    }

    /// Creates a session. `id` is the revision of the command that registers it. If there are
    /// already `sessions_max` sessions, evicts the least recently used one.
    ///
    /// All replicas must evict the same session, although they write to RocksDB at different times
    /// and so have different sessions staged. They do, because `evict` always finds the lowest
    /// `last_used`, which depends only on the log.
    pub fn register(&mut self, table: &SessionTable, sessions_max: usize, id: u64, secret: u64) {
        while self.live_count >= sessions_max {
            self.evict(table);
        }
        self.live_count += 1;
        let session = self.insert(id, /* in_table */ None);
        session.secret_hash = hash_secret(secret);
        session.last_used = id;
    }

    /// Evicts the least recently used session. Using a session stages it, so an unstaged session is
    /// always older than a staged one.
    fn evict(&mut self, table: &SessionTable) {
        let oldest_unstaged = table
            .by_last_used
            .range(self.eviction_cursor..)
            .find(|(_, id)| !self.by_id.contains_key(id));
        match oldest_unstaged.map(|(&last_used, &id)| (last_used, id)) {
            Some((last_used, id)) => {
                self.eviction_cursor = last_used + 1;
                self.insert(id, table.sessions.get(&id)).evicted = true;
            }
            None => {
                // Every session is staged.
                self.eviction_cursor = u64::MAX;
                let candidates = (0..)
                    .zip(&self.staged)
                    .filter(|(_, session)| !session.evicted);
                let oldest = candidates.min_by_key(|(_, session)| session.last_used);
                let (index, _) = oldest.expect("a full table has a session to evict");
                self.save_and_get_mut(index).evicted = true;
            }
        }
        self.live_count -= 1;
    }

    /// Stages a copy of the table's session, or a new session if `in_table` is `None`.
    fn insert(&mut self, id: u64, in_table: Option<&Session>) -> &mut StagedSession {
        self.by_id.insert(id, self.staged.len() as u32);
        self.staged.push(StagedSession {
            id,
            last_changed_in_call: self.undo_log.call_number,
            secret_hash: in_table.map_or(0, |in_table| in_table.secret_hash),
            evicted: false,
            sequence: in_table.map_or(0, |in_table| in_table.sequence),
            acknowledged: in_table.map_or(0, |in_table| in_table.acknowledged),
            last_used: in_table.map_or(0, |in_table| in_table.last_used),
            added: Vec::new(),
            results: Vec::new(),
        });
        self.staged.last_mut().expect("just pushed")
    }

    /// Stages and returns the batch's session. If the session is unknown or the secret is wrong,
    /// changes nothing and returns the rejection.
    fn stage_session(
        &mut self,
        table: &SessionTable,
        batch: &BatchView<'_>,
    ) -> Result<&mut StagedSession, Admission> {
        let id = batch.session;
        let secret_hash = hash_secret(batch.secret);
        if let Some(&index) = self.by_id.get(&id) {
            return match &self.staged[index as usize] {
                session if session.evicted => Err(Admission::UnknownSession),
                session if session.secret_hash != secret_hash => Err(Admission::WrongSecret),
                _ => Ok(self.save_and_get_mut(index)),
            };
        }
        match table.sessions.get(&id) {
            None => Err(Admission::UnknownSession),
            Some(in_table) if in_table.secret_hash != secret_hash => Err(Admission::WrongSecret),
            in_table => Ok(self.insert(id, in_table)),
        }
    }

    // SAFETY: only the client that registered a session can use it.
    // Claim:   a batch with the wrong secret is not applied, consumes no sequence number, reveals
    //          nothing about the session, and does not keep it alive.
    // Why:     session ids are revisions and can be guessed, but the secret has 64 random bits and
    //          is checked first.
    // Assumes: secrets appear only in batches and in the log. The store, and so any backup, holds
    //          only their hashes (`hash_secret`).
    // Tested:  tests/store/sessions.rs; test/server/idempotency.test.ts.
    /// Decides whether to execute a batch, and marks its session as used. Also returns the
    /// session's last applied sequence number after this batch, or zero if the session is unknown
    /// or the secret is wrong.
    ///
    /// `rejection_status` returns a status if the batch's keys are locked or in another shard. It
    /// is called last, so a duplicate is reported as applied even if its keys have since moved or
    /// been locked.
    pub fn admit(
        &mut self,
        table: &SessionTable,
        batch: &BatchView<'_>,
        first_revision: u64,
        rejection_status: impl FnOnce() -> Option<u8>,
    ) -> (Admission, u64) {
        let session = match self.stage_session(table, batch) {
            Ok(session) => session,
            Err(admission) => return (admission, 0),
        };
        session.last_used = first_revision;
        let admission = if batch.sequence <= session.acknowledged {
            Admission::Acknowledged
        } else if batch.sequence <= session.sequence {
            let in_table = table.sessions.get(&batch.session);
            let sequence_in_table = in_table.map_or(0, |in_table| in_table.sequence);
            Admission::Duplicate(match in_table {
                Some(in_table) if batch.sequence <= sequence_in_table => {
                    in_table.applied_batch(batch.sequence)
                }
                _ => session.added[(batch.sequence - sequence_in_table - 1) as usize],
            })
        } else if batch.sequence > session.sequence + 1 {
            Admission::SequenceGap
        } else if let Some(status) = rejection_status() {
            Admission::Rejected(status)
        } else {
            // The unacknowledged batches cannot pile up: `parse_batch` has checked that
            // `batch.sequence` is not too far ahead of `batch.acknowledged`.
            session.sequence = batch.sequence;
            session.acknowledged = session.acknowledged.max(batch.acknowledged);
            Admission::Apply
        };
        (admission, session.sequence)
    }

    /// Records the results of a batch that `admit` accepted.
    pub fn record_applied(
        &mut self,
        batch: &BatchView<'_>,
        first_revision: u64,
        result_builder: &ResultBuilder,
    ) {
        let index = self.by_id[&batch.session];
        let session = self.save_and_get_mut(index);
        // Plain puts and deletes return only their revisions, which `first_revision` implies.
        let location = if batch.has_implied_results {
            ResultLocation::Implied
        } else if result_builder.results().len() + result_builder.data().len()
            > SESSION_RESULT_BYTES_MAX
        {
            ResultLocation::Discarded
        } else {
            session
                .results
                .push((batch.sequence, encode_stored_results(result_builder)));
            ResultLocation::Stored
        };
        session.added.push(AppliedBatch {
            first_revision,
            count: batch.count,
            location,
        });
    }

    /// Returns the batch's results if this apply batch produced them. Otherwise they are in
    /// RocksDB.
    pub fn staged_results(&self, batch: &BatchView<'_>) -> Option<&[u8]> {
        let session = &self.staged[*self.by_id.get(&batch.session)? as usize];
        session
            .results
            .iter()
            .find(|(sequence, _)| *sequence == batch.sequence)
            .map(|(_, bytes)| &bytes[..])
    }

    /// Called when the apply batch ends, just before it is written. Adds the staged sessions and
    /// their stored results to `write_batch`, under the RocksDB key prefix `keyspace`. Then merges
    /// the sessions into `table`.
    pub fn close(
        mut self,
        table: &mut SessionTable,
        keyspace: u32,
        write_batch: &mut WriteBatchBuilder,
    ) {
        let prefix = group_prefix(keyspace);
        self.staged.sort_unstable_by_key(|session| session.id);
        let mut encoded_session = Vec::new();
        for session in &self.staged {
            let in_table = table.sessions.get(&session.id);
            if session.evicted && in_table.is_some() {
                write_batch.delete(&prefix, &session_row_key(session.id));
            } else if !session.evicted {
                encode_session(&mut encoded_session, session, in_table);
                // `put` takes the value in two parts. The second is not needed here.
                write_batch.put(&prefix, &session_row_key(session.id), &encoded_session, &[]);
            }
        }
        // Keep results only for the unacknowledged batches of sessions that still exist.
        for session in &self.staged {
            let discard_up_to = if session.evicted {
                u64::MAX
            } else {
                session.acknowledged
            };
            let in_table = table.sessions.get(&session.id).into_iter();
            for sequence in
                in_table.flat_map(|in_table| in_table.stored_sequences_up_to(discard_up_to))
            {
                write_batch.delete(&prefix, &session_result_key(session.id, sequence));
            }
            for (sequence, bytes) in session
                .results
                .iter()
                .filter(|(sequence, _)| *sequence > discard_up_to)
            {
                write_batch.put(
                    &prefix,
                    &session_result_key(session.id, *sequence),
                    bytes,
                    &[],
                );
            }
        }
        table.commit(self.staged);
    }
}

/// Encodes `| length of results u32 LE | results … | data … |`. `results` holds the fixed-size
/// `CommandResult`s. `data` holds the values that they return.
fn encode_stored_results(result_builder: &ResultBuilder) -> Vec<u8> {
    let length = result_builder.results().len() as u32;
    [
        &length.to_le_bytes()[..],
        result_builder.results(),
        result_builder.data(),
    ]
    .concat()
}

/// Splits the output of `encode_stored_results` into results and data.
pub fn decode_stored_results(stored: &[u8]) -> Result<(&[u8], &[u8]), StoreError> {
    let (length, rest) = stored
        .split_first_chunk::<4>()
        .ok_or_else(|| StoreError::corrupted("stored session results have no length prefix"))?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
        .ok_or_else(|| StoreError::corrupted("stored session results are truncated"))
}

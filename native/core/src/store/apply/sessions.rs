//! The client sessions of one Raft group, which make a retried batch of commands apply exactly once
//! (Raft thesis, §6.3). The table is held in memory, and written to RocksDB atomically with the
//! keys that the commands wrote.
//!
//! Every command has a *revision*, a number that grows with each command of the group. A session's
//! id is the revision of the command that registered it. Ids can be guessed, so each batch must
//! also carry the secret that was registered.
//!
//! For each batch whose response the client has not acknowledged, the table holds the revision of
//! its first command. That is enough to answer a retry of plain puts and deletes, which return only
//! their revisions. Other results are stored in RocksDB, and are read when a retry arrives.

use std::collections::{BTreeMap, VecDeque};
use std::hash::Hasher;
#[allow(deprecated)]
use std::hash::SipHasher;

use crate::store::StoreError;
use crate::store::db::database::Database;
use crate::store::db::keys::{PREFIX_BYTES, SESSION_ROW_TAG, tagged_row_range};
use crate::store::keyed_hash::KeyedHashMap;

/// The format version and the field sizes of a stored session. See `encode_session` for the layout.
const SESSION_VERSION: u8 = 1;
const SESSION_HEADER_BYTES: usize = 37;
const APPLIED_BATCH_BYTES: usize = 13;

/// Where the results of an applied batch can be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum ResultLocation {
    /// The results are not stored, because they can be derived from `AppliedBatch::first_revision`.
    Implied = 0,
    /// The results are in RocksDB, keyed by session id and sequence number.
    Stored = 1,
    /// The results were too large to store.
    Discarded = 2,
}

/// An applied batch whose response the client has not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) struct AppliedBatch {
    pub first_revision: u64,
    /// The number of commands.
    pub count: u32,
    pub location: ResultLocation,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::store) struct Session {
    pub secret_hash: u64,
    /// The sequence number of the last applied batch. The client numbers a session's batches
    /// consecutively.
    pub sequence: u64,
    /// The client has received the results of all batches up to this sequence number.
    pub acknowledged: u64,
    /// The LRU timestamp: the first revision of the session's latest batch. Even a retried batch
    /// uses up new revisions, so no two sessions have the same value.
    pub last_used: u64,
    /// The applied batches with sequence numbers from `acknowledged + 1` to `sequence`.
    pub window: VecDeque<AppliedBatch>,
}

/// The new state of a session that the apply batch has used.
pub(in crate::store) struct StagedSession {
    pub id: u64,
    /// The `UndoLog::call_number` of the `Store::execute` call that last changed this session.
    pub last_changed_in_call: u64,
    pub secret_hash: u64,
    pub evicted: bool,
    /// The sequence number of the last applied batch.
    pub sequence: u64,
    /// The client has received the results of all batches up to this sequence number.
    pub acknowledged: u64,
    /// The LRU timestamp: the revision at which the client's latest batch began. Revisions count
    /// the commands of a group.
    pub last_used: u64,
    /// The batches applied after those that the `SessionTable` has for this session.
    pub added: Vec<AppliedBatch>,
    /// The results of the added batches by sequence number, in the format of
    /// `encode_stored_results`.
    pub results: Vec<(u64, Vec<u8>)>,
}

/// Returns a one-way hash of a session secret: SipHash-2-4 of its eight bytes, under the fixed key
/// `00 01 … 0f`.
///
/// Backups contain sessions and are available to clients, so they must not reveal the secrets.
pub(in crate::store) fn hash_secret(secret: u64) -> u64 {
    #[allow(deprecated)] // Only this deprecated hasher is guaranteed to remain SipHash-2-4.
    let mut hasher = SipHasher::new_with_keys(0x0706_0504_0302_0100, 0x0f0e_0d0c_0b0a_0908);
    hasher.write(&secret.to_le_bytes());
    hasher.finish()
}

impl Session {
    /// Returns the applied, unacknowledged batch with this sequence number. Panics if there is
    /// none.
    pub fn applied_batch(&self, sequence: u64) -> AppliedBatch {
        self.window[(sequence - self.acknowledged - 1) as usize]
    }

    /// Returns the sequence numbers, up to `last`, of the unacknowledged batches whose results are
    /// in RocksDB.
    pub fn stored_sequences_up_to(&self, last: u64) -> impl Iterator<Item = u64> + use<'_> {
        let sequences = self.acknowledged + 1..=last.min(self.sequence);
        sequences
            .filter(|&sequence| self.applied_batch(sequence).location == ResultLocation::Stored)
    }
}

#[derive(Default)]
pub(in crate::store) struct SessionTable {
    pub sessions: KeyedHashMap<u64, Session>,
    /// Maps `last_used` to the session id. The least recently used session is evicted when the
    /// table is full.
    pub by_last_used: BTreeMap<u64, u64>,
}

impl SessionTable {
    /// Loads the sessions of the group whose RocksDB keys have the numeric prefix `keyspace`.
    pub fn load(database: &Database, keyspace: u32) -> Result<SessionTable, StoreError> {
        let mut rows = database.rows(tagged_row_range(keyspace, SESSION_ROW_TAG));
        let mut table = SessionTable::default();
        while let Some((key, value)) = rows.item() {
            // The key consists of the prefix, one tag byte and the 8-byte session id.
            let Some((&id, [])) = key[PREFIX_BYTES + 1..].split_first_chunk::<8>() else {
                return Err(StoreError::corrupted("a session row has a malformed key"));
            };
            let id = u64::from_be_bytes(id);
            let session = decode_session(value)
                .ok_or_else(|| StoreError::corrupted("a session row has a malformed value"))?;
            table.by_last_used.insert(session.last_used, id);
            table.sessions.insert(id, session);
            rows.next();
        }
        rows.status()?;
        if table.by_last_used.len() != table.sessions.len() {
            return Err(StoreError::corrupted(
                "two sessions have the same last-used revision",
            ));
        }
        Ok(table)
    }

    /// Merges the *staged* sessions, those that have changed since the previous RocksDB write, into
    /// this in-memory table. Called just before the next write.
    pub fn commit(&mut self, staged_sessions: Vec<StagedSession>) {
        for staged in staged_sessions {
            if let Some(old) = self.sessions.get(&staged.id) {
                self.by_last_used.remove(&old.last_used);
            }
            if staged.evicted {
                self.sessions.remove(&staged.id);
                continue;
            }
            let session = self.sessions.entry(staged.id).or_default();
            // Append the newly applied batches, and drop those that the client has acknowledged
            // since.
            session.window.extend(&staged.added);
            let dropped = staged.acknowledged - session.acknowledged;
            session.window.drain(..dropped as usize);
            session.secret_hash = staged.secret_hash;
            session.sequence = staged.sequence;
            session.acknowledged = staged.acknowledged;
            session.last_used = staged.last_used;
            self.by_last_used.insert(session.last_used, staged.id);
        }
    }
}

/// Encodes the value of a session row, from the session's state in the table (`committed`, `None`
/// if it is new) and the later changes in `staged`. Numbers are little-endian.
///
/// ```text
/// 0             1             9          17             25          33
/// | version = 1 | secret hash | sequence | acknowledged | last used | n u32 | n × (first revision u64, count u32, location u8) |
/// ```
pub(in crate::store) fn encode_session(
    out: &mut Vec<u8>,
    staged: &StagedSession,
    committed: Option<&Session>,
) {
    out.clear();
    out.push(SESSION_VERSION);
    let numbers = [
        staged.secret_hash,
        staged.sequence,
        staged.acknowledged,
        staged.last_used,
    ];
    for number in numbers {
        out.extend_from_slice(&number.to_le_bytes());
    }
    let unacknowledged = (staged.sequence - staged.acknowledged) as usize;
    out.extend_from_slice(&(unacknowledged as u32).to_le_bytes());
    let window = committed
        .into_iter()
        .flat_map(|committed| &committed.window)
        .chain(&staged.added);
    let batch_count = committed.map_or(0, |committed| committed.window.len()) + staged.added.len();
    // Skip the oldest batches, which the client has acknowledged.
    for applied_batch in window.skip(batch_count - unacknowledged) {
        out.extend_from_slice(&applied_batch.first_revision.to_le_bytes());
        out.extend_from_slice(&applied_batch.count.to_le_bytes());
        out.push(applied_batch.location as u8);
    }
}

pub(in crate::store) fn is_valid_session(value: &[u8]) -> bool {
    decode_session(value).is_some()
}

fn decode_session(value: &[u8]) -> Option<Session> {
    // The offsets are those in the diagram at `encode_session`.
    let (header, window) = value.split_first_chunk::<SESSION_HEADER_BYTES>()?;
    let u64_at = |offset: usize| {
        u64::from_le_bytes(
            header[offset..offset + 8]
                .try_into()
                .expect("the slice has 8 bytes"),
        )
    };
    let length = u32::from_le_bytes(header[33..37].try_into().expect("the slice has 4 bytes"));
    let session = Session {
        secret_hash: u64_at(1),
        sequence: u64_at(9),
        acknowledged: u64_at(17),
        last_used: u64_at(25),
        window: window
            .chunks(APPLIED_BATCH_BYTES)
            .map(decode_applied_batch)
            .collect::<Option<_>>()?,
    };
    let is_consistent = session.window.len() == length as usize
        && session.sequence.checked_sub(session.acknowledged) == Some(u64::from(length));
    (header[0] == SESSION_VERSION && is_consistent).then_some(session)
}

fn decode_applied_batch(entry: &[u8]) -> Option<AppliedBatch> {
    let (first_revision, rest) = entry.split_first_chunk::<8>()?;
    let (count, rest) = rest.split_first_chunk::<4>()?;
    let location = match rest {
        [0] => ResultLocation::Implied,
        [1] => ResultLocation::Stored,
        [2] => ResultLocation::Discarded,
        _ => return None,
    };
    Some(AppliedBatch {
        first_revision: u64::from_le_bytes(*first_revision),
        count: u32::from_le_bytes(*count),
        location,
    })
}

#[cfg(test)]
mod tests {
    /// The test vector of the reference implementation. A different hash would lock all clients out
    /// of their sessions.
    #[test]
    fn hash_secret_matches_the_siphash_2_4_test_vector() {
        assert_eq!(
            super::hash_secret(0x0706_0504_0302_0100),
            0x93f5_f579_9a93_2462
        );
    }
}

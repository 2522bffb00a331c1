//! The session table of one group, which makes retried batches apply exactly once (Raft thesis,
//! §6.3). It is held in memory, and written atomically with the data.
//!
//! A session's id is the revision of its registration. Ids can be guessed, so each batch must also
//! carry the secret that was registered. For each unacknowledged batch, the table holds the first
//! revision. Results that cannot be derived from that revision are stored in RocksDB, and are read
//! when a duplicate arrives.

use std::collections::{BTreeMap, VecDeque};
use std::hash::Hasher;
#[allow(deprecated)]
use std::hash::SipHasher;

use rocksdb::ReadOptions;
use rustc_hash::FxHashMap;

use super::StoreError;
use super::database::Database;
use super::drafts::Draft;
use super::keys::{PREFIX_BYTES, SESSION_HEAD, session_prefix};

const HEAD_VERSION: u8 = 1;
const HEAD_BYTES: usize = 37;
const ENTRY_BYTES: usize = 13;

/// Where the results of an applied batch can be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kept {
    /// The results can be derived from the first revision.
    Plain = 0,
    /// The results are in RocksDB, keyed by session id and sequence number.
    Stored = 1,
    /// The results were too large to store.
    Nowhere = 2,
}

/// An applied batch that the client has not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) first_revision: u64,
    pub(super) count: u32,
    pub(super) kept: Kept,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Session {
    pub(super) proof: u64,
    /// The sequence number of the last applied batch.
    pub(super) sequence: u64,
    pub(super) acknowledged: u64,
    /// The first revision of the last batch that used the session, whether or not it was applied.
    /// It is unique among sessions.
    pub(super) last_used: u64,
    /// The batches from `acknowledged + 1` to `sequence`.
    pub(super) window: VecDeque<Answer>,
}

/// Returns a one-way hash of a session secret: SipHash-2-4 of its eight bytes, with the key bytes 0
/// to 15.
///
/// Backups contain sessions and are available to clients, so they must not reveal the secrets.
pub(super) fn proof(secret: u64) -> u64 {
    #[allow(deprecated)] // Only this deprecated hasher is guaranteed to remain SipHash-2-4.
    let mut hasher = SipHasher::new_with_keys(0x0706_0504_0302_0100, 0x0f0e_0d0c_0b0a_0908);
    hasher.write(&secret.to_le_bytes());
    hasher.finish()
}

impl Session {
    /// Returns the entry for an applied, unacknowledged batch.
    pub(super) fn answer(&self, sequence: u64) -> Answer {
        self.window[(sequence - self.acknowledged - 1) as usize]
    }

    /// Returns the sequence numbers up to `last` whose results are in RocksDB.
    pub(super) fn stored_up_to(&self, last: u64) -> impl Iterator<Item = u64> + use<'_> {
        let sequences = self.acknowledged + 1..=last.min(self.sequence);
        sequences.filter(|&sequence| self.answer(sequence).kept == Kept::Stored)
    }
}

#[derive(Default)]
pub(super) struct SessionTable {
    pub(super) sessions: FxHashMap<u64, Session>,
    /// Maps `last_used` to the session id. The first session is evicted when the table is full.
    pub(super) order: BTreeMap<u64, u64>,
}

impl SessionTable {
    pub(super) fn load(database: &Database, space: u32) -> Result<SessionTable, StoreError> {
        let prefix = session_prefix(space);
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound([&prefix[..], &[SESSION_HEAD]].concat());
        options.set_iterate_upper_bound([&prefix[..], &[SESSION_HEAD + 1]].concat());
        let mut heads = database.db.raw_iterator_opt(options);
        let mut table = SessionTable::default();
        heads.seek_to_first();
        while let Some((key, value)) = heads.item() {
            let Some((&id, [])) = key[PREFIX_BYTES + 1..].split_first_chunk::<8>() else {
                return Err(StoreError::damaged("a session row has a malformed key"));
            };
            let id = u64::from_be_bytes(id);
            let session = decode_head(value)
                .ok_or_else(|| StoreError::damaged("a session row has a malformed value"))?;
            table.order.insert(session.last_used, id);
            table.sessions.insert(id, session);
            heads.next();
        }
        heads.status()?;
        if table.order.len() != table.sessions.len() {
            return Err(StoreError::damaged("two sessions have the same last-used revision"));
        }
        Ok(table)
    }

    /// Commits the staged sessions of an apply batch that is being closed.
    pub(super) fn commit(&mut self, drafts: Vec<Draft>) {
        for draft in drafts {
            if let Some(old) = self.sessions.get(&draft.id) {
                self.order.remove(&old.last_used);
            }
            if draft.evicted {
                self.sessions.remove(&draft.id);
                continue;
            }
            let session = self.sessions.entry(draft.id).or_default();
            session.window.extend(&draft.added);
            let dropped = draft.acknowledged - session.acknowledged;
            session.window.drain(..dropped as usize);
            session.proof = draft.proof;
            session.sequence = draft.sequence;
            session.acknowledged = draft.acknowledged;
            session.last_used = draft.last_used;
            self.order.insert(session.last_used, draft.id);
        }
    }
}

/// Encodes the value of a session row. Numbers are little-endian.
///
/// ```text
/// 0             1             9          17             25          33
/// | version = 1 | secret hash | sequence | acknowledged | last used | n u32 | n × (first revision u64, count u32, location u8) |
/// ```
pub(super) fn encode_head(out: &mut Vec<u8>, draft: &Draft, base: Option<&Session>) {
    out.clear();
    out.push(HEAD_VERSION);
    let numbers = [
        draft.proof,
        draft.sequence,
        draft.acknowledged,
        draft.last_used,
    ];
    for number in numbers {
        out.extend_from_slice(&number.to_le_bytes());
    }
    let unacknowledged = (draft.sequence - draft.acknowledged) as usize;
    out.extend_from_slice(&(unacknowledged as u32).to_le_bytes());
    let window = base
        .into_iter()
        .flat_map(|base| &base.window)
        .chain(&draft.added);
    let total = base.map_or(0, |base| base.window.len()) + draft.added.len();
    for answer in window.skip(total - unacknowledged) {
        out.extend_from_slice(&answer.first_revision.to_le_bytes());
        out.extend_from_slice(&answer.count.to_le_bytes());
        out.push(answer.kept as u8);
    }
}

pub(super) fn is_session(value: &[u8]) -> bool {
    decode_head(value).is_some()
}

fn decode_head(value: &[u8]) -> Option<Session> {
    let (head, window) = value.split_first_chunk::<HEAD_BYTES>()?;
    let number = |at: usize| u64::from_le_bytes(head[at..at + 8].try_into().expect("the slice has 8 bytes"));
    let length = u32::from_le_bytes(head[33..37].try_into().expect("the slice has 4 bytes"));
    let session = Session {
        proof: number(1),
        sequence: number(9),
        acknowledged: number(17),
        last_used: number(25),
        window: window
            .chunks(ENTRY_BYTES)
            .map(decode_answer)
            .collect::<Option<_>>()?,
    };
    let whole = session.window.len() == length as usize
        && session.sequence.checked_sub(session.acknowledged) == Some(u64::from(length));
    (head[0] == HEAD_VERSION && whole).then_some(session)
}

fn decode_answer(entry: &[u8]) -> Option<Answer> {
    let (first_revision, rest) = entry.split_first_chunk::<8>()?;
    let (count, rest) = rest.split_first_chunk::<4>()?;
    let kept = match rest {
        [0] => Kept::Plain,
        [1] => Kept::Stored,
        [2] => Kept::Nowhere,
        _ => return None,
    };
    Some(Answer {
        first_revision: u64::from_le_bytes(*first_revision),
        count: u32::from_le_bytes(*count),
        kept,
    })
}

#[cfg(test)]
mod tests {
    /// The test vector of the reference implementation. A different hash would lock all clients out
    /// of their sessions.
    #[test]
    fn a_proof_is_siphash_2_4() {
        assert_eq!(super::proof(0x0706_0504_0302_0100), 0x93f5_f579_9a93_2462);
    }
}

//! Builders for the three things that a `Batch`, one write request to the WAL, can hold: log
//! entries, Raft hard states and Raft membership configurations.

use std::ops::RangeInclusive;

use eraft_core::record::{self, Header, KIND_COMMANDS};
use eraft_core::wal::{Base, Batch, HardState};

// The Raft groups that share a WAL in the tests.
pub const GROUP_1: u32 = 1;
pub const GROUP_2: u32 = 2;
pub const GROUP_3: u32 = 3;
pub const ALL_GROUPS: [u32; 3] = [GROUP_1, GROUP_2, GROUP_3];

const DEFAULT_PAYLOAD_BYTES: usize = 100;
/// The size of a record with the default payload, including its header and padding.
pub const ENTRY_BYTES: usize = 160;
/// Arbitrary, because the WAL does not look for commands in a payload.
const COMMANDS_PER_ENTRY: u64 = 2;

/// Consecutive log entries of one group. Their contents depend only on these fields.
#[derive(Clone, Copy)]
pub struct Entries {
    pub group: u32,
    first_index: u64,
    last_index: u64,
    term: u64,
    payload_bytes: usize,
}

pub fn entries(group: u32, indexes: RangeInclusive<u64>) -> Entries {
    Entries {
        group,
        first_index: *indexes.start(),
        last_index: *indexes.end(),
        term: 1,
        payload_bytes: DEFAULT_PAYLOAD_BYTES,
    }
}

pub fn entry(group: u32, index: u64) -> Entries {
    entries(group, index..=index)
}

impl Entries {
    pub fn term(self, term: u64) -> Self {
        Self { term, ..self }
    }

    pub fn payload_bytes(self, payload_bytes: usize) -> Self {
        Self {
            payload_bytes,
            ..self
        }
    }

    pub fn indexes(self) -> RangeInclusive<u64> {
        self.first_index..=self.last_index
    }

    /// Returns the concatenated records.
    pub fn encode(self) -> Vec<u8> {
        let encode_one = |index: u64| {
            // Varies the payload, so that a test notices if the WAL mixes up two entries.
            let arbitrary_mask = index ^ (self.term << 3) ^ u64::from(self.group);
            let payload: Vec<u8> = (0..self.payload_bytes as u64)
                .map(|i| (i ^ arbitrary_mask) as u8)
                .collect();
            record::build(&payload, &self.header(index))
        };
        self.indexes().flat_map(encode_one).collect()
    }

    /// Encodes a single entry, with `payload` instead of the generated payload.
    pub fn encode_with_payload(self, payload: &[u8]) -> Vec<u8> {
        assert_eq!(self.first_index, self.last_index);
        record::build(payload, &self.header(self.last_index))
    }

    /// Returns the position of the last entry: its index, term and timestamp, and the revision that
    /// follows it. If the log were compacted through this entry, that would be the log's `Base`.
    pub fn last_position(self) -> Base {
        position_of(&self.header(self.last_index))
    }

    fn header(self, index: u64) -> Header {
        Header {
            kind: KIND_COMMANDS,
            group: self.group,
            index,
            term: self.term,
            // An arbitrary timestamp that grows along the log.
            time: self.term * 1000 + index,
            first_revision: index * COMMANDS_PER_ENTRY,
            count: COMMANDS_PER_ENTRY as _,
        }
    }
}

pub fn position_of(header: &Header) -> Base {
    Base {
        index: header.index,
        term: header.term,
        time: header.time,
        next_revision: header.next_revision(),
    }
}

impl From<Entries> for Batch {
    fn from(entries: Entries) -> Batch {
        batch_of_encoded_entries(entries.encode())
    }
}

pub fn batch_of_encoded_entries(records: Vec<u8>) -> Batch {
    Batch {
        records,
        ..Batch::default()
    }
}

#[derive(Clone, Copy)]
pub struct GroupHardState {
    pub group: u32,
    pub hard_state: HardState,
}

/// Returns a builder for a hard state whose term, vote and commit index are zero.
pub fn hard_state(group: u32) -> GroupHardState {
    GroupHardState {
        group,
        hard_state: HardState::default(),
    }
}

impl GroupHardState {
    pub fn term(mut self, term: u64) -> Self {
        self.hard_state.term = term;
        self
    }

    pub fn vote_for(mut self, candidate: u64) -> Self {
        self.hard_state.vote = std::num::NonZeroU64::new(candidate);
        self
    }

    pub fn commit(mut self, index: u64) -> Self {
        self.hard_state.commit = index;
        self
    }
}

impl From<GroupHardState> for Batch {
    fn from(state: GroupHardState) -> Batch {
        Batch {
            hard_states: vec![(state.group, state.hard_state)],
            ..Batch::default()
        }
    }
}

/// A membership configuration. The WAL does not interpret its bytes.
#[derive(Clone)]
pub struct Configuration {
    group: u32,
    /// The log index at which the configuration takes effect.
    index: u64,
    bytes: Vec<u8>,
}

pub fn configuration(group: u32, bytes: &[u8]) -> Configuration {
    Configuration {
        group,
        index: 1,
        bytes: bytes.to_vec(),
    }
}

impl Configuration {
    pub fn at_index(self, index: u64) -> Self {
        Self { index, ..self }
    }

    pub fn index_and_bytes(&self) -> (u64, Vec<u8>) {
        (self.index, self.bytes.clone())
    }
}

impl From<Configuration> for Batch {
    fn from(conf: Configuration) -> Batch {
        Batch {
            confs: vec![(conf.group, conf.index, conf.bytes)],
            ..Batch::default()
        }
    }
}

pub trait Combine: Into<Batch> {
    /// Returns one batch with the contents of both `self` and `other`.
    fn and(self, other: impl Into<Batch>) -> Batch {
        let (mut batch, other): (Batch, Batch) = (self.into(), other.into());
        batch.records.extend(other.records);
        batch.hard_states.extend(other.hard_states);
        batch.confs.extend(other.confs);
        batch
    }
}

impl<T: Into<Batch>> Combine for T {}

/// Lets a test write `term(2).starting_at_index(1)` instead of the (index, term) pair `(1, 2)`.
pub struct Term(u64);

pub fn term(term: u64) -> Term {
    Term(term)
}

impl Term {
    /// Returns an element of `GroupState::term_runs`, which lists (first index, term) for each term
    /// in a log.
    pub fn starting_at_index(self, index: u64) -> (u64, u64) {
        (index, self.0)
    }
}

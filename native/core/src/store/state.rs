//! The metadata rows of a group: its keyspaces, key range and applied position, and the tombstone
//! that remains after its removal.

use rocksdb::DB;

use super::database::metadata_of;
use super::keys::{group_of_state, group_of_tombstone};
use super::{Applied, Scope, StoreError};

const VERSION: u8 = 2;
const FIXED_BYTES: usize = 62;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    /// The keyspace of the data and timers. Other groups may share it.
    pub(super) data: u32,
    pub(super) home: u32,
    pub(super) scope: Scope,
    pub(super) applied: Applied,
}

impl State {
    /// Encodes the state. Numbers are little-endian.
    ///
    /// ```text
    /// 0             1                   5                      9           10                 12               14
    /// | version = 2 | data keyspace u32 | session keyspace u32 | system u8 | start length u16 | end length u16 | applied, 48 bytes | start … | end … |
    /// ```
    pub(super) fn encode(&self) -> Vec<u8> {
        let Scope { start, end, system } = &self.scope;
        let mut value = vec![VERSION];
        value.extend_from_slice(&self.data.to_le_bytes());
        value.extend_from_slice(&self.home.to_le_bytes());
        value.push(u8::from(*system));
        for key in [start, end] {
            value.extend_from_slice(&(key.len() as u16).to_le_bytes());
        }
        value.extend_from_slice(&encode_applied(self.applied));
        value.extend_from_slice(start);
        value.extend_from_slice(end);
        value
    }

    pub(super) fn decode(value: &[u8]) -> Result<State, StoreError> {
        let damaged = || StoreError::damaged("a group state row is malformed");
        let (fixed, keys) = value.split_at_checked(FIXED_BYTES).ok_or_else(damaged)?;
        let small =
            |at: usize| u32::from_le_bytes(fixed[at..at + 4].try_into().expect("the slice has 4 bytes"));
        let length = |at: usize| usize::from(u16::from_le_bytes([fixed[at], fixed[at + 1]]));
        let (start, end) = keys.split_at_checked(length(10)).ok_or_else(damaged)?;
        if fixed[0] != VERSION || fixed[9] > 1 || end.len() != length(12) {
            return Err(damaged());
        }
        Ok(State {
            data: small(1),
            home: small(5),
            scope: Scope {
                start: start.to_vec(),
                end: end.to_vec(),
                system: fixed[9] == 1,
            },
            applied: decode_applied(&fixed[14..]),
        })
    }
}

/// Encodes `| index u64 | term u64 | log time u64 | revision u64 | cluster id, 16 bytes |`. Numbers
/// are little-endian.
pub(super) fn encode_applied(applied: Applied) -> [u8; 48] {
    let mut value = [0; 48];
    let numbers = [applied.index, applied.term, applied.time, applied.revision];
    for (at, number) in numbers.into_iter().enumerate() {
        value[at * 8..at * 8 + 8].copy_from_slice(&number.to_le_bytes());
    }
    value[32..].copy_from_slice(&applied.cluster);
    value
}

fn decode_applied(value: &[u8]) -> Applied {
    let number = |at: usize| u64::from_le_bytes(value[at..at + 8].try_into().expect("the slice has 8 bytes"));
    Applied {
        index: number(0),
        term: number(8),
        time: number(16),
        revision: number(24),
        cluster: value[32..48].try_into().expect("16 bytes"),
    }
}

/// Returns the id and state of every group in the store.
pub(super) fn groups_of(db: &DB) -> Result<Vec<(u32, State)>, StoreError> {
    let rows = metadata_of(db)?.into_iter();
    let groups =
        rows.filter_map(|(key, value)| Some((group_of_state(&key)?, State::decode(&value))));
    groups.map(|(group, state)| Ok((group, state?))).collect()
}

/// Records that a group's replicas with ids up to `replica_id` were removed from this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tombstone {
    pub(super) replica: u64,
    /// True until the replica's log and snapshots are deleted.
    pub(super) is_underway: bool,
}

impl Tombstone {
    /// Encodes `| replica id u64 LE | 1 if in progress, u8 |`.
    pub(super) fn encode(&self) -> [u8; 9] {
        let mut value = [u8::from(self.is_underway); 9];
        value[..8].copy_from_slice(&self.replica.to_le_bytes());
        value
    }

    pub(super) fn decode(value: &[u8]) -> Result<Tombstone, StoreError> {
        let (replica, rest) = value
            .split_first_chunk::<8>()
            .filter(|(_, rest)| rest.len() == 1)
            .ok_or_else(|| StoreError::damaged("a tombstone row is malformed"))?;
        Ok(Tombstone {
            replica: u64::from_le_bytes(*replica),
            is_underway: rest[0] != 0,
        })
    }
}

pub(super) fn tombstones_of(db: &DB) -> Result<Vec<(u32, Tombstone)>, StoreError> {
    let rows = metadata_of(db)?.into_iter();
    let found = rows
        .filter_map(|(key, value)| Some((group_of_tombstone(&key)?, Tombstone::decode(&value))));
    found.map(|(group, stone)| Ok((group, stone?))).collect()
}

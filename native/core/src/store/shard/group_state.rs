//! The metadata rows of a Raft group in RocksDB: its `GroupState`, and the `Tombstone` that remains
//! after its replica is removed from this node.

use rocksdb::DB;

use super::descriptor::RangeDescriptor;
use crate::bytes::{nonzero, put_u64, split_u64, u32_at, u64_at};
use crate::store::db::database::read_group_rows;
use crate::store::db::keys::{parse_state_key, parse_tombstone_key, state_key};
use crate::store::db::write_batch::WriteBatchBuilder;
use crate::store::{AppliedPosition, KeyRange, RealTime, StoreError};

const FORMAT_VERSION: u8 = 2;
/// The size of an encoded `GroupState` without its start and end keys.
const FIXED_BYTES: usize = 78;

/// Where a group's rows are stored, and how far it has applied its log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupState {
    /// The keyspace of the key-value data, and of the timers that expire keys. A split copies no
    /// data, so the groups that result from it share this keyspace.
    pub(in crate::store) data_keyspace: u32,
    /// The keyspace of all rows that belong to this group alone, such as its client sessions,
    /// transaction locks, and the recent changes that it keeps for watchers.
    pub(in crate::store) group_keyspace: u32,
    /// The keys that the group serves.
    pub(in crate::store) key_range: KeyRange,
    pub(in crate::store) applied: AppliedPosition,
}

impl GroupState {
    /// Encodes the state. Numbers are little-endian.
    ///
    /// ```text
    /// offset  field
    ///      0  format version, u8
    ///      1  data keyspace, u32
    ///      5  group keyspace, u32
    ///      9  1 for a system range and 0 otherwise, u8
    ///     10  length of the start key, u16
    ///     12  length of the end key, u16
    ///     14  applied position (see `encode_applied`)
    ///     78  start key, then end key
    /// ```
    pub fn encode(&self) -> Vec<u8> {
        let KeyRange { start, end, system } = &self.key_range;
        let mut value = vec![FORMAT_VERSION];
        value.extend_from_slice(&self.data_keyspace.to_le_bytes());
        value.extend_from_slice(&self.group_keyspace.to_le_bytes());
        value.push(u8::from(*system));
        for key in [start, end] {
            value.extend_from_slice(&(key.len() as u16).to_le_bytes());
        }
        value.extend_from_slice(&encode_applied(self.applied));
        value.extend_from_slice(start);
        value.extend_from_slice(end);
        value
    }

    pub fn decode(value: &[u8]) -> Result<GroupState, StoreError> {
        let corrupted = || StoreError::corrupted("a group state row is malformed");
        let (fixed, keys) = value.split_at_checked(FIXED_BYTES).ok_or_else(corrupted)?;
        let u16_at =
            |offset: usize| usize::from(u16::from_le_bytes([fixed[offset], fixed[offset + 1]]));
        let (start, end) = keys.split_at_checked(u16_at(10)).ok_or_else(corrupted)?;
        if fixed[0] != FORMAT_VERSION || fixed[9] > 1 || end.len() != u16_at(12) {
            return Err(corrupted());
        }
        Ok(GroupState {
            data_keyspace: u32_at(fixed, 1),
            group_keyspace: u32_at(fixed, 5),
            key_range: KeyRange {
                start: start.to_vec(),
                end: end.to_vec(),
                system: fixed[9] == 1,
            },
            applied: decode_applied(&fixed[14..]),
        })
    }
}

/// Encodes the fields below. Numbers are little-endian.
///
/// ```text
/// | index u64 | term u64 | log time u64 | revision u64 | cluster id, 16 bytes |
/// | downtime u64 | Unix time u64 |
/// ```
pub(in crate::store) fn encode_applied(applied: AppliedPosition) -> [u8; 64] {
    let mut value = [0; 64];
    let numbers = [applied.index, applied.term, applied.time, applied.revision];
    for (index, number) in numbers.into_iter().enumerate() {
        put_u64(&mut value, index * 8, number);
    }
    value[32..48].copy_from_slice(&applied.cluster_id.unwrap_or_default());
    put_u64(&mut value, 48, applied.real_time.downtime);
    put_u64(&mut value, 56, applied.real_time.unix_time.unwrap_or(0));
    value
}

fn decode_applied(value: &[u8]) -> AppliedPosition {
    AppliedPosition {
        index: u64_at(value, 0),
        term: u64_at(value, 8),
        time: u64_at(value, 16),
        real_time: RealTime {
            downtime: u64_at(value, 48),
            unix_time: nonzero(u64_at(value, 56)),
        },
        revision: u64_at(value, 24),
        cluster_id: nonzero(value[32..48].try_into().expect("16 bytes")),
    }
}

/// Returns the id and state of every group in the store.
pub(in crate::store) fn read_group_states(db: &DB) -> Result<Vec<(u32, GroupState)>, StoreError> {
    read_group_rows(db, parse_state_key, GroupState::decode)
}

/// Records that a group's replicas with ids up to `replica_id` were removed from this node, so that
/// they are not created again. A replica that is later added to the node has a higher id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tombstone {
    pub replica_id: u64,
    /// True until the replica's log and snapshots are deleted.
    pub is_removal_in_progress: bool,
}

impl Tombstone {
    /// Encodes `| replica id u64 LE | 1 if the removal is in progress, u8 |`.
    pub fn encode(&self) -> [u8; 9] {
        let mut value = [0; 9];
        value[..8].copy_from_slice(&self.replica_id.to_le_bytes());
        value[8] = u8::from(self.is_removal_in_progress);
        value
    }

    pub fn decode(value: &[u8]) -> Result<Tombstone, StoreError> {
        let (replica_id, rest) = split_u64(value)
            .filter(|(_, rest)| rest.len() == 1)
            .ok_or_else(|| StoreError::corrupted("a tombstone row is malformed"))?;
        Ok(Tombstone {
            replica_id,
            is_removal_in_progress: rest[0] != 0,
        })
    }
}

pub(in crate::store) fn read_tombstones(db: &DB) -> Result<Vec<(u32, Tombstone)>, StoreError> {
    read_group_rows(db, parse_tombstone_key, Tombstone::decode)
}

/// Adds the row with a group's `GroupState` to `batch`.
pub(in crate::store) fn put_group_state(
    batch: &mut WriteBatchBuilder,
    group: u32,
    descriptor: &RangeDescriptor,
    applied: AppliedPosition,
) {
    let state = GroupState {
        data_keyspace: descriptor.data_keyspace.id(),
        group_keyspace: descriptor.group_keyspace.id(),
        key_range: KeyRange::clone(&descriptor.key_range),
        applied,
    };
    batch.put_metadata(&state_key(group), &state.encode());
}

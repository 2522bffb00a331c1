//! Finds rows that no Raft group owns, when the store is opened. They remain if the node crashes
//! before it has deleted obsolete data, such as that of a removed replica or the data that a
//! snapshot has replaced.

use rocksdb::DBRawIterator;
use rustc_hash::FxHashSet;

use super::keys::{
    KEYSPACE_ID_BYTES, METADATA_KEYSPACE, RowRange, client_row_ranges, group_row_range,
    keyspace_end,
};
use super::large_rows::with_bodies;
use crate::store::StoreError;
use crate::store::shard::group_state::GroupState;

/// Returns a (keyspace id, range) pair for each range of orphaned rows. The range is `None` if the
/// whole keyspace is orphaned. `groups` has the id and state of each group. Costs one seek per
/// range, and does not scan `rows`, which are those of one column family.
pub(in crate::store) fn find_orphans(
    mut rows: DBRawIterator<'_>,
    groups: &[(u32, GroupState)],
) -> Result<Vec<(u32, Option<RowRange>)>, StoreError> {
    let states = groups.iter().map(|(_, state)| state);
    let used_keyspaces: FxHashSet<u32> = states
        .clone()
        .flat_map(|state| [state.data_keyspace, state.group_keyspace])
        .collect();
    // Groups may share a data keyspace, in which each owns the data and expiry timers of its key
    // range. The group keyspace holds the bookkeeping of one group, such as its client sessions.
    let mut owned_ranges: Vec<RowRange> = states
        .flat_map(|state| {
            client_row_ranges(state.data_keyspace, &state.key_range)
                .into_iter()
                .chain([group_row_range(state.group_keyspace)])
        })
        .flat_map(with_bodies)
        .collect();
    owned_ranges.sort_unstable();
    let mut orphans = Vec::new();
    rows.seek(keyspace_end(METADATA_KEYSPACE));
    while let Some(key) = rows.key() {
        let Some((&id_bytes, _)) = key.split_first_chunk::<KEYSPACE_ID_BYTES>() else {
            return Err(StoreError::corrupted(
                "a row key is too short to hold a keyspace id",
            ));
        };
        let keyspace_id = u32::from_be_bytes(id_bytes);
        let next_index = owned_ranges.partition_point(|(from, _)| &from[..] <= key);
        let preceding = next_index.checked_sub(1).map(|index| &owned_ranges[index]);
        // The row is in an owned range, in an unused keyspace, or in a gap between owned ranges. In
        // each case, continue at the end of that range.
        let end = if let Some((_, end)) = preceding.filter(|(_, end)| key < &end[..]) {
            end.clone()
        } else if !used_keyspaces.contains(&keyspace_id) {
            orphans.push((keyspace_id, None));
            keyspace_end(keyspace_id).to_vec()
        } else {
            // The gap extends to the next owned range of this keyspace, or to the keyspace's end.
            let gap_end = match owned_ranges.get(next_index) {
                Some((from, _)) if from.starts_with(&id_bytes) => from.clone(),
                _ => keyspace_end(keyspace_id).to_vec(),
            };
            orphans.push((keyspace_id, Some((key.to_vec(), gap_end.clone()))));
            gap_end
        };
        rows.seek(end);
    }
    rows.status()?;
    Ok(orphans)
}

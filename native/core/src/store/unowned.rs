//! Finds rows that no group owns. They remain if the node crashes before it has deleted a replaced,
//! discarded or removed state.

use rocksdb::DB;
use rustc_hash::FxHashSet;

use super::StoreError;
use super::keys::{Rows, SPACE_BYTES, keyed_rows, session_rows, space_end};
use super::state::State;

/// Returns the keyspaces that contain orphaned rows. Each comes with the orphaned range, or with
/// `None` if no group uses the keyspace. Costs one seek per owned range, and does not scan the
/// rows.
pub(super) fn unowned(
    db: &DB,
    groups: &[(u32, State)],
) -> Result<Vec<(u32, Option<Rows>)>, StoreError> {
    let states = groups.iter().map(|(_, state)| state);
    let spaces: FxHashSet<u32> = states.clone().flat_map(|s| [s.data, s.home]).collect();
    let mut owned: Vec<Rows> = states
        .flat_map(|s| {
            keyed_rows(s.data, &s.scope)
                .into_iter()
                .chain([session_rows(s.home)])
        })
        .collect();
    owned.sort_unstable();
    let mut found = Vec::new();
    let mut rows = db.raw_iterator();
    rows.seek(space_end(0));
    while let Some(key) = rows.key() {
        let Some((&space, _)) = key.split_first_chunk::<SPACE_BYTES>() else {
            return Err(StoreError::damaged("a row key is too short to hold a keyspace id"));
        };
        let number = u32::from_be_bytes(space);
        let next = owned.partition_point(|(from, _)| &from[..] <= key);
        let owner = next.checked_sub(1).map(|at| &owned[at]);
        let end = if let Some((_, end)) = owner.filter(|(_, end)| key < &end[..]) {
            end.clone()
        } else if !spaces.contains(&number) {
            found.push((number, None));
            space_end(number).to_vec()
        } else {
            let next = owned.get(next).map(|(from, _)| from);
            let end = next.filter(|from| from.starts_with(&space));
            let end = end.map_or(space_end(number).to_vec(), Clone::clone);
            found.push((number, Some((key.to_vec(), end.clone()))));
            end
        };
        rows.seek(end);
    }
    rows.status()?;
    Ok(found)
}

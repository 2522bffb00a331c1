//! Receives snapshots from peers, one at a time per group. A partly received snapshot survives a
//! restart.

use std::path::Path;

use super::{PART_SUFFIX, Work, file, folder, snapshot_error, tidy, with_suffix};
use crate::engine::core::Core;
use crate::engine::error::EngineError;
use crate::engine::lock::io_error;
use crate::snapshot::{Reader, Received, Receiver, SnapshotError, snapshot_of};
use crate::store::Store;

/// The number of the next part to send, encoded as the response payload.
type Next = [u8; 4];

/// Starts receiving a snapshot, or resumes if parts of it are on disk. Returns the number of the
/// next part to send, which equals the part count if the snapshot is complete.
pub(super) fn begin(
    core: &Core,
    work: &mut Work,
    group: u32,
    announced: Received,
) -> Result<Next, EngineError> {
    let known = core.snapshots.catalog.lock().find(&announced.id).cloned();
    if let Some(known) = known {
        let header = known.header();
        let same = (
            header.group,
            header.index,
            header.term,
            known.parts(),
            known.bytes(),
        ) == (
            group,
            announced.index,
            announced.term,
            announced.parts,
            announced.bytes,
        );
        return match same {
            true => Ok(announced.parts.to_le_bytes()),
            false => Err(EngineError::bad_request(
                "a different snapshot with this id already exists",
            )),
        };
    }
    let applied = core.store.applied(group).index;
    if announced.index <= applied {
        return Err(EngineError::bad_request(format!(
            "the snapshot at index {} is obsolete: index {applied} is already applied",
            announced.index
        )));
    }
    work.receiving.remove(&group);
    core.snapshots.receiving.lock().remove(&group);
    let folder = folder(&core.dir);
    core.fs
        .create_dir(&folder)
        .map_err(|e| io_error(&folder, &e))?;
    let path = file(&core.dir, (group, announced.index, announced.term));
    let part_path = with_suffix(&path, PART_SUFFIX);
    remove_others(core, group, &part_path)?;
    let receiver = Receiver::begin(&*core.fs, &path, &part_path, announced, &mut |(
        key,
        value,
    )| {
        Store::is_row(key, value)
    });
    let receiver = receiver.map_err(|e| snapshot_error(&e))?;
    let place = (receiver.announced().index, part_path);
    core.snapshots.receiving.lock().insert(group, place);
    take_over(core, work, group, receiver)
}

/// Stops receiving the group's snapshot and deletes the partial file.
pub(super) fn give_up(core: &Core, work: &mut Work, group: u32) {
    if let Some((_, path)) = core.snapshots.receiving.lock().remove(&group) {
        work.receiving.remove(&group);
        let _ = core.fs.remove(&path); // a leftover is deleted at the next start
    }
}

/// Deletes the group's partial files other than `partial_path`.
fn remove_others(core: &Core, group: u32, part_path: &Path) -> Result<(), EngineError> {
    let folder = folder(&core.dir);
    let names = core.fs.list(&folder).map_err(|e| io_error(&folder, &e))?;
    for name in &names {
        let part = name.strip_suffix(PART_SUFFIX).and_then(snapshot_of);
        let path = folder.join(name);
        if part.is_some_and(|(of, ..)| of == group) && path != part_path {
            core.fs.remove(&path).map_err(|e| io_error(&path, &e))?;
        }
    }
    Ok(())
}

/// Verifies and writes part `number`. Returns the same as `begin`.
pub(super) fn part(
    core: &Core,
    work: &mut Work,
    group: u32,
    (number, bytes): (u32, &[u8]),
) -> Result<Next, EngineError> {
    let Some(mut receiver) = work.receiving.remove(&group) else {
        return Err(EngineError::bad_request("no snapshot is being received"));
    };
    let fs = &*core.fs;
    match receiver.part(fs, number, bytes, &mut |(key, value)| {
        Store::is_row(key, value)
    }) {
        Ok(()) => take_over(core, work, group, receiver),
        Err(error) => {
            // A rejected part leaves the receiver usable. After a disk error, the sender must call
            // `begin` again.
            if matches!(
                error,
                SnapshotError::Refused { .. } | SnapshotError::Damaged { .. }
            ) {
                work.receiving.insert(group, receiver);
            }
            Err(snapshot_error(&error))
        }
    }
}

/// Adds the snapshot to the catalog if it is complete, and otherwise keeps the receiver for the
/// next part.
fn take_over(
    core: &Core,
    work: &mut Work,
    group: u32,
    receiver: Receiver,
) -> Result<Next, EngineError> {
    let next = receiver.next();
    if receiver.is_done() {
        let Received { index, term, .. } = *receiver.announced();
        let reader = Reader::open(&*core.fs, &file(&core.dir, (group, index, term)))
            .map_err(|e| snapshot_error(&e))?;
        core.snapshots.receiving.lock().remove(&group);
        core.snapshots.catalog.lock().add(reader);
        tidy(core);
    } else {
        work.receiving.insert(group, receiver);
    }
    Ok(next.to_le_bytes())
}

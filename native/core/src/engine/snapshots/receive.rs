//! Receives snapshots from peers, one at a time per group. The sender first describes the snapshot
//! in an `Announcement`, and then sends its *parts* in order: the header, each chunk and the
//! trailer. A partly received snapshot survives a restart.
//!
//! A transfer is recorded twice. `worker.receiving` holds its `Receiver`, for the snapshot thread
//! only. `core.snapshots.receiving` holds its index and file, so that other threads can see when it
//! has become obsolete.

use std::path::Path;

use super::{
    RECEIVING_SUFFIX, Worker, delete_dropped_files, snapshot_dir_path, snapshot_error,
    snapshot_path, with_suffix,
};
use crate::engine::core::Core;
use crate::engine::error::EngineError;
use crate::engine::lock::io_error;
use crate::snapshot::{Announcement, Reader, Receiver, SnapshotError, snapshot_key_from_name};
use crate::store::Store;

/// The number of the next part to send, encoded as the response payload.
type NextPartNumber = [u8; 4];

/// Starts receiving a snapshot, or resumes if parts of it are on disk. Replaces any other transfer
/// of the group. Returns the number of the next part to send, which equals the part count if the
/// snapshot is complete.
pub(super) fn begin(
    core: &Core,
    worker: &mut Worker,
    group: u32,
    announcement: Announcement,
) -> Result<NextPartNumber, EngineError> {
    // The catalog lists the complete snapshots on disk.
    let existing = core
        .snapshots
        .catalog
        .lock()
        .find(&announcement.id)
        .cloned();
    if let Some(existing) = existing {
        let header = existing.header();
        let is_same = (
            header.group,
            header.index,
            header.term,
            existing.part_count(),
            existing.bytes(),
        ) == (
            group,
            announcement.index,
            announcement.term,
            announcement.part_count,
            announcement.bytes,
        );
        return match is_same {
            true => Ok(announcement.part_count.to_le_bytes()),
            false => Err(EngineError::bad_request(
                "a different snapshot with this id already exists",
            )),
        };
    }
    let applied = core.store.applied(group).index;
    if announcement.index <= applied {
        return Err(EngineError::bad_request(format!(
            "the snapshot at index {} is obsolete: index {applied} is already applied",
            announcement.index
        )));
    }
    worker.receiving.remove(&group);
    core.snapshots.receiving.lock().remove(&group);
    let snapshot_dir = snapshot_dir_path(&core.dir);
    core.fs
        .create_dir(&snapshot_dir)
        .map_err(|e| io_error(&snapshot_dir, &e))?;
    let path = snapshot_path(&core.dir, (group, announcement.index, announcement.term));
    let partial_path = with_suffix(&path, RECEIVING_SUFFIX);
    remove_other_partial_files(core, group, &partial_path)?;
    let receiver = Receiver::begin(&*core.fs, &path, &partial_path, announcement, &mut |(
        key,
        value,
    )| {
        Store::is_valid_row(key, value)
    });
    let receiver = receiver.map_err(|e| snapshot_error(&e))?;
    let index_and_path = (receiver.announcement().index, partial_path);
    core.snapshots
        .receiving
        .lock()
        .insert(group, index_and_path);
    finish_or_keep(core, worker, group, receiver)
}

/// Stops receiving the group's snapshot and deletes the partial file.
pub(super) fn cancel(core: &Core, worker: &mut Worker, group: u32) {
    if let Some((_, path)) = core.snapshots.receiving.lock().remove(&group) {
        worker.receiving.remove(&group);
        let _ = core.fs.remove(&path); // a leftover is deleted at the next start
    }
}

/// Deletes the group's partial files other than `partial_path`.
fn remove_other_partial_files(
    core: &Core,
    group: u32,
    partial_path: &Path,
) -> Result<(), EngineError> {
    let snapshot_dir = snapshot_dir_path(&core.dir);
    let names = core
        .fs
        .list(&snapshot_dir)
        .map_err(|e| io_error(&snapshot_dir, &e))?;
    for name in &names {
        let group_index_term = name
            .strip_suffix(RECEIVING_SUFFIX)
            .and_then(snapshot_key_from_name);
        let path = snapshot_dir.join(name);
        if group_index_term.is_some_and(|(file_group, ..)| file_group == group)
            && path != partial_path
        {
            core.fs.remove(&path).map_err(|e| io_error(&path, &e))?;
        }
    }
    Ok(())
}

/// Verifies and writes one part. Returns the same as `begin`.
pub(super) fn receive_part(
    core: &Core,
    worker: &mut Worker,
    group: u32,
    (part_number, bytes): (u32, &[u8]),
) -> Result<NextPartNumber, EngineError> {
    let Some(mut receiver) = worker.receiving.remove(&group) else {
        return Err(EngineError::bad_request("no snapshot is being received"));
    };
    let fs = &*core.fs;
    match receiver.receive_part(fs, part_number, bytes, &mut |(key, value)| {
        Store::is_valid_row(key, value)
    }) {
        Ok(()) => finish_or_keep(core, worker, group, receiver),
        Err(error) => {
            // After an unexpected or corrupt part, the transfer can continue. After a disk error,
            // the sender must call `begin` again.
            if matches!(
                error,
                SnapshotError::Rejected { .. } | SnapshotError::Damaged { .. }
            ) {
                worker.receiving.insert(group, receiver);
            }
            Err(snapshot_error(&error))
        }
    }
}

/// Adds the snapshot to the catalog if it is complete, and otherwise keeps the receiver for the
/// next part.
fn finish_or_keep(
    core: &Core,
    worker: &mut Worker,
    group: u32,
    receiver: Receiver,
) -> Result<NextPartNumber, EngineError> {
    let next = receiver.next_part();
    if receiver.is_done() {
        let Announcement { index, term, .. } = *receiver.announcement();
        let reader =
            Reader::open_single(&*core.fs, &snapshot_path(&core.dir, (group, index, term)))
                .map_err(|e| snapshot_error(&e))?;
        core.snapshots.receiving.lock().remove(&group);
        // Adding the snapshot drops the group's older, unused ones from the catalog. Their files
        // are then deleted.
        core.snapshots.catalog.lock().add(reader);
        delete_dropped_files(core);
    } else {
        worker.receiving.insert(group, receiver);
    }
    Ok(next.to_le_bytes())
}

//! Receives snapshots from peers, one at a time per group. The sender first describes the snapshot
//! in an `Announcement`, and then sends its parts in order. A partly received snapshot survives a
//! restart.
//!
//! A transfer is recorded twice. `Receivers` holds its `Receiver`, for the snapshot thread
//! only. `SnapshotManager` holds its index and file, so that other threads can see when it
//! has become obsolete.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::files::{
    RECEIVING_SUFFIX, create_snapshot_dir, snapshot_dir_path, snapshot_path, with_suffix,
};
use super::manager::SnapshotManager;
use crate::engine::data_dir::DataDir;
use crate::engine::error::EngineError;
use crate::engine::os_error::io_error;
use crate::engine::reserve::DiskSpace;
use crate::engine::store_slot::StoreSlot;
use crate::snapshot::{Announcement, Reader, Receiver, SnapshotError, snapshot_key_from_name};
use crate::store::{is_valid_row, row_contradicts_entry};
use crate::wal::Wal;

/// The number of the next part to send, encoded as the response payload.
type NextPartNumber = [u8; 4];

/// The snapshot that each group is receiving from a peer.
pub(crate) struct Receivers {
    dir: DataDir,
    wal: Arc<Wal>,
    store: Arc<StoreSlot>,
    snapshots: Arc<SnapshotManager>,
    disk_space: Arc<DiskSpace>,
    by_group: BTreeMap<u32, Receiver>,
}

impl Receivers {
    pub fn new(
        dir: DataDir,
        wal: Arc<Wal>,
        store: Arc<StoreSlot>,
        snapshots: Arc<SnapshotManager>,
        disk_space: Arc<DiskSpace>,
    ) -> Self {
        Self {
            dir,
            wal,
            store,
            snapshots,
            disk_space,
            by_group: Default::default(),
        }
    }

    /// Starts receiving a snapshot, or resumes if parts of it are on disk. Replaces any other
    /// transfer of the group. Returns the number of the next part to send, which equals the part
    /// count if the snapshot is complete.
    pub(super) fn begin(
        &mut self,
        group: u32,
        announcement: Announcement,
    ) -> Result<NextPartNumber, EngineError> {
        let key = (group, announcement.index, announcement.term);
        if let Some(existing) = self.snapshots.find(&announcement.id) {
            let is_same = existing.header().key() == key
                && existing.part_count() == announcement.part_count
                && existing.bytes() == announcement.bytes;
            return match is_same {
                true => Ok(announcement.part_count.to_le_bytes()),
                false => Err(EngineError::bad_request(
                    "a different snapshot with this id already exists",
                )),
            };
        }
        let applied = self.store.get().applied(group).index;
        if announcement.index <= applied {
            return Err(EngineError::bad_request(format!(
                "the snapshot at index {} is obsolete: index {applied} is already applied",
                announcement.index
            )));
        }
        // The file and its rows exist together. The rows of a new replica replace nothing.
        let lasting_bytes = if applied == 0 { announcement.bytes } else { 0 };
        self.disk_space
            .check_snapshot(announcement.bytes.saturating_mul(2), lasting_bytes)
            .inspect_err(|_| self.cancel(group))?;
        self.by_group.remove(&group);
        self.snapshots.receiving.lock().remove(&group);
        create_snapshot_dir(&self.dir)?;
        let path = snapshot_path(self.dir.path(), key);
        let partial_path = with_suffix(&path, RECEIVING_SUFFIX);
        self.remove_other_partial_files(group, &partial_path)?;
        let receiver = Receiver::begin(
            self.dir.fs(),
            &path,
            &partial_path,
            announcement,
            &mut self.row_check(group),
        )?;
        let transfer = (announcement.index, partial_path);
        self.snapshots.receiving.lock().insert(group, transfer);
        self.finish_or_keep(group, receiver)
    }

    /// Returns the check that each received row must pass.
    ///
    /// SAFETY: a leader may lack committed entries, and may have compacted the log that shows it.
    /// Claim:   its snapshot does not replace those entries, unless 256 terms have passed.
    /// Why:     the snapshot has a row for the term that began in their place. That row fails this
    ///          check, so the file is never complete, and the recorded conflict stops the replica.
    /// Tested:  test/sim/scenarios/store-damage.test.ts
    fn row_check(&self, group: u32) -> impl FnMut((&[u8], &[u8])) -> bool {
        let applied = self.store.get().applied(group);
        let committed = self.wal.last_committed(group).unwrap_or_default();
        let (index, term) = committed.max((applied.index, applied.term));
        move |(key, value)| {
            if !row_contradicts_entry(key, value, (index, term)) {
                return is_valid_row(key, value);
            }
            let text =
                format!("the leader's snapshot lacks committed entry {index} of term {term}");
            self.store
                .damage
                .update(|record| _ = record.conflicts.insert(group, text));
            false
        }
    }

    /// Stops receiving the group's snapshot and deletes the partial file.
    pub(super) fn cancel(&mut self, group: u32) {
        if let Some((_, path)) = self.snapshots.receiving.lock().remove(&group) {
            self.by_group.remove(&group);
            let _ = self.dir.fs().remove(&path); // a leftover is deleted at the next start
        }
    }

    /// Deletes the group's partial files other than `partial_path`.
    fn remove_other_partial_files(
        &self,
        group: u32,
        partial_path: &Path,
    ) -> Result<(), EngineError> {
        let (fs, snapshot_dir) = (self.dir.fs(), snapshot_dir_path(self.dir.path()));
        let names = fs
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
                fs.remove(&path).map_err(|e| io_error(&path, &e))?;
            }
        }
        Ok(())
    }

    /// Verifies and writes one part. Returns the same as `begin`.
    pub(super) fn receive_part(
        &mut self,
        group: u32,
        part_number: u32,
        bytes: &[u8],
    ) -> Result<NextPartNumber, EngineError> {
        self.disk_space
            .check_snapshot(bytes.len() as u64, /* lasting_bytes */ 0)
            .inspect_err(|_| self.cancel(group))?;
        let Some(mut receiver) = self.by_group.remove(&group) else {
            return Err(EngineError::bad_request("no snapshot is being received"));
        };
        let fs = self.dir.fs();
        let received = receiver.receive_part(fs, part_number, bytes, &mut self.row_check(group));
        match received {
            Ok(()) => self.finish_or_keep(group, receiver),
            Err(error) => {
                // After an unexpected or corrupt part, the transfer can continue. After a disk
                // error, the sender must call `begin` again.
                if matches!(
                    error,
                    SnapshotError::Rejected { .. } | SnapshotError::Damaged { .. }
                ) {
                    self.by_group.insert(group, receiver);
                }
                Err(EngineError::from(error))
            }
        }
    }

    /// Adds the snapshot to the catalog if it is complete, and otherwise keeps the receiver for the
    /// next part.
    fn finish_or_keep(
        &mut self,
        group: u32,
        receiver: Receiver,
    ) -> Result<NextPartNumber, EngineError> {
        let next = receiver.next_part();
        if receiver.is_done() {
            let Announcement { index, term, .. } = *receiver.announcement();
            let path = snapshot_path(self.dir.path(), (group, index, term));
            let reader = Reader::open_single(self.dir.fs(), &path)?;
            self.snapshots.receiving.lock().remove(&group);
            // Adding the snapshot drops the group's older, unused ones from the catalog. Their
            // files are then deleted.
            self.snapshots
                .update_catalog_now(|catalog| catalog.add(reader));
        } else {
            self.by_group.insert(group, receiver);
        }
        Ok(next.to_le_bytes())
    }
}

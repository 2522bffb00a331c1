//! Creates a Raft snapshot file in the background, one chunk at a time. The rows come from an
//! `Export`, which iterates over a RocksDB snapshot of the group's applied state.
//!
//! SAFETY: a snapshot holds exactly the state after its last entry.
//! Claim:   its rows, index and revision come from one point between two store writes, and exclude
//!          later writes.
//! Why:     the rows and the applied index are read from one RocksDB snapshot, and each store write
//!          is atomic. Term, time and revision are stored with the index. The configuration is the
//!          latest one saved at or before that index.
//! Assumes: the applied index is written together with its rows (`store/store.rs`).
//! Tested:  tests/engine/snapshot.rs, which applies entries between any two chunks.

use std::sync::Arc;

use super::files::{ARCHIVE_DIR, CREATING_SUFFIX, create_snapshot_dir, snapshot_path, with_suffix};
use super::manager::SnapshotManager;
use super::stream::backup_aborted;
use crate::engine::completions::Responder;
use crate::engine::data_dir::DataDir;
use crate::engine::error::EngineError;
use crate::engine::groups::Groups;
use crate::engine::os_error::io_error;
use crate::engine::reserve::DiskSpace;
use crate::engine::store_slot::StoreSlot;
use crate::snapshot::{
    CHUNK_TARGET_BYTES, Header, Reader, SnapshotId, SnapshotKind, Writer, snapshot_name,
};
use crate::store::{Export, KeyRange};

pub(super) struct CreateTask {
    export: Export,
    writer: Writer,
    pub(super) header: Header,
    purpose: Purpose,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The snapshot is added to the catalog, from which it is sent to followers.
    Replication,
    /// The snapshot is moved to `ARCHIVE_DIR` when it is complete.
    Archive,
}

/// Creates snapshots of the store.
pub(crate) struct Creator {
    pub dir: DataDir,
    pub store: Arc<StoreSlot>,
    pub groups: Arc<Groups>,
    pub snapshots: Arc<SnapshotManager>,
    pub disk_space: Arc<DiskSpace>,
    pub bootstrap_id: [u8; 16],
    pub directory_id: u64,
    /// Random numbers, new at each start.
    pub id_seed: [u64; 2],
}

impl Creator {
    /// Writes the next chunk. Returns the task if it has more to write, and otherwise responds.
    pub(super) fn step(
        &self,
        mut task: Box<CreateTask>,
        responder: Responder,
    ) -> Option<(Box<CreateTask>, Responder)> {
        match write_next_chunk(&mut task) {
            Ok(false) => match self.check_space(task.purpose, CHUNK_TARGET_BYTES as u64) {
                Ok(()) => return Some((task, responder)),
                Err(error) => self.cancel(*task, responder, error),
            },
            Ok(true) if task.purpose == Purpose::Archive => {
                responder.respond(self.finish_archive(*task))
            }
            Ok(true) => responder.respond(self.finish(*task).map(|()| [])),
            Err(error) => self.cancel(*task, responder, error),
        }
        None
    }

    fn check_space(&self, purpose: Purpose, bytes: u64) -> Result<(), EngineError> {
        let lasting_bytes = if purpose == Purpose::Archive {
            bytes
        } else {
            0
        };
        self.disk_space.check_snapshot(bytes, lasting_bytes)
    }

    /// Ends the task with `error`, and deletes its temporary file.
    pub(super) fn cancel(&self, task: CreateTask, responder: Responder, error: EngineError) {
        task.writer.abandon(self.dir.fs());
        drop(task.export);
        responder.respond_with(|_| Err(error));
    }

    /// Prepares the task and creates its temporary file, unless the latest snapshot is up to date.
    /// `sequence` is the number of snapshots started earlier.
    pub(super) fn prepare(
        &self,
        group: u32,
        purpose: Purpose,
        sequence: u64,
    ) -> Result<Option<Box<CreateTask>>, EngineError> {
        let export = self.export(group, None)?;
        let header = self.build_header(group, &export, sequence);
        let latest = self.snapshots.latest(group);
        let latest = latest.map(|reader| reader.header().index);
        if purpose == Purpose::Replication && latest == Some(header.index) {
            return Ok(None);
        }
        let size = self.store.get().key_range_and_size(group);
        self.check_space(purpose, size.map_or(0, |(_, bytes)| bytes))?;
        create_snapshot_dir(&self.dir)?;
        let path = snapshot_path(self.dir.path(), (group, header.index, header.term));
        // An unfinished archive is in the snapshot directory too, where startup finds and deletes
        // it.
        let temporary_path = with_suffix(&path, CREATING_SUFFIX);
        let final_path = match purpose {
            Purpose::Replication => path,
            Purpose::Archive => {
                let archive_dir = self.dir.path().join(ARCHIVE_DIR);
                self.dir
                    .fs()
                    .create_dir(&archive_dir)
                    .and_then(|()| self.dir.fs().sync_dir(self.dir.path()))
                    .map_err(|e| io_error(&archive_dir, &e))?;
                self.dir.path().join(archive_path(&header))
            }
        };
        let writer = Writer::begin(self.dir.fs(), &final_path, &temporary_path, &header);
        Ok(Some(Box::new(CreateTask {
            export,
            writer: writer?,
            header,
            purpose,
        })))
    }

    /// Starts an export of the group's state in a cross-shard snapshot, or of its applied state
    /// without `cross_shard_snapshot_id`.
    ///
    /// @throws ERAFT_BAD_REQUEST if the group has no state on this node
    pub(super) fn export(
        &self,
        group: u32,
        cross_shard_snapshot_id: Option<u64>,
    ) -> Result<Export, EngineError> {
        if let Some(id) = cross_shard_snapshot_id {
            let export = self.store.get().cross_shard.export(id, group);
            return export.ok_or_else(backup_aborted);
        }
        let message = "cannot create a snapshot: the group has not applied any entries";
        let export = self.store.get().export(group);
        export.ok_or_else(|| EngineError::bad_request(message))
    }

    /// Builds the header for `export`. `sequence` is the number of snapshots started earlier.
    pub(super) fn build_header(&self, group: u32, export: &Export, sequence: u64) -> Header {
        let applied = export.applied();
        let KeyRange { start, end, system } = export.key_range().clone();
        Header {
            kind: SnapshotKind::Raft,
            bootstrap_id: self.bootstrap_id,
            cluster_id: applied.cluster_id,
            group,
            id: self.generate_id(applied.index, sequence),
            index: applied.index,
            term: applied.term,
            time: applied.time,
            downtime: applied.real_time.downtime,
            unix_time: applied.real_time.unix_time,
            revision: applied.revision,
            next_revision: applied.revision + 1,
            conf: self.groups.get_or_create(group).conf_at(applied.index),
            start,
            end,
            system,
        }
    }

    /// Generates an id that is unique across nodes, restarts and snapshots. `mix` is a
    /// multiplicative hash.
    fn generate_id(&self, index: u64, sequence: u64) -> SnapshotId {
        let mix = |number: u64| number.wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(29);
        let first = self.id_seed[0] ^ mix(self.directory_id ^ mix(index));
        let second = self.id_seed[1] ^ mix(first ^ mix(sequence));
        let mut id = [0; 16];
        id[..8].copy_from_slice(&first.to_le_bytes());
        id[8..].copy_from_slice(&second.to_le_bytes());
        id
    }

    fn finish_archive(&self, task: CreateTask) -> Result<String, EngineError> {
        let CreateTask { writer, header, .. } = task;
        writer.finish(self.dir.fs()).map_err(|error| {
            let path = snapshot_path(self.dir.path(), header.key());
            let _ = self.dir.fs().remove(&with_suffix(&path, CREATING_SUFFIX));
            EngineError::from(error)
        })?;
        Ok(archive_path(&header))
    }

    fn finish(&self, task: CreateTask) -> Result<(), EngineError> {
        drop(task.export); // lets RocksDB discard overwritten data
        let fs = self.dir.fs();
        let path = snapshot_path(self.dir.path(), task.header.key());
        let finished = task
            .writer
            .finish(fs)
            .and_then(|_| Reader::open_single(fs, &path));
        match finished {
            Ok(reader) => {
                // This also deletes the group's older snapshots, unless they are in use.
                self.snapshots
                    .update_catalog_now(|catalog| catalog.add(reader));
                Ok(())
            }
            Err(error) => {
                // The file may have its temporary or its final name. If deleting it fails, the next
                // startup deletes it or finds it complete.
                let _ = fs
                    .remove(&with_suffix(&path, CREATING_SUFFIX))
                    .or_else(|_| fs.remove(&path));
                Err(EngineError::from(error))
            }
        }
    }
}

/// Writes one chunk of rows. Returns true if it was the last one.
fn write_next_chunk(task: &mut CreateTask) -> Result<bool, EngineError> {
    let writer = &mut task.writer;
    // `add_row` returns true when the chunk is full, which pauses `visit_rows` until the next call.
    let is_done = task
        .export
        .visit_rows(&mut |key, value| writer.add_row(key, value))?;
    task.writer.end_chunk()?;
    Ok(is_done)
}

/// Returns the path of an archive, relative to the data directory.
fn archive_path(header: &Header) -> String {
    format!("{ARCHIVE_DIR}/{}", snapshot_name(header.key()))
}

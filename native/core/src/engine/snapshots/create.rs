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

use super::{
    ARCHIVE_DIR, CREATING_SUFFIX, Responder, StepOutcome, Task, Worker, busy_error,
    delete_dropped_files, snapshot_dir_path, snapshot_error, snapshot_path, with_suffix,
};
use crate::engine::core::{Core, store_error};
use crate::engine::error::EngineError;
use crate::engine::lock::io_error;
use crate::snapshot::{Header, Reader, SnapshotId, Writer, snapshot_name};
use crate::store::{Export, KeyRange};

pub(super) struct CreateTask {
    export: Export,
    writer: Writer,
    header: Header,
    purpose: Purpose,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The snapshot is added to the catalog, from which it is sent to followers.
    Replication,
    /// The snapshot is moved to `ARCHIVE_DIR` when it is complete.
    Archive,
}

/// No snapshot is started while the snapshot thread has this many tasks, because each task's export
/// keeps RocksDB from discarding overwritten data.
const CONCURRENT_TASKS_MAX: usize = 4;

impl CreateTask {
    pub(super) fn group(&self) -> u32 {
        self.header.group
    }

    /// Cancels the task and deletes its temporary file.
    pub(super) fn abandon(self, core: &Core) {
        self.writer.abandon(&*core.fs);
    }
}

/// Whether a new snapshot is needed.
enum Plan {
    Create(Box<CreateTask>),
    /// The latest snapshot is already at the applied index.
    UpToDate,
}

/// Queues a task that creates the group's snapshot, or responds at once if none is needed or none
/// can be started. A successful response is empty, except for an archive. `core` is the storage
/// engine's shared state, and `worker` is the state of the snapshot thread.
pub(super) fn begin(
    core: &Core,
    worker: &mut Worker,
    group: u32,
    purpose: Purpose,
    responder: Responder,
) {
    if worker.task_of(group).is_some() {
        return responder.respond(Err(&busy_error(
            "another snapshot operation on this group is in progress",
        )));
    }
    if worker.tasks.len() >= CONCURRENT_TASKS_MAX {
        return responder.respond(Err(&busy_error(
            "too many snapshot operations are in progress; retry later",
        )));
    }
    match plan(core, group, purpose, worker.started_count) {
        Ok(Plan::UpToDate) => responder.respond(Ok(&[])),
        Ok(Plan::Create(task)) => {
            worker.started_count += 1;
            worker.tasks.push_back((Task::Create(task), responder));
        }
        Err(error) => responder.respond(Err(&error)),
    }
}

/// Writes the next chunk, then requeues the task or responds.
pub(super) fn step(
    core: &Core,
    worker: &mut Worker,
    mut task: Box<CreateTask>,
    responder: Responder,
) -> StepOutcome {
    match write_next_chunk(&mut task) {
        Ok(false) => worker.tasks.push_back((Task::Create(task), responder)),
        Ok(true) if task.purpose == Purpose::Archive => {
            responder.respond(finish_archive(core, *task).as_ref().map(String::as_bytes))
        }
        Ok(true) => responder.respond(finish(core, *task).as_ref().map(|()| &[][..])),
        Err(error) => {
            task.abandon(core);
            responder.respond(Err(&error));
        }
    }
    StepOutcome::Progress
}

/// Prepares the task and creates its temporary file, unless the latest snapshot is up to date.
/// `sequence` is the number of snapshots started earlier.
fn plan(core: &Core, group: u32, purpose: Purpose, sequence: u64) -> Result<Plan, EngineError> {
    let export = export(core, group)?;
    let header = build_header(core, group, &export, sequence);
    let latest = core
        .snapshots
        .catalog
        .lock()
        .latest(group)
        .map(|reader| reader.header().index);
    if purpose == Purpose::Replication && latest == Some(header.index) {
        return Ok(Plan::UpToDate);
    }
    let snapshot_dir = snapshot_dir_path(&core.dir);
    core.fs
        .create_dir(&snapshot_dir)
        .map_err(|e| io_error(&snapshot_dir, &e))?;
    let path = snapshot_path(&core.dir, (group, header.index, header.term));
    // An unfinished archive is in the snapshot directory too, where startup finds and deletes it.
    let temporary_path = with_suffix(&path, CREATING_SUFFIX);
    let final_path = match purpose {
        Purpose::Replication => path,
        Purpose::Archive => {
            let archive_dir = core.dir.join(ARCHIVE_DIR);
            core.fs
                .create_dir(&archive_dir)
                .and_then(|()| core.fs.sync_dir(&core.dir))
                .map_err(|e| io_error(&archive_dir, &e))?;
            core.dir.join(archive_path(&header))
        }
    };
    let writer = Writer::begin(&*core.fs, &final_path, &temporary_path, &header);
    Ok(Plan::Create(Box::new(CreateTask {
        export,
        writer: writer.map_err(|e| snapshot_error(&e))?,
        header,
        purpose,
    })))
}

/// Starts an export of the group's applied state.
///
/// @throws ERAFT_BAD_REQUEST if the group has no state on this node
pub(super) fn export(core: &Core, group: u32) -> Result<Export, EngineError> {
    let message = "cannot create a snapshot: the group has not applied any entries";
    let export = core.store.export(group);
    export.ok_or_else(|| EngineError::bad_request(message))
}

/// Builds the header for `export`. `sequence` is the number of snapshots started earlier.
pub(super) fn build_header(core: &Core, group: u32, export: &Export, sequence: u64) -> Header {
    // The position of the last applied entry: its index and term, its replicated timestamp, and the
    // revision, a per-group command counter.
    let applied = export.applied();
    let identity = *core.identity.lock();
    let (conf_index, conf) = core.group(group).conf_at(applied.index).unwrap_or_default();
    // `system` is true if the range holds cluster metadata instead of client keys.
    let KeyRange { start, end, system } = export.key_range().clone();
    Header {
        // A hash of the cluster's name and initial members.
        bootstrap_id: identity.bootstrap_id,
        cluster_id: applied.cluster_id,
        group,
        id: generate_id(core, identity.directory_id, applied.index, sequence),
        index: applied.index,
        term: applied.term,
        time: applied.time,
        downtime: applied.real_time.downtime,
        unix_time: applied.real_time.unix_time,
        revision: applied.revision,
        next_revision: applied.revision + 1,
        conf_index,
        conf,
        start,
        end,
        system,
    }
}

/// Generates an id that is unique across nodes, restarts and snapshots. `directory_id` is the data
/// directory's random id, and `mix` is a multiplicative hash. `entropy_u64(n)` reads a u64 at
/// offset n of the random bytes that were drawn when the engine was opened.
fn generate_id(core: &Core, directory_id: u64, index: u64, sequence: u64) -> SnapshotId {
    let mix = |number: u64| number.wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(29);
    let first = core.options.entropy_u64(8) ^ mix(directory_id ^ mix(index));
    let second = core.options.entropy_u64(0) ^ mix(first ^ mix(sequence));
    let mut id = [0; 16];
    id[..8].copy_from_slice(&first.to_le_bytes());
    id[8..].copy_from_slice(&second.to_le_bytes());
    id
}

/// Writes one chunk of rows. Returns true if it was the last one.
fn write_next_chunk(task: &mut CreateTask) -> Result<bool, EngineError> {
    let writer = &mut task.writer;
    // `add_row` returns true when the chunk is full, which pauses `visit_rows` until the next call.
    let is_done = task
        .export
        .visit_rows(&mut |key, value| writer.add_row(key, value))
        .map_err(|e| store_error(&e))?;
    task.writer.end_chunk().map_err(|e| snapshot_error(&e))?;
    Ok(is_done)
}

/// Returns the path of an archive, relative to the data directory.
fn archive_path(header: &Header) -> String {
    let name = snapshot_name((header.group, header.index, header.term));
    format!("{ARCHIVE_DIR}/{name}")
}

fn finish_archive(core: &Core, task: CreateTask) -> Result<String, EngineError> {
    let CreateTask { writer, header, .. } = task;
    writer.finish(&*core.fs).map_err(|error| {
        let path = snapshot_path(&core.dir, (header.group, header.index, header.term));
        let _ = core.fs.remove(&with_suffix(&path, CREATING_SUFFIX));
        snapshot_error(&error)
    })?;
    Ok(archive_path(&header))
}

fn finish(core: &Core, task: CreateTask) -> Result<(), EngineError> {
    let CreateTask {
        writer,
        header,
        export,
        ..
    } = task;
    drop(export); // lets RocksDB discard overwritten data
    let fs = &*core.fs;
    let path = snapshot_path(&core.dir, (header.group, header.index, header.term));
    let finished = writer
        .finish(fs)
        .and_then(|_| Reader::open_single(fs, &path));
    match finished {
        Ok(reader) => {
            // The catalog lists the snapshot files. Adding this one unlists the group's older ones,
            // unless they are in use. `delete_dropped_files` then deletes the unlisted files.
            core.snapshots.catalog.lock().add(reader);
            delete_dropped_files(core);
            Ok(())
        }
        Err(error) => {
            // The file may have its temporary or its final name. If deleting it fails, the next
            // startup deletes it or finds it complete.
            let _ = fs
                .remove(&with_suffix(&path, CREATING_SUFFIX))
                .or_else(|_| fs.remove(&path));
            Err(snapshot_error(&error))
        }
    }
}

//! Creates, receives and installs the snapshots of a data directory. Replica removal runs here too,
//! so that it is serialized with installs, and so do digests, which must not delay client reads.
//!
//! ```text
//! mod       requests and the job queue
//! worker    the snapshot thread, which advances tasks round-robin
//! catalog   the complete snapshots and their lifetime
//! create    writes a snapshot file, one chunk at a time
//! stream    streams a snapshot to a backup reader, without a file
//! receive   receives a snapshot from a peer, one part at a time
//! install   replaces a group's state and log with a snapshot
//! backup    checks that a set of snapshots covers all keys
//! log_base  restarts the log after an install or a split
//! remove    removes a replica from this node
//! ```
//! A complete snapshot is `snapshots/<group>-<index>-<term>.snap`. The additional suffix `.tmp`
//! marks a file that is being created, which is deleted at startup. `.part` marks one that is being
//! received, which is kept. File names are built from numbers, never from text sent by a peer.
//!
//! An *archive* is a snapshot that preserves the data of a diverged replica for the operator. It
//! lies in `diverged/`, and is never sent to a peer or deleted.

mod backup;
mod catalog;
mod create;
mod install;
mod log_base;
mod receive;
mod remove;
mod stream;
mod worker;

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

pub(super) use self::backup::find_backup_defect;
pub(super) use self::catalog::Catalog;
pub use self::catalog::SnapshotInfo;
pub(super) use self::log_base::{
    applied_position_of, apply_pending_log_bases, key_range_of, submit_log_base,
};
pub(super) use self::remove::remove_snapshot_files;
use self::worker::{StepOutcome, Task, Worker};
pub(crate) use self::worker::{run, step};
use super::cause::Cause;
use super::completions::{CompletionQueues, Response};
use super::core::Core;
use super::error::{EngineError, ErrorCode};
use crate::snapshot::{
    Announcement, CHUNK_TARGET_BYTES, SnapshotError, SnapshotId, SnapshotKey, snapshot_name,
};
use crate::store::IncrementalDigest;

pub(super) const SNAPSHOT_DIR: &str = "snapshots";
const ARCHIVE_DIR: &str = "diverged";
/// The file name suffixes of snapshots that are being created and received.
const CREATING_SUFFIX: &str = ".tmp";
const RECEIVING_SUFFIX: &str = ".part";

/// A request to the snapshot thread.
pub(crate) enum SnapshotRequest {
    /// Creates a snapshot of the applied state.
    Create { group: u32 },
    /// Writes the applied state to an archive. The response is its path within the data directory.
    Archive { group: u32 },
    /// Performs one step of a digest. The response is the digest, or empty if more steps remain.
    AdvanceDigest(IncrementalDigest),
    /// Opens a stream of the group's state for a backup. The state is read from the given
    /// cross-shard snapshot (a point-in-time view of several shards), or is the current applied
    /// state if `cross_shard_snapshot_id` is 0.
    OpenStream {
        group: u32,
        cross_shard_snapshot_id: u64,
    },
    /// Reads the next bytes of a stream.
    ReadStream { stream_id: u32 },
    /// Starts or resumes receiving the snapshot that the sender has described in `announcement`.
    BeginReceive {
        group: u32,
        announcement: Announcement,
    },
    /// Delivers one part (header, chunk or trailer) of the snapshot that is being received.
    ReceivePart {
        group: u32,
        part_number: u32,
        bytes: Vec<u8>,
    },
    /// Installs the received snapshot with this last `index` and `term`. `conf`, if given, is an
    /// encoded Raft configuration with its log index, to use instead of the one in the snapshot.
    Install {
        group: u32,
        index: u64,
        term: u64,
        conf: Option<(u64, Vec<u8>)>,
    },
    /// Permanently removes the group's replica. Records a tombstone, which keeps replicas with ids
    /// up to `replica_id` from being created on this node again.
    RemoveReplica { group: u32, replica_id: u64 },
}

/// Sends the response to one request. `completions` are the queues of the JavaScript thread that
/// made the request, `tag` is the request's id, and `reserved_bytes` the space reserved for it in
/// the response queue.
struct Responder {
    completions: Arc<CompletionQueues>,
    tag: u32,
    reserved_bytes: usize,
}

impl Responder {
    fn respond(self, outcome: Result<&[u8], &EngineError>) {
        let response = match outcome {
            Ok(bytes) => {
                let mut response = Response::new(self.tag);
                response.bytes.extend_from_slice(bytes);
                response
            }
            Err(error) => Response::from_error(self.tag, error),
        };
        self.completions
            .push_response(response, Some(self.reserved_bytes));
    }
}

/// A short piece of work for the snapshot thread. Longer work is a `Task`, which a `Request` job
/// may start and which the thread then advances in steps.
enum Job {
    Request(SnapshotRequest, Responder),
    CloseStream(u32),
    /// Closes the backup streams whose JavaScript thread has detached from the engine.
    CloseAbandonedStreams,
    /// Deletes the files of the snapshots that were dropped from the catalog. If a deletion fails,
    /// it is retried when the node next starts.
    DeleteFiles,
    /// Deletes this group's partly received snapshot, which is obsolete.
    CancelReceive(u32),
}

/// The snapshot state that the snapshot thread shares with other threads.
#[derive(Default)]
pub(crate) struct SnapshotManager {
    jobs: Mutex<VecDeque<Job>>,
    wake: Condvar,
    worker: Mutex<Worker>,
    pub catalog: Mutex<Catalog>,
    /// For each group that is receiving a snapshot: the snapshot's last log index, and the path of
    /// its partial file.
    receiving: Mutex<BTreeMap<u32, (u64, PathBuf)>>,
}

impl SnapshotManager {
    pub fn wake_thread(&self) {
        // Locking keeps the notification from falling between the thread's check and its wait.
        let _guard = self.jobs.lock();
        self.wake.notify_all();
    }

    /// Drops all jobs and tasks, including their RocksDB snapshots, which would otherwise keep the
    /// store open. Partly received files are kept.
    pub fn clear(&self) {
        self.jobs.lock().clear();
        *self.worker.lock() = Worker::default();
    }

    /// Updates the catalog, and schedules the deletion of the files that it drops.
    pub fn update_catalog(&self, change: impl FnOnce(&mut Catalog)) {
        change(&mut self.catalog.lock());
        self.jobs.lock().push_back(Job::DeleteFiles);
        self.wake.notify_all();
    }

    /// Deletes the unused snapshots that are older than the start of their group's log. `compacted`
    /// returns the last index that was discarded from a group's log.
    pub fn drop_compacted(&self, compacted: &dyn Fn(u32) -> u64) {
        if self.catalog.lock().drop_compacted(compacted) {
            self.jobs.lock().push_back(Job::DeleteFiles);
            self.wake.notify_all();
        }
    }

    /// Deletes the snapshots that have long been unused and that the store has caught up with.
    /// `flushed` returns a group's applied index that is durable in RocksDB.
    pub fn drop_idle(&self, now_ms: u64, flushed: &dyn Fn(u32) -> u64) {
        if self.catalog.lock().drop_idle(now_ms, flushed) {
            self.jobs.lock().push_back(Job::DeleteFiles);
            self.wake.notify_all();
        }
    }

    /// Schedules closing a stream, which releases its RocksDB snapshot.
    pub fn close_stream(&self, stream_id: u32) {
        self.jobs.lock().push_back(Job::CloseStream(stream_id));
        self.wake.notify_all();
    }

    /// Schedules `Job::CloseAbandonedStreams`.
    pub fn close_abandoned_streams(&self) {
        self.jobs.lock().push_back(Job::CloseAbandonedStreams);
        self.wake.notify_all();
    }

    /// Cancels the receipt of each snapshot whose index is at most `applied(group)`, its group's
    /// applied index.
    pub fn cancel_obsolete_receives(&self, applied: &dyn Fn(u32) -> u64) {
        for (group, (index, _)) in &*self.receiving.lock() {
            if *index <= applied(*group) {
                self.jobs.lock().push_back(Job::CancelReceive(*group));
                self.wake.notify_all();
            }
        }
    }

    /// Queues a request. Its response is pushed to `completions` with the request id `tag`. If too
    /// many requests are pending, the response is ERAFT_OVERLOADED.
    pub fn submit(&self, request: SnapshotRequest, tag: u32, completions: &Arc<CompletionQueues>) {
        let reserved_bytes = match &request {
            SnapshotRequest::ReceivePart { bytes, .. } => bytes.len(),
            SnapshotRequest::ReadStream { .. } => CHUNK_TARGET_BYTES,
            _ => 0,
        };
        match completions.reserve_response(reserved_bytes) {
            Ok(()) => {
                let responder = Responder {
                    completions: completions.clone(),
                    tag,
                    reserved_bytes,
                };
                self.jobs.lock().push_back(Job::Request(request, responder));
                self.wake.notify_all();
            }
            Err(error) => completions
                .push_response(Response::from_error(tag, &error), /* reserved */ None),
        }
    }
}

fn delete_dropped_files(core: &Core) {
    let paths = core.snapshots.catalog.lock().take_pending_deletes();
    for path in paths {
        let _ = core.fs.remove(&path);
    }
}

pub(super) fn snapshot_dir_path(dir: &Path) -> PathBuf {
    dir.join(SNAPSHOT_DIR)
}

fn snapshot_path(dir: &Path, key: SnapshotKey) -> PathBuf {
    snapshot_dir_path(dir).join(snapshot_name(key))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    PathBuf::from(format!("{}{suffix}", path.display()))
}

/// Reads one part of a complete snapshot from disk and appends it to `out`. An unreadable snapshot
/// is dropped from the catalog.
pub(super) fn read_part(
    core: &Core,
    id: &SnapshotId,
    part_number: u32,
    out: &mut Vec<u8>,
) -> Result<(), EngineError> {
    let reader = core.snapshots.catalog.lock().find(id).cloned();
    let Some(reader) = reader else {
        return Err(EngineError::new(
            ErrorCode::SnapshotLost,
            "the snapshot no longer exists",
        ));
    };
    reader.read_part(part_number, out).map_err(|error| {
        if is_unreadable(&error) {
            core.snapshots
                .update_catalog(|catalog| catalog.drop_damaged(id));
        }
        snapshot_error(&error)
    })
}

/// Returns true if the error makes the snapshot useless, so that a new one must be created or
/// received.
fn is_unreadable(error: &SnapshotError) -> bool {
    matches!(
        error,
        SnapshotError::Damaged { .. } | SnapshotError::Io { .. }
    )
}

fn busy_error(message: &str) -> EngineError {
    EngineError::new(ErrorCode::Overloaded, message)
}

/// Converts a snapshot file error into the error that the caller receives.
pub(super) fn snapshot_error(error: &SnapshotError) -> EngineError {
    let code = match error {
        SnapshotError::Damaged { .. } => ErrorCode::DataDamaged,
        SnapshotError::Version { .. } => ErrorCode::DataVersion,
        SnapshotError::Rejected { .. } => ErrorCode::BadRequest,
        SnapshotError::DiskFull { .. } => ErrorCode::DiskFull,
        SnapshotError::Io { .. } => ErrorCode::Io,
    };
    let converted = EngineError::new(code, error.to_string());
    match error {
        SnapshotError::Damaged { file, offset, .. } => {
            converted.with_cause(Cause::SnapshotDamaged {
                file: file.clone(),
                offset: *offset,
            })
        }
        _ => converted,
    }
}

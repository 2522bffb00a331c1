//! Creates, receives and installs the snapshots of a data directory. Replica removal runs here too,
//! so that it is serialized with installs.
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
//! A complete snapshot is `snapshots/<group>-<index>-<term>.snap`. The additional suffix `.made`
//! marks a file that is being created, which is deleted at startup. `.part` marks one that is being
//! received, which is kept. File names are built from numbers, never from text sent by a peer.

mod backup;
mod base;
mod catalog;
mod install;
mod make;
mod receive;
mod remove;
mod stream;
mod work;

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

pub(super) use self::backup::missing;
pub(super) use self::base::{applied_of, scope_of, settle, submit_base};
pub(super) use self::catalog::Catalog;
pub use self::catalog::SnapshotInfo;
pub(super) use self::remove::remove_files;
use self::work::{Task, Turn, Work};
pub(crate) use self::work::{run, step};
use super::cause::Cause;
use super::core::Core;
use super::error::{EngineError, ErrorCode};
use super::queues::{Answer, Queues};
use crate::snapshot::{
    CHUNK_TARGET_BYTES, Place, Received, SnapshotError, SnapshotId, snapshot_name,
};

pub(super) const SNAPSHOT_FOLDER: &str = "snapshots";
/// The file name suffixes of snapshots that are being created and received.
const MADE_SUFFIX: &str = ".made";
const PART_SUFFIX: &str = ".part";

/// A request to the snapshot thread.
pub(crate) enum Request {
    /// Creates a snapshot of the applied state.
    Create { group: u32 },
    /// Opens a backup stream over a cross-shard snapshot, or over the applied state if
    /// `cross_shard_id` is 0.
    Stream { group: u32, cut: u64 },
    /// Reads the next bytes of a stream.
    StreamNext { stream: u32 },
    /// Starts or resumes receiving a snapshot.
    Begin { group: u32, announced: Received },
    /// Delivers one part of the snapshot that is being received.
    Part {
        group: u32,
        number: u32,
        bytes: Vec<u8>,
    },
    /// Installs a received snapshot. `conf` overrides the snapshot's configuration.
    Install {
        group: u32,
        index: u64,
        term: u64,
        conf: Option<(u64, Vec<u8>)>,
    },
    /// Permanently removes the group's replica, and tombstones all ids up to `replica_id`.
    Remove { group: u32, replica: u64 },
}

/// Sends the response to one request.
struct Asker {
    queues: Arc<Queues>,
    tag: u32,
    reserved: usize,
}

impl Asker {
    fn tell(self, outcome: Result<&[u8], &EngineError>) {
        let answer = match outcome {
            Ok(bytes) => {
                let mut answer = Answer::new(self.tag);
                answer.bytes.extend_from_slice(bytes);
                answer
            }
            Err(error) => Answer::refused(self.tag, error),
        };
        self.queues.push_answer(answer, Some(self.reserved));
    }
}

enum Job {
    Asked(Request, Asker),
    EndStream(u32),
    /// Closes the streams of handles that have been detached.
    EndAbandoned,
    /// Deletes the files that the catalog has dropped. A file that cannot be deleted is retried at
    /// the next start.
    Tidy,
    /// Deletes this group's partly received snapshot, which is obsolete.
    Outgrown(u32),
}

/// The snapshot state that the snapshot thread shares with other threads.
#[derive(Default)]
pub(crate) struct Snapshots {
    jobs: Mutex<VecDeque<Job>>,
    wake: Condvar,
    work: Mutex<Work>,
    pub catalog: Mutex<Catalog>,
    /// The index and the partial file of the snapshot that each group is receiving.
    receiving: Mutex<BTreeMap<u32, (u64, PathBuf)>>,
}

impl Snapshots {
    pub fn interrupt(&self) {
        let _held = self.jobs.lock();
        self.wake.notify_all();
    }

    /// Drops all jobs and tasks, including their read snapshots, which keep the store open. Partly
    /// received files are kept.
    pub fn clear(&self) {
        self.jobs.lock().clear();
        *self.work.lock() = Work::default();
    }

    /// Updates the catalog, and schedules the deletion of the files that it drops.
    pub fn change(&self, change: impl FnOnce(&mut Catalog)) {
        change(&mut self.catalog.lock());
        self.jobs.lock().push_back(Job::Tidy);
        self.wake.notify_all();
    }

    /// See `Catalog::drop_compacted`.
    pub fn cut(&self, compacted: &dyn Fn(u32) -> u64) {
        if self.catalog.lock().drop_outrun(compacted) {
            self.jobs.lock().push_back(Job::Tidy);
            self.wake.notify_all();
        }
    }

    /// See `Catalog::drop_idle`.
    pub fn expire(&self, now_ms: u64, flushed: &dyn Fn(u32) -> u64) {
        if self.catalog.lock().drop_idle(now_ms, flushed) {
            self.jobs.lock().push_back(Job::Tidy);
            self.wake.notify_all();
        }
    }

    /// Schedules closing a stream, which releases its read snapshot.
    pub fn end_stream(&self, stream: u32) {
        self.jobs.lock().push_back(Job::EndStream(stream));
        self.wake.notify_all();
    }

    /// Schedules closing all streams of detached handles.
    pub fn end_abandoned_streams(&self) {
        self.jobs.lock().push_back(Job::EndAbandoned);
        self.wake.notify_all();
    }

    /// Cancels receiving the snapshots that are not ahead of their group's `applied` index.
    pub fn outgrow(&self, applied: &dyn Fn(u32) -> u64) {
        for (group, (index, _)) in &*self.receiving.lock() {
            if *index <= applied(*group) {
                self.jobs.lock().push_back(Job::Outgrown(*group));
                self.wake.notify_all();
            }
        }
    }

    /// Queues a request, whose response arrives with `tag`. If too many are pending, the response
    /// is ERAFT_OVERLOADED.
    pub fn ask(&self, request: Request, tag: u32, asker: &Arc<Queues>) {
        let reserved = match &request {
            Request::Part { bytes, .. } => bytes.len(),
            Request::StreamNext { .. } => CHUNK_TARGET_BYTES,
            _ => 0,
        };
        match asker.reserve_answer(reserved) {
            Ok(()) => {
                let asker = Asker {
                    queues: asker.clone(),
                    tag,
                    reserved,
                };
                self.jobs.lock().push_back(Job::Asked(request, asker));
                self.wake.notify_all();
            }
            Err(error) => asker.push_answer(Answer::refused(tag, &error), None),
        }
    }
}

fn tidy(core: &Core) {
    let gone = core.snapshots.catalog.lock().take_gone();
    for path in gone {
        let _ = core.fs.remove(&path);
    }
}

pub(super) fn folder(dir: &Path) -> PathBuf {
    dir.join(SNAPSHOT_FOLDER)
}

fn file(dir: &Path, place: Place) -> PathBuf {
    folder(dir).join(snapshot_name(place))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    PathBuf::from(format!("{}{suffix}", path.display()))
}

/// Reads one part of a complete snapshot from disk and appends it to `out`. An unreadable snapshot
/// is dropped from the catalog.
pub(super) fn read_part(
    core: &Core,
    id: &SnapshotId,
    number: u32,
    out: &mut Vec<u8>,
) -> Result<(), EngineError> {
    let reader = core.snapshots.catalog.lock().find(id).cloned();
    let Some(reader) = reader else {
        return Err(EngineError::new(
            ErrorCode::SnapshotLost,
            "the snapshot no longer exists",
        ));
    };
    reader.read_part(number, out).map_err(|error| {
        if is_unreadable(&error) {
            core.snapshots.change(|catalog| catalog.drop_damaged(id));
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

fn busy(what: &str) -> EngineError {
    EngineError::new(ErrorCode::Overloaded, what)
}

/// Converts a snapshot file error into the error that the caller receives.
pub(super) fn snapshot_error(error: &SnapshotError) -> EngineError {
    let code = match error {
        SnapshotError::Damaged { .. } => ErrorCode::DataDamaged,
        SnapshotError::Version { .. } => ErrorCode::DataVersion,
        SnapshotError::Refused { .. } => ErrorCode::BadRequest,
        SnapshotError::Full { .. } => ErrorCode::DiskFull,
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

//! The requests to the snapshot thread, and the state that it shares with other threads.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use super::catalog::{Catalog, SnapshotInfo};
use super::stream::StreamContent;
use crate::engine::completions::{CompletionQueues, Purpose, Responder};
use crate::engine::data_dir::DataDir;
use crate::engine::error::{EngineError, ErrorCode};
use crate::engine::job_queue::JobQueue;
use crate::snapshot::{Announcement, CHUNK_TARGET_BYTES, Reader, SnapshotError, SnapshotId};
use crate::store::IncrementalDigest;

/// A request to the snapshot thread.
pub enum SnapshotRequest {
    /// Creates a snapshot of the applied state.
    Create { group: u32 },
    /// Writes the applied state to an archive. The response is its path within the data directory.
    Archive { group: u32 },
    /// Performs one step of a digest. The response is the digest, or empty if more steps remain.
    AdvanceDigest(IncrementalDigest),
    /// Opens a stream of the group's state for a backup. The state is read from the given
    /// cross-shard snapshot, or is the current applied state without `cross_shard_snapshot_id`.
    OpenStream {
        group: u32,
        cross_shard_snapshot_id: Option<u64>,
        content: StreamContent,
    },
    /// Reads the next bytes of a stream.
    ReadStream { stream_id: u32 },
    /// Starts or resumes receiving the snapshot that the sender has described in `announcement`.
    BeginReceive {
        group: u32,
        announcement: Announcement,
    },
    /// Delivers one part of the snapshot that is being received.
    ReceivePart {
        group: u32,
        part_number: u32,
        bytes: Vec<u8>,
    },
    /// Installs the received snapshot with this last `index` and `term`. `conf`, if given, is an
    /// encoded Raft configuration with its log index, to use instead of the one in the snapshot.
    /// The caller must not append or apply entries until the response arrives.
    Install {
        group: u32,
        index: u64,
        term: u64,
        conf: Option<(u64, Vec<u8>)>,
    },
    /// Permanently removes the group's replica. Records a tombstone for the replica ids up to
    /// `replica_id`. The caller must not use the group until the response arrives.
    RemoveReplica { group: u32, replica_id: u64 },
    /// Replaces the damaged store with an empty one.
    DiscardStore,
}

/// A short piece of work for the snapshot thread. Longer work is a `Task`, which a `Request` job
/// may start and which the thread then advances in steps.
pub(crate) enum Job {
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
pub(crate) struct SnapshotManager {
    dir: DataDir,
    pub jobs: Arc<JobQueue<Job>>,
    catalog: Mutex<Catalog>,
    /// For each group that is receiving a snapshot: the snapshot's last log index, and the path of
    /// its partial file.
    pub(super) receiving: Mutex<BTreeMap<u32, (u64, PathBuf)>>,
}

impl SnapshotManager {
    pub fn new(dir: DataDir, catalog: Catalog, jobs: Arc<JobQueue<Job>>) -> Self {
        Self {
            dir,
            catalog: Mutex::new(catalog),
            jobs,
            receiving: Default::default(),
        }
    }

    /// Returns a complete snapshot.
    pub fn find(&self, id: &SnapshotId) -> Option<Arc<Reader>> {
        self.catalog.lock().find(id).cloned()
    }

    /// Returns the snapshot that the group created or received most recently.
    pub fn latest(&self, group: u32) -> Option<Arc<Reader>> {
        self.catalog.lock().latest(group).cloned()
    }

    /// Describes the group's latest snapshot. The JavaScript thread must not hold a `Reader`,
    /// because dropping the last one of a deleted file would wait for the disk.
    pub fn latest_info(&self, group: u32) -> Option<SnapshotInfo> {
        let catalog = self.catalog.lock();
        Some(SnapshotInfo::from_reader(catalog.latest(group)?))
    }

    /// Returns 0 if the snapshot does not exist. Like `latest_info`, it holds no `Reader`.
    pub fn average_part_bytes(&self, id: &SnapshotId) -> usize {
        self.catalog.lock().find(id).map_or(0, |reader| {
            (reader.bytes() / u64::from(reader.part_count().max(1))) as usize
        })
    }

    /// Protects a snapshot from deletion until it is released. Returns false if it does not exist.
    pub fn hold(&self, id: &SnapshotId) -> bool {
        self.catalog.lock().hold(id)
    }

    /// Like `update_catalog`, for the snapshot thread, which deletes the files at once.
    pub(super) fn update_catalog_now(&self, change: impl FnOnce(&mut Catalog)) {
        change(&mut self.catalog.lock());
        self.delete_dropped_files();
    }

    pub(super) fn delete_dropped_files(&self) {
        let paths = self.catalog.lock().take_pending_deletes();
        for path in paths {
            let _ = self.dir.fs().remove(&path);
        }
    }

    /// Reads one part of a complete snapshot from disk and appends it to `out`. An unreadable
    /// snapshot is dropped from the catalog.
    pub fn read_part(
        &self,
        id: &SnapshotId,
        part_number: u32,
        out: &mut Vec<u8>,
    ) -> Result<(), EngineError> {
        let Some(reader) = self.find(id) else {
            return Err(EngineError::new(
                ErrorCode::SnapshotLost,
                "the snapshot no longer exists",
            ));
        };
        reader.read_part(part_number, out).map_err(|error| {
            if is_unreadable(&error) {
                self.update_catalog(|catalog| catalog.drop_damaged(id));
            }
            EngineError::from(error)
        })
    }

    /// Updates the catalog, and schedules the deletion of the files that it drops.
    pub fn update_catalog(&self, change: impl FnOnce(&mut Catalog)) {
        change(&mut self.catalog.lock());
        self.jobs.push(Job::DeleteFiles);
    }

    /// Deletes the unused snapshots that are older than the start of their group's log. `compacted`
    /// returns the last index that was discarded from a group's log.
    pub fn drop_compacted(&self, compacted: &dyn Fn(u32) -> u64) {
        if self.catalog.lock().drop_compacted(compacted) {
            self.jobs.push(Job::DeleteFiles);
        }
    }

    /// Deletes the snapshots that have long been unused and that the store has caught up with.
    /// `flushed` returns a group's applied index that is durable in RocksDB.
    pub fn drop_idle(&self, now_ms: u64, has_room: bool, flushed: &dyn Fn(u32) -> u64) {
        if self.catalog.lock().drop_idle(now_ms, has_room, flushed) {
            self.jobs.push(Job::DeleteFiles);
        }
    }

    /// Cancels the receipt of each snapshot whose index is at most `applied(group)`, its group's
    /// applied index.
    pub fn cancel_obsolete_receives(&self, applied: &dyn Fn(u32) -> u64) {
        for (group, (index, _)) in &*self.receiving.lock() {
            if *index <= applied(*group) {
                self.jobs.push(Job::CancelReceive(*group));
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
        let purpose = match request {
            SnapshotRequest::ReadStream { .. } => Purpose::Client,
            _ => Purpose::Replication,
        };
        if let Some(responder) = completions.admit(tag, reserved_bytes, purpose) {
            self.jobs.push(Job::Request(request, responder));
        }
    }
}

/// Returns true if the error makes the snapshot useless, so that a new one must be created or
/// received.
pub(super) fn is_unreadable(error: &SnapshotError) -> bool {
    matches!(
        error,
        SnapshotError::Damaged { .. } | SnapshotError::Io { .. }
    )
}

//! The requests to the snapshot thread.

use std::sync::Arc;

use super::receive::Announcement;
use super::stream::StreamContent;
use crate::engine::completions::{CompletionQueues, Purpose, Responder};
use crate::engine::job_queue::JobQueue;
use crate::snapshot::CHUNK_TARGET_BYTES;
use crate::store::IncrementalDigest;

/// A request to the snapshot thread.
pub enum SnapshotRequest {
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
    /// Opens a stream of the group's applied state for another replica. The response is
    /// `{ stream id u32, zero u32, estimated bytes u64, the snapshot's header }`. The header is the
    /// first part, and the stream continues with the second.
    OpenSnapshot { group: u32 },
    /// Reads the next part of a stream. The response is empty after the last one.
    ReadStream { stream_id: u32 },
    /// Starts receiving the snapshot that the sender has described in `announcement`.
    BeginReceive {
        group: u32,
        announcement: Announcement,
    },
    /// Delivers the next part of the snapshot that is being received. The response is empty, or is
    /// the snapshot's header if the snapshot is now complete.
    ReceivePart { group: u32, bytes: Vec<u8> },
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
    /// Closes the streams whose JavaScript thread has detached from the engine.
    CloseAbandonedStreams,
    /// Deletes the rows that this group has received and not installed.
    CancelReceive(u32),
}

impl SnapshotRequest {
    /// Queues the request. Its response is pushed to `completions` with the request id `tag`. If
    /// too many requests are pending, the response is ERAFT_OVERLOADED.
    pub(crate) fn submit(
        self,
        jobs: &JobQueue<Job>,
        tag: u32,
        completions: &Arc<CompletionQueues>,
    ) {
        let reserved_bytes = match &self {
            SnapshotRequest::ReceivePart { bytes, .. } => bytes.len(),
            SnapshotRequest::ReadStream { .. } => CHUNK_TARGET_BYTES,
            _ => 0,
        };
        // Backups share the limit on pending requests with replication. They cannot exhaust it,
        // because they have few streams, with one pending read each.
        if let Some(responder) = completions.admit(tag, reserved_bytes, Purpose::Replication) {
            jobs.push(Job::Request(self, responder));
        }
    }
}

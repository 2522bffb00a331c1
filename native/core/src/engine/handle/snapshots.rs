//! The snapshot methods of `EngineHandle` (create, read, receive, install), and replica removal. A
//! method that takes a `tag`, a number chosen by the caller, is asynchronous: its response arrives
//! later with that tag.
//!
//! A snapshot is a file with the state of one Raft group. It is transferred in *parts*: its header,
//! each chunk of RocksDB rows, and its trailer. `core` is the engine's shared state, and
//! `with_healthy_core` also returns an error if the engine has failed.

use super::super::core::Core;
use super::super::error::EngineError;
use super::super::reads;
use super::super::snapshots::{SnapshotInfo, SnapshotRequest};
use super::EngineHandle;
use crate::snapshot::{Announcement, PART_BYTES_MAX, SnapshotId};

impl EngineHandle {
    /// Creates a snapshot of the applied state in the background. The empty response arrives when
    /// the snapshot is durable, or immediately if the latest snapshot is up to date.
    pub fn create_snapshot(&self, group: u32, tag: u32) -> Result<(), EngineError> {
        self.submit_snapshot_request(SnapshotRequest::Create { group }, tag)
    }

    /// Writes the applied state to a snapshot file that is kept for the operator. The response is
    /// the file's path within the data directory, and arrives when the file is durable.
    pub fn archive_state(&self, group: u32, tag: u32) -> Result<(), EngineError> {
        self.submit_snapshot_request(SnapshotRequest::Archive { group }, tag)
    }

    /// See `Store::start_digest`.
    pub fn start_digest(&self, group: u32) -> Result<u64, EngineError> {
        self.with_healthy_core(|core| Ok(core.store.start_digest(group)))
    }

    /// Performs one step of the group's digest on the snapshot thread. The response is the digest,
    /// or is empty if more steps remain.
    pub fn advance_digest(&self, group: u32, tag: u32) -> Result<(), EngineError> {
        let digest = self.with_core(|core| Ok(core.store.started_digest(group)))?;
        let digest = digest.ok_or_else(|| EngineError::bad_request("no digest was started"))?;
        self.submit_snapshot_request(SnapshotRequest::AdvanceDigest(digest), tag)
    }

    pub fn stop_digest(&self, group: u32) -> Result<(), EngineError> {
        self.with_core(|core| {
            core.store.stop_digest(group);
            Ok(())
        })
    }

    /// Opens a stream of the group's data for a backup. The data comes from a *cross-shard
    /// snapshot*, which is not a file but a point-in-time view of several shards. If
    /// `cross_shard_snapshot_id` is 0, it comes from the group's current state. The response is the
    /// stream's id as a u32.
    pub fn open_stream(
        &self,
        group: u32,
        cross_shard_snapshot_id: u64,
        tag: u32,
    ) -> Result<(), EngineError> {
        self.submit_snapshot_request(
            SnapshotRequest::OpenStream {
                group,
                cross_shard_snapshot_id,
            },
            tag,
        )
    }

    /// Requests the stream's next bytes. An empty response marks the end of the stream.
    pub fn read_stream(&self, stream_id: u32, tag: u32) -> Result<(), EngineError> {
        self.submit_snapshot_request(SnapshotRequest::ReadStream { stream_id }, tag)
    }

    /// Closes the stream and releases the RocksDB view from which it reads.
    pub fn close_stream(&self, stream_id: u32) -> Result<(), EngineError> {
        self.with_core(|core| {
            core.snapshots.close_stream(stream_id);
            Ok(())
        })
    }

    /// Returns the group's most recently completed snapshot.
    pub fn latest_snapshot(&self, group: u32) -> Result<Option<SnapshotInfo>, EngineError> {
        self.with_core(|core| {
            let catalog = core.snapshots.catalog.lock();
            Ok(catalog
                .latest(group)
                .map(|reader| SnapshotInfo::from_reader(reader)))
        })
    }

    /// Protects a snapshot from deletion until a matching `release_snapshot`. Holds are counted.
    /// Returns false if the snapshot no longer exists.
    pub fn hold_snapshot(&self, id: &SnapshotId) -> Result<bool, EngineError> {
        self.with_core(|core| Ok(core.snapshots.catalog.lock().hold(id)))
    }

    pub fn release_snapshot(&self, id: &SnapshotId) -> Result<(), EngineError> {
        self.with_core(|core| {
            core.snapshots.update_catalog(|catalog| catalog.release(id));
            Ok(())
        })
    }

    /// Requests one part of a snapshot. The response holds its bytes as they are stored in the
    /// file.
    pub fn read_snapshot_part(
        &self,
        id: &SnapshotId,
        part_number: u32,
        tag: u32,
    ) -> Result<(), EngineError> {
        self.with_healthy_core(|core| {
            let estimated_bytes = average_part_bytes(core, id);
            let request = reads::ReadRequest::SnapshotPart {
                id: *id,
                part_number,
                bytes: estimated_bytes,
            };
            core.read_queue.submit(request, tag, &self.completions);
            Ok(())
        })
    }

    /// Starts or resumes receiving the snapshot that the sender has described in `announcement`.
    /// The response is the number of the next part to send, as a u32. It equals the part count once
    /// the snapshot is complete.
    pub fn receive_snapshot(
        &self,
        group: u32,
        announcement: Announcement,
        tag: u32,
    ) -> Result<(), EngineError> {
        self.submit_snapshot_request(
            SnapshotRequest::BeginReceive {
                group,
                announcement,
            },
            tag,
        )
    }

    /// Copies and queues one part of the snapshot that the group is receiving. Responds like
    /// `receive_snapshot`.
    pub fn receive_part(
        &self,
        group: u32,
        part_number: u32,
        bytes: &[u8],
        tag: u32,
    ) -> Result<(), EngineError> {
        if bytes.len() > PART_BYTES_MAX {
            return Err(EngineError::bad_request(
                "the snapshot part exceeds the maximum part size",
            ));
        }
        let bytes = bytes.to_vec();
        let request = SnapshotRequest::ReceivePart {
            group,
            part_number,
            bytes,
        };
        self.submit_snapshot_request(request, tag)
    }

    /// Replaces the group's state and log with the received snapshot at `index` and `term`. `conf`,
    /// if given, overrides the snapshot's Raft configuration: it is the configuration's log index
    /// and its encoding. The empty response arrives when the install is durable; the caller must
    /// not append or apply entries until then.
    pub fn install_snapshot(
        &self,
        group: u32,
        index: u64,
        term: u64,
        conf: Option<(u64, Vec<u8>)>,
        tag: u32,
    ) -> Result<(), EngineError> {
        let request = SnapshotRequest::Install {
            group,
            index,
            term,
            conf,
        };
        self.submit_snapshot_request(request, tag)
    }

    /// Permanently removes this node's replica of the group. It leaves a *tombstone*, a durable
    /// mark that keeps replicas with ids up to `replica_id` from being created again. A replica
    /// that is added later has a higher id. The empty response arrives when the removal is durable;
    /// the rows are deleted later. The caller must not use the group until the response arrives.
    pub fn remove_group(&self, group: u32, replica_id: u64, tag: u32) -> Result<(), EngineError> {
        self.submit_snapshot_request(SnapshotRequest::RemoveReplica { group, replica_id }, tag)
    }

    fn submit_snapshot_request(
        &self,
        request: SnapshotRequest,
        tag: u32,
    ) -> Result<(), EngineError> {
        self.with_healthy_core(|core| {
            core.snapshots.submit(request, tag, &self.completions);
            Ok(())
        })
    }
}

/// Estimates the size of the response to `read_snapshot_part`, for reserving space in the response
/// queue.
fn average_part_bytes(core: &Core, id: &SnapshotId) -> usize {
    let catalog = core.snapshots.catalog.lock();
    catalog.find(id).map_or(0, |reader| {
        (reader.bytes() / u64::from(reader.part_count().max(1))) as usize
    })
}

//! The snapshot methods of `EngineHandle` (create, read, receive, install), and replica removal. A
//! method that takes a `tag` is asynchronous: its response arrives later with that tag.

use super::super::core::Core;
use super::super::error::EngineError;
use super::super::reads;
use super::super::snapshots::{Request, SnapshotInfo};
use super::Attachment;
use crate::snapshot::{PART_BYTES_MAX, Received, SnapshotId};

impl Attachment {
    /// Creates a snapshot of the applied state in the background. The empty response arrives when
    /// the snapshot is durable, or immediately if the latest snapshot is up to date.
    pub fn create_snapshot(&self, group: u32, tag: u32) -> Result<(), EngineError> {
        self.ask_snapshots(Request::Create { group }, tag)
    }

    /// Opens a backup stream over the cross-shard snapshot `cross_shard_id`, or over the applied
    /// state if that is 0. The response is the stream's id as a u32.
    pub fn open_stream(&self, group: u32, cut: u64, tag: u32) -> Result<(), EngineError> {
        self.ask_snapshots(Request::Stream { group, cut }, tag)
    }

    /// Requests the stream's next bytes. An empty response marks the end of the stream.
    pub fn read_stream(&self, stream: u32, tag: u32) -> Result<(), EngineError> {
        self.ask_snapshots(Request::StreamNext { stream }, tag)
    }

    /// Closes the stream and releases its read snapshot.
    pub fn close_stream(&self, stream: u32) -> Result<(), EngineError> {
        self.with(|core| {
            core.snapshots.end_stream(stream);
            Ok(())
        })
    }

    /// Returns the group's most recently completed snapshot.
    pub fn latest_snapshot(&self, group: u32) -> Result<Option<SnapshotInfo>, EngineError> {
        self.with(|core| {
            let catalog = core.snapshots.catalog.lock();
            Ok(catalog.latest(group).map(|reader| SnapshotInfo::of(reader)))
        })
    }

    /// Protects a snapshot from deletion until a matching `release_snapshot`. Holds are counted.
    /// Returns false if the snapshot no longer exists.
    pub fn hold_snapshot(&self, id: &SnapshotId) -> Result<bool, EngineError> {
        self.with(|core| Ok(core.snapshots.catalog.lock().hold(id)))
    }

    pub fn release_snapshot(&self, id: &SnapshotId) -> Result<(), EngineError> {
        self.with(|core| {
            core.snapshots.change(|catalog| catalog.release(id));
            Ok(())
        })
    }

    /// Requests one part of a snapshot. The response holds its bytes as they are stored in the
    /// file.
    pub fn read_snapshot(&self, id: &SnapshotId, number: u32, tag: u32) -> Result<(), EngineError> {
        self.live(|core| {
            let bytes = part_bytes(core, id);
            let request = reads::Request::SnapshotPart {
                id: *id,
                number,
                bytes,
            };
            core.reading.ask(request, tag, &self.queues);
            Ok(())
        })
    }

    /// Starts or resumes receiving a snapshot. The response is the number of the next part to send,
    /// as a u32. It equals the part count once the snapshot is complete.
    pub fn receive_snapshot(
        &self,
        group: u32,
        announced: Received,
        tag: u32,
    ) -> Result<(), EngineError> {
        self.ask_snapshots(Request::Begin { group, announced }, tag)
    }

    /// Copies and queues one part of the snapshot that the group is receiving. Responds like
    /// `receive_snapshot`.
    pub fn receive_part(
        &self,
        group: u32,
        number: u32,
        bytes: &[u8],
        tag: u32,
    ) -> Result<(), EngineError> {
        if bytes.len() > PART_BYTES_MAX {
            return Err(EngineError::bad_request(
                "the snapshot part exceeds the maximum part size",
            ));
        }
        let bytes = bytes.to_vec();
        let request = Request::Part {
            group,
            number,
            bytes,
        };
        self.ask_snapshots(request, tag)
    }

    /// Replaces the group's state and log with a received snapshot. `conf` is an index and a
    /// ConfState to record instead of the snapshot's own. The empty response arrives when the
    /// install is durable; the caller must not append or apply until then.
    pub fn install_snapshot(
        &self,
        group: u32,
        index: u64,
        term: u64,
        conf: Option<(u64, Vec<u8>)>,
        tag: u32,
    ) -> Result<(), EngineError> {
        let request = Request::Install {
            group,
            index,
            term,
            conf,
        };
        self.ask_snapshots(request, tag)
    }

    /// Permanently removes this node's replica of the group, and tombstones all replica ids up to
    /// `replica_id`. The empty response arrives when the removal is durable; the rows are deleted
    /// later. The caller must not use the group until then.
    pub fn remove_group(&self, group: u32, replica: u64, tag: u32) -> Result<(), EngineError> {
        self.ask_snapshots(Request::Remove { group, replica }, tag)
    }

    fn ask_snapshots(&self, request: Request, tag: u32) -> Result<(), EngineError> {
        self.live(|core| {
            core.snapshots.ask(request, tag, &self.queues);
            Ok(())
        })
    }
}

/// Estimates the size of the response to `read_snapshot`.
fn part_bytes(core: &Core, id: &SnapshotId) -> usize {
    let catalog = core.snapshots.catalog.lock();
    catalog.find(id).map_or(0, |reader| {
        (reader.bytes() / u64::from(reader.parts().max(1))) as usize
    })
}

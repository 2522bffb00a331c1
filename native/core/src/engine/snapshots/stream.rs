//! Streams a Raft snapshot of one group to a client that takes a backup. Nothing is written to
//! disk, so a backup needs no space and starts immediately, regardless of the store's size. The
//! rows come from an `Export`, an iterator over a RocksDB snapshot.
//!
//! SAFETY: a backup contains everything that was applied when it was requested.
//! Claim:   it is the state at one point in time, no earlier than the request.
//! Why:     each stream reads a RocksDB snapshot that was taken for this backup, either by `open`
//!          or, if the backup covers several shards, just before it. An older one is never reused.
//! Assumes: the rows and the applied index come from the same RocksDB snapshot (see `create.rs`).
//! Tested:  tests/engine/snapshot.rs, `a_stream_contains_the_state_at_the_time_it_was_opened`.

use std::sync::Arc;

use super::create::{build_header, export};
use super::{Worker, busy_error, snapshot_error};
use crate::engine::completions::CompletionQueues;
use crate::engine::core::{Core, store_error};
use crate::engine::error::{EngineError, ErrorCode};
use crate::snapshot::Encoder;
use crate::store::Export;

/// Maximum number of open streams. Each one keeps RocksDB from discarding overwritten data.
const STREAMS_MAX: usize = 8;

pub(super) struct Stream {
    id: u32,
    /// The response queues of the JavaScript thread that reads the stream. They are kept only to
    /// notice when that thread detaches from the engine.
    completions: Arc<CompletionQueues>,
    /// The encoded header, until it has been read.
    header: Option<Vec<u8>>,
    /// The source and the encoder of the remaining rows. `None` once the whole snapshot has been
    /// read.
    remaining: Option<(Export, Encoder)>,
}

/// Opens a stream of `group`'s data, and returns the stream id as a little-endian u32. The data
/// comes from the given cross-shard snapshot (a point-in-time view of several shards), or from the
/// currently applied state if `cross_shard_snapshot_id` is 0. `worker` is the state of the thread
/// that handles snapshots.
pub(super) fn open(
    core: &Core,
    worker: &mut Worker,
    group: u32,
    cross_shard_snapshot_id: u64,
    completions: Arc<CompletionQueues>,
) -> Result<[u8; 4], EngineError> {
    if cross_shard_snapshot_id == 0 && worker.is_installing(group) {
        return Err(busy_error("a snapshot is being installed"));
    }
    if worker.streams.len() >= STREAMS_MAX {
        return Err(busy_error("too many backups are in progress; retry later"));
    }
    let export = match cross_shard_snapshot_id {
        0 => export(core, group)?,
        _ => core
            .store
            .export_cross_shard_snapshot(cross_shard_snapshot_id, group)
            .ok_or_else(backup_aborted)?,
    };
    // `started_count` counts the snapshots and streams that this worker has started. Two separate
    // ids come from it: the snapshot's id in the header, and the stream id below.
    let header = build_header(core, group, &export, worker.started_count);
    worker.started_count += 1;
    let mut bytes = Vec::new();
    let encoder = Encoder::begin(&header, &mut bytes).map_err(|e| snapshot_error(&e))?;
    let id = worker.started_count as u32;
    worker.streams.push(Stream {
        id,
        completions,
        header: Some(bytes),
        remaining: Some((export, encoder)),
    });
    Ok(id.to_le_bytes())
}

/// Returns the stream's next bytes. An empty result marks the end.
pub(super) fn read_next(worker: &mut Worker, id: u32) -> Result<Vec<u8>, EngineError> {
    let found = worker.streams.iter_mut().find(|stream| stream.id == id);
    let Some(stream) = found else {
        return Err(backup_aborted());
    };
    if let Some(header) = stream.header.take() {
        return Ok(header);
    }
    let Some((mut export, mut encoder)) = stream.remaining.take() else {
        return Ok(Vec::new());
    };
    let mut bytes = Vec::new();
    // `add_row` returns true when the chunk is full, which pauses `visit_rows` until the next
    // `read_next`. `visit_rows` returns true once it has visited all rows.
    let is_done = export
        .visit_rows(&mut |key, value| encoder.add_row(key, value))
        .map_err(|e| store_error(&e))?;
    if is_done {
        encoder.finish(&mut bytes);
    } else {
        encoder.end_chunk(&mut bytes);
        stream.remaining = Some((export, encoder));
    }
    Ok(bytes)
}

fn backup_aborted() -> EngineError {
    EngineError::new(
        ErrorCode::SnapshotLost,
        "the backup was aborted: its snapshot no longer exists",
    )
}

pub(super) fn close(worker: &mut Worker, id: u32) {
    worker.streams.retain(|stream| stream.id != id);
}

/// Closes the streams whose JavaScript thread has detached from the engine.
pub(super) fn close_abandoned(worker: &mut Worker) {
    worker
        .streams
        .retain(|stream| !stream.completions.is_detached());
}

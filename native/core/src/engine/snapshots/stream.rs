//! Streams a snapshot to a backup reader. Nothing is written to disk, so a backup needs no space
//! and starts immediately, regardless of the store's size.
//!
//! SAFETY: a backup contains everything that was applied when it was requested.
//! Claim:   it is the state at one point in time, no earlier than the request.
//! Why:     each stream has its own read snapshot, pinned by the request or by its cross-shard
//!          snapshot. It is never shared with a snapshot that was started earlier.
//! Assumes: the same as native/core/src/engine/snapshots/make.rs.
//! Tested:  tests/engine/snapshot.rs, `a_stream_holds_what_was_applied_when_it_was_asked_for`.

use std::sync::Arc;

use super::make::{export, header_of};
use super::{Work, busy, snapshot_error};
use crate::engine::core::{Core, store_error};
use crate::engine::error::{EngineError, ErrorCode};
use crate::engine::queues::Queues;
use crate::snapshot::Encoder;
use crate::store::Export;

/// Maximum number of open streams. Each one pins overwritten data on disk.
const STREAMS_MAX: usize = 8;

pub(super) struct Stream {
    number: u32,
    /// The completion queues of the handle that reads the stream.
    reader: Arc<Queues>,
    /// The encoded header, until it has been read.
    header: Option<Vec<u8>>,
    /// `None` once all parts have been read.
    rest: Option<(Export, Encoder)>,
}

/// Opens a stream over the cross-shard snapshot `cross_shard_id`, or over the applied state if that
/// is 0. Returns the encoded stream id.
pub(super) fn begin(
    core: &Core,
    work: &mut Work,
    group: u32,
    cut: u64,
    reader: Arc<Queues>,
) -> Result<[u8; 4], EngineError> {
    if cut == 0 && work.is_installing(group) {
        return Err(busy("a snapshot is being installed"));
    }
    if work.streams.len() >= STREAMS_MAX {
        return Err(busy("too many backups are in progress; retry later"));
    }
    let export = match cut {
        0 => export(core, group)?,
        _ => core.store.export_cut(cut, group).ok_or_else(given_up)?,
    };
    let header = header_of(core, group, &export, work.made);
    work.made += 1;
    let mut bytes = Vec::new();
    let encoder = Encoder::begin(&header, &mut bytes).map_err(|e| snapshot_error(&e))?;
    let number = work.made as u32;
    work.streams.push(Stream {
        number,
        reader,
        header: Some(bytes),
        rest: Some((export, encoder)),
    });
    Ok(number.to_le_bytes())
}

/// Returns the stream's next bytes. An empty result marks the end.
pub(super) fn next(work: &mut Work, number: u32) -> Result<Vec<u8>, EngineError> {
    let found = work
        .streams
        .iter_mut()
        .find(|stream| stream.number == number);
    let Some(stream) = found else {
        return Err(given_up());
    };
    if let Some(header) = stream.header.take() {
        return Ok(header);
    }
    let Some((mut export, mut encoder)) = stream.rest.take() else {
        return Ok(Vec::new());
    };
    let mut bytes = Vec::new();
    let ended = export
        .rows(&mut |key, value| encoder.row(key, value))
        .map_err(|e| store_error(&e))?;
    if ended {
        encoder.finish(&mut bytes);
    } else {
        encoder.end_chunk(&mut bytes);
        stream.rest = Some((export, encoder));
    }
    Ok(bytes)
}

fn given_up() -> EngineError {
    EngineError::new(ErrorCode::SnapshotLost, "the backup was aborted: its snapshot no longer exists")
}

pub(super) fn end(work: &mut Work, number: u32) {
    work.streams.retain(|stream| stream.number != number);
}

/// Closes the streams of detached handles.
pub(super) fn end_abandoned(work: &mut Work) {
    work.streams.retain(|stream| !stream.reader.is_detached());
}

//! A snapshot of the present for somebody who reads along: a backup. Nothing of it is written here, so it needs no space, and its
//! first byte comes at once, however large the store is.
//!
//! SAFETY: a backup holds everything that was applied when it was asked for.
//! Claim:   it is the state of one moment, not before the request came in.
//! Why:     each stream has a view of its own, opened by the request or its cut; none is shared with a snapshot that was begun before.
//! Rests:   as `make.rs`.
//! Checked: tests/engine/snapshot.rs, `a_stream_holds_what_was_applied_when_it_was_asked_for`.

use std::sync::Arc;

use super::make::{export, header_of};
use super::{Work, busy, snapshot_error};
use crate::engine::core::{Core, store_error};
use crate::engine::error::{EngineError, ErrorCode};
use crate::engine::queues::Queues;
use crate::snapshot::Encoder;
use crate::store::Export;

/// Each keeps what is overwritten meanwhile on the disk.
const STREAMS_MAX: usize = 8;

pub(super) struct Stream {
    number: u32,
    /// Whose thread reads it.
    reader: Arc<Queues>,
    /// The header, until it is taken.
    header: Option<Vec<u8>>,
    /// None: all parts were handed out.
    rest: Option<(Export, Encoder)>,
}

/// Begins one, of a cut or with 0 of the present. Answers its number.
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
        return Err(busy("too many backups are being read"));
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

/// The bytes that follow; none: that was all.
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
    EngineError::new(ErrorCode::SnapshotLost, "the backup was given up")
}

/// Nobody reads it any more.
pub(super) fn end(work: &mut Work, number: u32) {
    work.streams.retain(|stream| stream.number != number);
}

/// Threads that have ended read nothing any more.
pub(super) fn end_abandoned(work: &mut Work) {
    work.streams.retain(|stream| !stream.reader.is_detached());
}

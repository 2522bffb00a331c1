//! Streams a Raft snapshot of one group to a client that takes a backup. Nothing is written to
//! disk, so a backup needs no space and starts immediately, regardless of the store's size. The
//! rows come from an `Export`, an iterator over a RocksDB snapshot.
//!
//! SAFETY: a backup contains everything that was applied when it was requested.
//! Claim:   it is the state at one point in time, no earlier than the request.
//! Why:     each stream reads a RocksDB snapshot that was taken for this backup, either when it
//!          opens or, if the backup covers several shards, just before it. An older one is never
//!          reused.
//! Assumes: the rows and the applied index come from the same RocksDB snapshot (see `create.rs`).
//! Tested:  tests/engine/snapshot.rs, `a_stream_contains_the_state_at_the_time_it_was_opened`.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::bytes::u64_at;
use crate::engine::completions::CompletionQueues;
use crate::engine::error::{EngineError, ErrorCode};
use crate::snapshot::{Encoder, Header, SnapshotKind};
use crate::store::{Export, IncrementExport, Predecessor, backup_position};

/// Maximum number of open streams. Each one keeps RocksDB from discarding overwritten data.
const STREAMS_MAX: usize = 8;

/// What a stream reads from a group. `time_ms` is the Unix time that the backup records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamContent {
    Snapshot,
    FullBackup {
        time_ms: u64,
    },
    IncrementalBackup {
        time_ms: u64,
        since: Predecessor,
    },
    /// Only the position from which a later incremental backup can continue.
    Position,
}

impl StreamContent {
    /// ts/proto/backup-content.ts has the layouts, and the encoders.
    pub fn decode(bytes: &[u8]) -> Result<StreamContent, EngineError> {
        let content = match bytes {
            [] => Some(StreamContent::Snapshot),
            [1, time @ ..] if time.len() == 8 => Some(StreamContent::FullBackup {
                time_ms: u64_at(time, 0),
            }),
            [2, rest @ ..] => rest.get(8..).and_then(Predecessor::decode).map(|since| {
                StreamContent::IncrementalBackup {
                    time_ms: u64_at(rest, 0),
                    since,
                }
            }),
            [3] => Some(StreamContent::Position),
            _ => None,
        };
        content.ok_or_else(|| {
            EngineError::bad_request("the content of the backup request is malformed")
        })
    }
}

enum RowSource {
    All(Export),
    Changed(IncrementExport),
}

/// Appends the first bytes of a stream to `out`, and returns the source of the others.
fn begin(
    content: StreamContent,
    header: Header,
    export: Export,
    out: &mut Vec<u8>,
) -> Result<Option<(RowSource, Encoder)>, EngineError> {
    let (rows, kind) = match content {
        StreamContent::Snapshot => (RowSource::All(export), SnapshotKind::Raft),
        StreamContent::FullBackup { time_ms } => (
            RowSource::All(export.without_change_log()),
            SnapshotKind::FullBackup {
                created_at_ms: time_ms,
            },
        ),
        StreamContent::IncrementalBackup { time_ms, since } => (
            RowSource::Changed(IncrementExport::new(export.into_snapshot(), since)?),
            SnapshotKind::IncrementalBackup {
                created_at_ms: time_ms,
            },
        ),
        StreamContent::Position => {
            let (at, is_recording) = backup_position(&export.into_snapshot())?;
            out.extend(header.cluster_id.unwrap_or_default());
            let position = [at.index, at.change_log, at.idempotency_queue];
            out.extend(position.map(u64::to_le_bytes).concat());
            out.push(is_recording.into());
            return Ok(None);
        }
    };
    let encoder = Encoder::begin(&Header { kind, ..header }, out)?;
    Ok(Some((rows, encoder)))
}

struct Stream {
    /// The response queues of the JavaScript thread that reads the stream. They are kept only to
    /// notice when that thread detaches from the engine.
    completions: Arc<CompletionQueues>,
    /// The encoded header, until it has been read.
    header: Option<Vec<u8>>,
    /// The source and the encoder of the remaining rows. `None` once the whole snapshot has been
    /// read.
    remaining: Option<(RowSource, Encoder)>,
}

/// The snapshots that are being streamed to backup readers.
#[derive(Default)]
pub(super) struct Streams(BTreeMap<u32, Stream>);

impl Streams {
    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= STREAMS_MAX
    }

    pub(super) fn open(
        &mut self,
        id: u32,
        content: StreamContent,
        header: Header,
        export: Export,
        completions: Arc<CompletionQueues>,
    ) -> Result<(), EngineError> {
        let mut bytes = Vec::new();
        let remaining = begin(content, header, export, &mut bytes)?;
        let stream = Stream {
            completions,
            header: Some(bytes),
            remaining,
        };
        self.0.insert(id, stream);
        Ok(())
    }

    /// Returns the stream's next bytes. An empty result marks the end.
    pub(super) fn read_next(&mut self, id: u32) -> Result<Vec<u8>, EngineError> {
        let stream = self.0.get_mut(&id).ok_or_else(backup_aborted)?;
        if let Some(header) = stream.header.take() {
            return Ok(header);
        }
        let Some((mut export, mut encoder)) = stream.remaining.take() else {
            return Ok(Vec::new());
        };
        let mut bytes = Vec::new();
        // `add_row` returns true when the chunk is full, which pauses `visit_rows` until the next
        // `read_next`. `visit_rows` returns true once it has visited all rows.
        let mut add_row = |key: &[u8], value: &[u8]| encoder.add_row(key, value);
        let is_done = match &mut export {
            RowSource::All(rows) => rows.visit_rows(&mut add_row)?,
            RowSource::Changed(rows) => rows.visit_rows(&mut add_row)?,
        };
        if is_done {
            encoder.finish(&mut bytes);
        } else {
            encoder.end_chunk(&mut bytes);
            stream.remaining = Some((export, encoder));
        }
        Ok(bytes)
    }

    pub(super) fn close(&mut self, id: u32) {
        self.0.remove(&id);
    }

    /// Closes the streams whose JavaScript thread has detached from the engine.
    pub(super) fn close_abandoned(&mut self) {
        self.0.retain(|_, stream| !stream.completions.is_detached());
    }
}

pub(super) fn backup_aborted() -> EngineError {
    EngineError::new(
        ErrorCode::SnapshotLost,
        "the backup was aborted: its snapshot no longer exists",
    )
}

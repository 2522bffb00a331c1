//! Streams a snapshot of one group to another replica, or to a client that takes a backup. Nothing
//! is written to disk, so a stream needs no space and starts immediately, regardless of the store's
//! size. The rows come from an `Export`, an iterator over a RocksDB snapshot.
//!
//! SAFETY: a backup contains everything that was applied when it was requested.
//! Claim:   it is the state at one point in time, no earlier than the request.
//! Why:     each stream reads a RocksDB snapshot that was taken for this backup, either when it
//!          opens or, if the backup covers several shards, just before it. An older one is never
//!          reused.
//! Assumes: the rows and the applied index come from the same RocksDB snapshot (see `export.rs`).
//! Tested:  tests/engine/snapshot.rs, `a_stream_contains_the_state_at_the_time_it_was_opened`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::task::busy_error;
use crate::bytes::split_u64;
use crate::engine::completions::CompletionQueues;
use crate::engine::error::{EngineError, ErrorCode};
use crate::snapshot::{Encoder, Header, Origin, SnapshotKind};
use crate::store::{Export, IncrementExport, Predecessor, probe_for_backup};

/// The most open streams for backups. Each one keeps RocksDB from discarding overwritten data. The
/// Raft layer limits the streams for replicas.
const BACKUP_STREAMS_MAX: usize = 8;

// The first byte of an encoded `StreamContent`.
const KIND_FULL: u8 = 1;
const KIND_INCREMENTAL: u8 = 2;
const KIND_POSITION: u8 = 3;

/// What a stream reads from a group. `time_ms` is the Unix time that the backup records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamContent {
    Snapshot,
    FullBackup {
        time_ms: u64,
        origin: Option<Origin>,
    },
    IncrementalBackup {
        time_ms: u64,
        since: Predecessor,
    },
    /// Only the position from which a later incremental backup can continue.
    Position,
}

impl StreamContent {
    /// ts/backup/proto/content.ts has the layouts, and the encoders.
    pub fn decode(bytes: &[u8]) -> Result<StreamContent, EngineError> {
        let content = match bytes {
            [] => Some(StreamContent::Snapshot),
            [KIND_FULL, rest @ ..] => split_u64(rest)
                .filter(|(_, origin)| origin.len() == Origin::BYTES)
                .map(|(time_ms, origin)| StreamContent::FullBackup {
                    time_ms,
                    origin: Origin::decode(origin),
                }),
            [KIND_INCREMENTAL, rest @ ..] => split_u64(rest).and_then(|(time_ms, since)| {
                let since = Predecessor::decode(since)?;
                Some(StreamContent::IncrementalBackup { time_ms, since })
            }),
            [KIND_POSITION] => Some(StreamContent::Position),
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

/// Appends the first bytes of a stream to `out`, and returns the part that follows them.
fn begin(
    content: StreamContent,
    header: Header,
    export: Export,
    out: &mut Vec<u8>,
) -> Result<NextPart, EngineError> {
    let (rows, kind) = match content {
        StreamContent::Snapshot => (RowSource::All(export), SnapshotKind::Raft),
        StreamContent::FullBackup { time_ms, origin } => (
            RowSource::All(export.without_change_log()),
            SnapshotKind::FullBackup {
                created_at_ms: time_ms,
                origin,
            },
        ),
        StreamContent::IncrementalBackup { time_ms, since } => (
            RowSource::Changed(IncrementExport::new(export.into_snapshot(), since)?),
            SnapshotKind::IncrementalBackup {
                created_at_ms: time_ms,
            },
        ),
        StreamContent::Position => {
            write_position(&header, export, out)?;
            return Ok(NextPart::End);
        }
    };
    let encoder = Encoder::begin(&Header { kind, ..header }, out)?;
    Ok(NextPart::Chunk(rows, encoder))
}

/// Appends the only part of a `StreamContent::Position` stream. `decodePositionReply` in
/// ts/backup/proto/content.ts reads it.
fn write_position(header: &Header, export: Export, out: &mut Vec<u8>) -> Result<(), EngineError> {
    let probe = probe_for_backup(&export.into_snapshot())?;
    let at = probe.position;
    out.extend(header.cluster_id.unwrap_or_default());
    let numbers = [
        at.index,
        at.change_log,
        at.idempotency_queue,
        probe.users_revision,
    ];
    out.extend(numbers.map(u64::to_le_bytes).concat());
    out.extend([probe.is_recording, probe.has_pending_rows].map(u8::from));
    Ok(())
}

/// The next part of a stream.
enum NextPart {
    /// The encoded header, and what follows it.
    Header(Vec<u8>, Box<NextPart>),
    Chunk(RowSource, Encoder),
    Trailer(Encoder),
    End,
}

impl NextPart {
    /// Appends this part to `out`, and returns the one after it.
    fn read(self, out: &mut Vec<u8>) -> Result<NextPart, EngineError> {
        match self {
            NextPart::Header(bytes, next) => {
                out.extend(bytes);
                Ok(*next)
            }
            NextPart::Chunk(mut source, mut encoder) => {
                // `add_row` returns true when the chunk is full, which pauses `visit_rows`.
                let mut add_row = |key: &[u8], value: &[u8]| encoder.add_row(key, value);
                let is_done = match &mut source {
                    RowSource::All(rows) => rows.visit_rows(&mut add_row)?,
                    RowSource::Changed(rows) => rows.visit_rows(&mut add_row)?,
                };
                let start = out.len();
                encoder.end_chunk(out);
                match is_done {
                    // No rows were left. An empty response would end the stream before its trailer.
                    true if out.len() == start => NextPart::Trailer(encoder).read(out),
                    true => Ok(NextPart::Trailer(encoder)),
                    false => Ok(NextPart::Chunk(source, encoder)),
                }
            }
            NextPart::Trailer(encoder) => {
                encoder.finish(out);
                Ok(NextPart::End)
            }
            NextPart::End => Ok(NextPart::End),
        }
    }
}

struct Stream {
    /// The response queues of the JavaScript thread that reads the stream. They are kept only to
    /// notice when that thread detaches from the engine.
    completions: Arc<CompletionQueues>,
    is_backup: bool,
    next_part: NextPart,
}

#[derive(Default)]
pub(super) struct Streams {
    open: BTreeMap<u32, Stream>,
    last_id: u32,
}

impl Streams {
    /// Returns the id of the new stream. `backup` is `None` if the stream is for a replica.
    pub(super) fn open(
        &mut self,
        backup: Option<StreamContent>,
        (header, export): (Header, Export),
        completions: Arc<CompletionQueues>,
    ) -> Result<u32, EngineError> {
        let backup_count = self.open.values().filter(|open| open.is_backup).count();
        if backup.is_some() && backup_count >= BACKUP_STREAMS_MAX {
            return Err(busy_error("too many backups are in progress; retry later"));
        }
        let mut bytes = Vec::new();
        let content = backup.unwrap_or(StreamContent::Snapshot);
        let after_header = begin(content, header, export, &mut bytes)?;
        let stream = Stream {
            completions,
            is_backup: backup.is_some(),
            next_part: NextPart::Header(bytes, Box::new(after_header)),
        };
        self.last_id = self.last_id.wrapping_add(1);
        self.open.insert(self.last_id, stream);
        Ok(self.last_id)
    }

    /// Appends the stream's next part to `out`, or nothing at its end. An error closes the stream.
    pub(super) fn read_next(&mut self, id: u32, out: &mut Vec<u8>) -> Result<(), EngineError> {
        let mut stream = self.open.remove(&id).ok_or_else(stream_lost)?;
        stream.next_part = stream.next_part.read(out)?;
        self.open.insert(id, stream);
        Ok(())
    }

    pub(super) fn close_all(&mut self) {
        self.open.clear();
    }

    pub(super) fn close(&mut self, id: u32) {
        self.open.remove(&id);
    }

    /// Closes the streams whose JavaScript thread has detached from the engine.
    pub(super) fn close_abandoned(&mut self) {
        self.open
            .retain(|_, stream| !stream.completions.is_detached());
    }
}

pub(super) fn stream_lost() -> EngineError {
    EngineError::new(
        ErrorCode::SnapshotLost,
        "the transfer was aborted: its snapshot no longer exists",
    )
}

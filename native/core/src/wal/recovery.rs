//! Recovers the state of every Raft group when the WAL is opened, or reports the exact location of
//! a corruption. Its only write is to overwrite the last frame with identical bytes.
//!
//! Each segment starts with a checkpoint, may contain more, and is renamed into place once the
//! first is durable.
//!
//! The newest segment is corrupted if:
//! - its header or first checkpoint is invalid, or its length is not what its header states,
//!   because all three were durable before the file was renamed;
//! - a seal follows its last valid frame, because the next segment was durable and is missing;
//! - a frame header follows an invalid frame, because the invalid frame was durable before the
//!   later frame was written.
//!
//! Otherwise its first invalid frame is the end of the WAL, and the rest is a torn tail or recycled
//! bytes.
//!
//! Segments before the oldest needed one are not read. Any other older segment is corrupted if it
//! is missing, or if its header or any frame before the next segment's first one is invalid. Bytes
//! after that point are ignored.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::WalError;
use super::layout::{
    FrameKind, SEGMENT_HEADER_BYTES, SegmentHeader, SegmentHeaderError, segment_path,
};
use super::output::SegmentOutput;
use super::replay::{Replayer, oldest_segment_in};
use super::salvage_state::SalvageState;
use super::scan::FrameScanner;
use super::state::{Segment, State, TrackedSegment};
use super::writer::{ActiveSegment, Position};
use crate::sys::{self, File, FileSystem, OpenMode};

/// The result of a successful recovery.
pub struct Recovered {
    pub state: State,
    /// The last segment, if there is one.
    pub active: Option<ActiveSegment>,
    pub position: Position,
}

/// An open segment file with a verified header.
struct SegmentFile {
    number: u64,
    path: PathBuf,
    file: Arc<dyn File>,
    bytes: u64,
    header: SegmentHeader,
}

/// Recovers from the given segments, which must be in ascending order. `salvage_state` describes an
/// earlier corruption (see `salvage.rs`). While the newest segment is still the one in which the
/// valid frames end, only those frames (`salvage_state.intact`) are read. With `OpenMode::Read`,
/// nothing is written or synced, so the result may not survive a power loss.
pub fn recover(
    fs: &dyn FileSystem,
    dir: &Path,
    segment_numbers: &[u64],
    salvage_state: Option<&SalvageState>,
    mode: OpenMode,
) -> Result<Recovered, WalError> {
    let Some(&last_segment) = segment_numbers.last() else {
        return recover_without_segments(salvage_state);
    };
    let mut replayer = Replayer::default();
    let newest = open_segment(fs, dir, last_segment, mode, &replayer)?;
    let is_writable = matches!(mode, OpenMode::Write);
    if is_writable {
        // The process may have died before the newest segment's rename was durable.
        fs.sync_dir(dir).map_err(WalError::io("sync", dir))?;
    }
    let salvage_state =
        salvage_state.filter(|state| state.last_intact_segment() == Some(last_segment));
    let intact = salvage_state.and_then(|salvage_state| salvage_state.intact);
    let newest_contents = read_segment(&newest)?;
    let oldest = match intact {
        Some(intact) => intact.first_segment,
        None => oldest_needed_segment(&newest, &newest_contents, &replayer)?,
    };
    let mut segment_files = Vec::new();
    for number in oldest..last_segment {
        segment_files.push(open_segment(fs, dir, number, mode, &replayer)?);
    }
    segment_files.push(newest);
    for (older, next) in segment_files.iter().zip(&segment_files[1..]) {
        let end_sequence = Some(next.header.first_sequence);
        read_frames(older, &read_segment(older)?, end_sequence, &mut replayer)?;
    }
    let newest = &segment_files[segment_files.len() - 1];
    let end_sequence = intact.map(|intact| intact.next_sequence);
    let end = read_frames(newest, &newest_contents, end_sequence, &mut replayer)?;
    if is_writable {
        resync_last_frame(newest, &newest_contents, end.last_frame_offset..end.offset)?;
    }
    let mut state = finish_replay(replayer, &segment_files, salvage_state)?;
    state.recovered_unused_bytes = newest.bytes - end.offset as u64;
    Ok(Recovered {
        active: Some(ActiveSegment {
            segment: state.segments[&last_segment].segment.clone(),
            output: SegmentOutput::buffered(newest.file.clone()),
            salt: newest.header.salt,
            offset: end.offset,
            bytes: newest.bytes as usize,
            recovered: true,
        }),
        position: Position {
            segment: last_segment,
            sequence: end.sequence,
            previous_checksum: end.previous_checksum,
        },
        state,
    })
}

/// The WAL is new, or a salvage has moved all of its files away.
fn recover_without_segments(salvage_state: Option<&SalvageState>) -> Result<Recovered, WalError> {
    Ok(Recovered {
        state: finish_replay(Replayer::default(), &[], salvage_state)?,
        active: None,
        position: Position {
            segment: 0,
            sequence: 1,
            previous_checksum: 0,
        },
    })
}

/// Returns the state after all frames of `segment_files` have been replayed.
fn finish_replay(
    mut replayer: Replayer,
    segment_files: &[SegmentFile],
    salvage_state: Option<&SalvageState>,
) -> Result<State, WalError> {
    // A salvage may have found removals and bases that the intact frames lack. Apply them.
    // `salvaged_items` is the encoding of these changes, to be written with the next checkpoint.
    let salvaged_items = salvage_state.map_or(Vec::new(), |salvage_state| {
        let mut items = replayer.apply_salvaged_removals(salvage_state);
        items.extend(replayer.apply_salvaged_bases(salvage_state));
        items
    });
    let mut segments = BTreeMap::new();
    for file in segment_files {
        let segment = Segment::new(file.number, file.path.clone(), &file.file, file.bytes);
        let contents = replayer.take_contents(file.number);
        segments.insert(file.number, TrackedSegment { segment, contents });
    }
    Ok(State {
        groups: replayer.finish()?,
        segments,
        salvaged_items,
        ..State::default()
    })
}

/// Overwrites the last frame with identical bytes, and syncs it.
///
/// SAFETY: the state that recovery reports survives the next power loss.
/// Claim:   every recovered frame is on disk, and not only in the page cache.
/// Why:     each frame except the last was synced before its successor was written. The last frame
///          may be only in the page cache if the process died before syncing it. Its fsync may also
///          have failed, in which case the kernel marks the pages clean, and another fsync would
///          succeed without writing them. Writing the frame again marks the pages dirty.
/// Assumes: sector writes are atomic, and these sectors hold the same bytes before and after.
/// Tested:  tests/wal/crash.rs (data_from_a_failed_sync_is_not_trusted_after_a_restart).
fn resync_last_frame(
    segment_file: &SegmentFile,
    bytes: &[u8],
    frame_range: std::ops::Range<usize>,
) -> Result<(), WalError> {
    let path = &segment_file.path;
    let mut slices = [IoSlice::new(&bytes[frame_range.clone()])];
    let result = sys::write_all_at(&*segment_file.file, frame_range.start as u64, &mut slices);
    result.map_err(WalError::io("write", path))?;
    segment_file.file.sync().map_err(WalError::io("sync", path))
}

fn open_segment(
    fs: &dyn FileSystem,
    dir: &Path,
    number: u64,
    mode: OpenMode,
    replayer: &Replayer,
) -> Result<SegmentFile, WalError> {
    let path = segment_path(dir, number);
    let file = sys::unless_missing(fs.open(&path, mode)).map_err(WalError::io("open", &path))?;
    let file = file.ok_or_else(|| replayer.corruption_error(&path, 0, "the segment is missing"))?;
    let bytes = file.len().map_err(WalError::io("measure", &path))?;
    let mut header = [0; SEGMENT_HEADER_BYTES];
    let corrupted = |offset, reason| Err(replayer.corruption_error(&path, offset, reason));
    if bytes < header.len() as u64 {
        return corrupted(bytes, "the segment is truncated");
    }
    sys::read_exact_at(&*file, 0, &mut header).map_err(WalError::io("read", &path))?;
    match SegmentHeader::decode(&header) {
        Ok(header) if header.segment == number => Ok(SegmentFile {
            number,
            path,
            file,
            bytes,
            header,
        }),
        Ok(_) => corrupted(0, "the segment's number does not match its file name"),
        Err(SegmentHeaderError::Corrupted) => corrupted(0, "the segment header is invalid"),
        Err(SegmentHeaderError::UnsupportedFormat(found)) => {
            Err(WalError::UnsupportedFormat { file: path, found })
        }
    }
}

fn read_segment(segment_file: &SegmentFile) -> Result<Vec<u8>, WalError> {
    let mut bytes = vec![0; segment_file.bytes as usize];
    let read = sys::read_exact_at(&*segment_file.file, 0, &mut bytes);
    read.map_err(WalError::io("read", &segment_file.path))?;
    Ok(bytes)
}

/// Returns the number of the oldest needed segment, according to the last checkpoint in the newest
/// segment.
fn oldest_needed_segment(
    newest: &SegmentFile,
    bytes: &[u8],
    replayer: &Replayer,
) -> Result<u64, WalError> {
    let corrupted = |offset, reason| Err(replayer.corruption_error(&newest.path, offset, reason));
    if newest.bytes != newest.header.segment_bytes {
        return corrupted(newest.bytes, "the segment is truncated");
    }
    let mut scanner = FrameScanner::new(bytes, newest.header);
    let mut oldest = None;
    while let Some(frame) = scanner.next_frame() {
        if frame.header.kind == FrameKind::Seal {
            break;
        }
        if frame.header.kind == FrameKind::Checkpoint {
            oldest = oldest_segment_in(frame.items).or(oldest);
        }
    }
    match oldest {
        Some(oldest) if oldest <= newest.number => Ok(oldest),
        _ => corrupted(
            SEGMENT_HEADER_BYTES as u64,
            "the segment's first checkpoint is invalid",
        ),
    }
}

/// Replays the frames of one segment into `replayer`. `end_sequence` is the number of the frame
/// before which to stop: the next segment's first frame, or the first corrupted one. Without it,
/// all valid frames are read.
fn read_frames<'a>(
    segment_file: &SegmentFile,
    bytes: &'a [u8],
    end_sequence: Option<u64>,
    replayer: &mut Replayer,
) -> Result<FrameScanner<'a>, WalError> {
    let path = &segment_file.path;
    replayer.begin_segment(path, &segment_file.header)?;
    let mut scanner = FrameScanner::new(bytes, segment_file.header);
    while end_sequence.is_none_or(|end| scanner.sequence < end) {
        let offset = scanner.offset as u64;
        let Some(frame) = scanner.next_frame() else {
            let later_header = scanner.find_later_header();
            if end_sequence.is_some() || later_header.is_some() {
                return Err(replayer.lost_frame_error(
                    path,
                    offset,
                    scanner.header(),
                    later_header,
                ));
            }
            break;
        };
        let applied = match frame.header.kind {
            // If the next segment existed, the loop would have stopped before the seal.
            FrameKind::Seal => Err("the next segment is missing"),
            _ => replayer.apply_frame(&frame),
        };
        applied.map_err(|reason| replayer.corruption_error(path, offset, reason))?;
    }
    replayer.end_segment(&scanner);
    Ok(scanner)
}

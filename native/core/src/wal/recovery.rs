//! Recovers the state of every Raft group when the WAL is opened, or reports the exact location of
//! a corruption. Its only write is to overwrite the last frame with identical bytes.
//!
//! The WAL's files (*segments*) hold checksummed *frames* with consecutive sequence numbers. A
//! *checkpoint* frame holds the state of all groups, and names the oldest segment that is still
//! needed. Each segment starts with one, may contain more, and is renamed into place once the first
//! is durable. A *seal* frame ends a segment that has a successor.
//!
//! | State of the newest segment                    | Conclusion                                   
//!               |
//!               |------------------------------------------------|-------------------------------------------------------------|
//! | invalid header or first checkpoint             | corrupted: both were durable before the file
//! was renamed    | | shorter than its header states                 | corrupted: its length was
//! durable before the rename         | | a seal follows the last valid frame            |
//! corrupted: the next segment was durable, and is missing     | | invalid frame, with no frame
//! header after it   | end of the WAL: the rest is a torn tail or recycled bytes   | | invalid
//! frame, with a frame header after it    | corrupted: the frame was durable before the later write
//!     |
//!
//! | State of an older segment                      | Conclusion                                   
//!               |
//!               |------------------------------------------------|-------------------------------------------------------------|
//! | before the oldest needed segment               | obsolete: not read                           
//!               | | missing, or invalid header                     | corrupted                    
//!                                             |
//! | valid up to the next segment's first frame     | intact: any further bytes are ignored        
//!               | | an invalid frame before that point             | corrupted                    
//!                                             |

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::WalError;
use super::layout::{
    FrameKind, SEGMENT_HEADER_BYTES, SegmentHeader, SegmentHeaderError, segment_path,
};
use super::output::SegmentOutput;
use super::rebuild::Replayer;
use super::repair_state::RepairState;
use super::scan::FrameScanner;
use super::state::{Segment, SegmentContents, State, TrackedSegment};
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

/// Recovers from the given segments, which must be in ascending order. `repair_state` describes an
/// earlier corruption (see `repair.rs`). While the newest segment is still the one in which the
/// valid frames end, only those frames (`repair_state.intact`) are read.
pub fn recover(
    fs: &dyn FileSystem,
    dir: &Path,
    segment_numbers: &[u64],
    repair_state: Option<&RepairState>,
) -> Result<Recovered, WalError> {
    let mut replayer = Replayer::default();
    // Without segments, the WAL is new, or a repair has moved all of its files away. See the end of
    // this function for `repair_items`.
    let Some(&last_segment) = segment_numbers.last() else {
        let repair_items = repair_state.map_or(Vec::new(), |repair_state| {
            replayer.apply_salvaged_bases(repair_state)
        });
        let position = Position {
            segment: 0,
            sequence: 1,
            previous_checksum: 0,
        };
        return Ok(Recovered {
            state: State {
                groups: replayer.finish()?,
                repair_items,
                ..State::default()
            },
            active: None,
            position,
        });
    };
    let newest = open_segment(fs, dir, last_segment, &replayer)?;
    // The process may have died before the newest segment's rename was durable.
    fs.sync_dir(dir).map_err(WalError::io("sync", dir))?;
    let repair_state =
        repair_state.filter(|repair_state| repair_state.intact.last_segment == last_segment);
    let mut newest_contents = read_segment(&newest)?;
    let oldest = match repair_state {
        Some(repair_state) => repair_state.intact.first_segment,
        None => oldest_needed_segment(&newest, &newest_contents, &replayer)?,
    };
    let mut segment_files = Vec::new();
    for number in oldest..last_segment {
        segment_files.push(open_segment(fs, dir, number, &replayer)?);
    }
    segment_files.push(newest);
    let mut segments = BTreeMap::new();
    // The (offset, sequence number, previous checksum) after the last recovered frame.
    let mut end_position = None;
    for (position, segment_file) in segment_files.iter().enumerate() {
        let next_header = segment_files
            .get(position + 1)
            .map(|next_header| &next_header.header);
        let bytes = match next_header {
            Some(_) => read_segment(segment_file)?,
            None => std::mem::take(&mut newest_contents),
        };
        replayer.begin_segment(segment_file.number, &segment_file.path);
        let scan_end = match (next_header, repair_state) {
            (Some(next_header), _) => ScanEnd::BeforeSequence(next_header.first_sequence),
            (None, Some(repair_state)) => {
                ScanEnd::BeforeSequence(repair_state.intact.next_sequence)
            }
            (None, None) => ScanEnd::LastFrame,
        };
        let scanner = read_frames(segment_file, &bytes, scan_end, &mut replayer)?;
        if next_header.is_none() {
            end_position = Some((scanner.offset, scanner.sequence, scanner.previous_checksum));
            resync_last_frame(
                segment_file,
                &bytes,
                scanner.last_frame_offset..scanner.offset,
            )?;
        }
        let segment = Arc::new(Segment {
            number: segment_file.number,
            path: segment_file.path.clone(),
            file: segment_file.file.clone(),
            bytes: AtomicU64::new(segment_file.bytes),
        });
        segments.insert(
            segment_file.number,
            TrackedSegment {
                segment,
                contents: SegmentContents::default(),
            },
        );
    }
    // A group's *base* is the point up to which its log is compacted. A repair may have salvaged
    // (read from beyond the corruption) newer bases than the intact frames contain. Apply them.
    // `repair_items` is the encoding of these changes, to be written with the next checkpoint.
    let repair_items = repair_state.map_or(Vec::new(), |repair_state| {
        replayer.apply_salvaged_bases(repair_state)
    });
    for (number, tracked_segment) in &mut segments {
        tracked_segment.contents = replayer.take_contents(*number);
    }
    let (offset, sequence, previous_checksum) =
        end_position.expect("at least one segment was read");
    let groups = replayer.finish()?;
    let newest = segment_files.pop().expect("at least one segment was read");
    let newest_file_size = newest.bytes;
    let active = ActiveSegment {
        segment: segments[&last_segment].segment.clone(),
        output: SegmentOutput::buffered(newest.file),
        salt: newest.header.salt,
        offset,
        bytes: newest.bytes as usize,
        recovered: true,
    };
    let position = Position {
        segment: last_segment,
        sequence,
        previous_checksum,
    };
    Ok(Recovered {
        state: State {
            groups,
            segments,
            // The space after the last frame. It is truncated when the next segment starts.
            recovered_unused_bytes: newest_file_size - offset as u64,
            repair_items,
            ..State::default()
        },
        active: Some(active),
        position,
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
    replayer: &Replayer,
) -> Result<SegmentFile, WalError> {
    let path = segment_path(dir, number);
    let file = match fs.open(&path, OpenMode::Write) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(replayer.corruption_error(&path, 0, "the segment is missing"));
        }
        Err(error) => return Err(WalError::io("open", &path)(error)),
    };
    let bytes = file.len().map_err(WalError::io("measure", &path))?;
    let mut header = [0; SEGMENT_HEADER_BYTES];
    if bytes < header.len() as u64 {
        return Err(replayer.corruption_error(&path, bytes, "the segment is truncated"));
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
        Ok(_) => Err(replayer.corruption_error(
            &path,
            0,
            "the segment's number does not match its file name",
        )),
        Err(SegmentHeaderError::Corrupted) => {
            Err(replayer.corruption_error(&path, 0, "the segment header is invalid"))
        }
        Err(SegmentHeaderError::UnsupportedFormat(version)) => Err(WalError::UnsupportedFormat {
            file: path,
            found: version,
        }),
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
    if newest.bytes != newest.header.segment_bytes {
        return Err(replayer.corruption_error(
            &newest.path,
            newest.bytes,
            "the segment is truncated",
        ));
    }
    let mut scanner = FrameScanner::new(bytes, newest.header);
    let mut oldest = None;
    while let Some(frame) = scanner.next_frame() {
        if frame.header.kind == FrameKind::Seal {
            break;
        }
        if frame.header.kind == FrameKind::Checkpoint {
            oldest = super::rebuild::oldest_segment_in(frame.items).or(oldest);
        }
    }
    match oldest {
        Some(oldest) if oldest <= newest.number => Ok(oldest),
        _ => {
            let offset = SEGMENT_HEADER_BYTES as u64;
            Err(replayer.corruption_error(
                &newest.path,
                offset,
                "the segment's first checkpoint is invalid",
            ))
        }
    }
}

/// Where to stop reading a segment.
#[derive(Clone, Copy)]
enum ScanEnd {
    /// Before the frame with this sequence number, which is either the next segment's first frame
    /// or the first corrupted one.
    BeforeSequence(u64),
    /// After the last valid frame.
    LastFrame,
}

/// Replays the frames of one segment into `replayer`.
fn read_frames<'a>(
    segment_file: &SegmentFile,
    bytes: &'a [u8],
    scan_end: ScanEnd,
    replayer: &mut Replayer,
) -> Result<FrameScanner<'a>, WalError> {
    let path = &segment_file.path;
    replayer.check_start(path, &segment_file.header)?;
    let mut scanner = FrameScanner::new(bytes, segment_file.header);
    loop {
        if let ScanEnd::BeforeSequence(end) = scan_end
            && scanner.sequence >= end
        {
            break;
        }
        let offset = scanner.offset;
        let Some(frame) = scanner.next_frame() else {
            let later_header = scanner.find_later_header();
            if matches!(scan_end, ScanEnd::BeforeSequence(_)) || later_header.is_some() {
                return Err(replayer.lost_frame_error(
                    path,
                    offset as u64,
                    scanner.header(),
                    later_header,
                ));
            }
            break;
        };
        // If the next segment existed, the loop would have stopped before the seal.
        if frame.header.kind == FrameKind::Seal {
            return Err(replayer.corruption_error(
                path,
                offset as u64,
                "the next segment is missing",
            ));
        }
        replayer.apply_frame(path, offset as u64, &frame)?;
    }
    replayer.end_segment(&scanner);
    Ok(scanner)
}

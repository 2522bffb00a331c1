//! Recovers the state of every group when the WAL is opened, or reports the exact location of a
//! corruption. Its only write is to overwrite the last frame with identical bytes.
//!
//! | State of the newest segment                    | Conclusion                                                  |
//! |------------------------------------------------|-------------------------------------------------------------|
//! | invalid header or first checkpoint             | corrupted: both were durable before the file was renamed    |
//! | shorter than its header states                 | corrupted: its length was durable before the rename         |
//! | a seal follows the last valid frame            | corrupted: the next segment was durable, and is missing     |
//! | invalid frame, with no valid header after it   | end of the WAL: the rest is a torn tail or recycled bytes   |
//! | invalid frame, with a valid header after it    | corrupted: the frame was durable before the later write     |
//!
//! | State of an older segment                      | Conclusion                                                  |
//! |------------------------------------------------|-------------------------------------------------------------|
//! | older than the last checkpoint requires        | obsolete: not read                                          |
//! | missing, or invalid header                     | corrupted                                                   |
//! | valid up to the next segment's first sequence  | intact: any further bytes are ignored                       |
//! | an invalid frame before that point             | corrupted                                                   |

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::WalError;
use super::damage::Note;
use super::layout::{FrameKind, SEGMENT_HEADER_BYTES, SegmentFault, SegmentHeader};
use super::output::Output;
use super::rebuild::Rebuild;
use super::scan::Scan;
use super::shared::segment_path;
use super::state::{Contents, Segment, SegmentEntry, State};
use super::writer::{Active, Sweep, Writer};
use crate::sys::{self, File, FileSystem, Open};

/// The result of a successful recovery.
pub struct Recovered {
    pub state: State,
    pub writer: Writer,
}

/// An open segment file with a verified header.
struct Candidate {
    number: u64,
    path: PathBuf,
    file: Arc<dyn File>,
    bytes: u64,
    header: SegmentHeader,
}

/// Recovers from the given segments, which must be in ascending order. If there is a repair state
/// and no segment was created since the repair, reads only the intact range.
pub fn recover(
    fs: &dyn FileSystem,
    dir: &Path,
    numbers: &[u64],
    note: Option<&Note>,
) -> Result<Recovered, WalError> {
    let mut rebuild = Rebuild::default();
    let Some(&last) = numbers.last() else {
        let restated = note.map_or(Vec::new(), |note| rebuild.begin_behind(note));
        let writer = Writer {
            active: None,
            segment: 0,
            sequence: 1,
            previous: 0,
            uncovered: false,
            refused: false,
            sweep: Sweep::Done,
            swept: 0,
        };
        return Ok(Recovered {
            state: State {
                groups: rebuild.finish()?,
                restated,
                ..State::default()
            },
            writer,
        });
    };
    let newest = open_segment(fs, dir, last, &rebuild)?;
    fs.sync_dir(dir).map_err(WalError::io("sync", dir))?;
    let note = note.filter(|note| note.cut.last == last);
    let mut newest_content = read_segment(&newest)?;
    let oldest = match note {
        Some(note) => note.cut.first,
        None => oldest_named(&newest, &newest_content, &rebuild)?,
    };
    let mut candidates = Vec::new();
    for number in oldest..last {
        candidates.push(open_segment(fs, dir, number, &rebuild)?);
    }
    candidates.push(newest);
    let mut segments = BTreeMap::new();
    let mut end = None;
    for (position, candidate) in candidates.iter().enumerate() {
        let next = candidates.get(position + 1).map(|next| &next.header);
        let bytes = match next {
            Some(_) => read_segment(candidate)?,
            None => std::mem::take(&mut newest_content),
        };
        rebuild.enter(candidate.number, &candidate.path);
        let until = match (next, note) {
            (Some(next), _) => Until::Sequence(next.first_sequence),
            (None, Some(note)) => Until::Sequence(note.cut.sequence),
            (None, None) => Until::LastFrame,
        };
        let scan = read_frames(candidate, &bytes, until, &mut rebuild)?;
        if next.is_none() {
            end = Some((scan.offset, scan.sequence, scan.previous));
            write_again(candidate, &bytes, scan.last_offset..scan.offset)?;
        }
        let segment = Arc::new(Segment {
            number: candidate.number,
            path: candidate.path.clone(),
            file: candidate.file.clone(),
            bytes: AtomicU64::new(candidate.bytes),
        });
        segments.insert(
            candidate.number,
            SegmentEntry {
                segment,
                contents: Contents::default(),
            },
        );
    }
    let restated = note.map_or(Vec::new(), |note| rebuild.begin_behind(note));
    for (number, entry) in &mut segments {
        entry.contents = rebuild.take_contents(*number);
    }
    let (offset, sequence, previous) = end.expect("at least one segment was read");
    let groups = rebuild.finish()?;
    let newest = candidates.pop().expect("at least one segment was read");
    let newest_bytes = newest.bytes;
    let active = Active {
        segment: segments[&last].segment.clone(),
        output: Output::cached(newest.file),
        salt: newest.header.salt,
        offset,
        bytes: newest.bytes as usize,
        recovered: true,
    };
    let writer = Writer {
        active: Some(active),
        segment: last,
        sequence,
        previous,
        uncovered: false,
        refused: false,
        sweep: Sweep::Done,
        swept: 0,
    };
    Ok(Recovered {
        state: State {
            groups,
            segments,
            unused: newest_bytes - offset as u64,
            restated,
            ..State::default()
        },
        writer,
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
/// Tested:  tests/wal/crash.rs (a_failed_sync_is_not_believed_after_a_restart).
fn write_again(
    candidate: &Candidate,
    bytes: &[u8],
    frame: std::ops::Range<usize>,
) -> Result<(), WalError> {
    let path = &candidate.path;
    let mut parts = [IoSlice::new(&bytes[frame.clone()])];
    let written = sys::write_all_at(&*candidate.file, frame.start as u64, &mut parts);
    written.map_err(WalError::io("write", path))?;
    candidate.file.sync().map_err(WalError::io("sync", path))
}

fn open_segment(
    fs: &dyn FileSystem,
    dir: &Path,
    number: u64,
    rebuild: &Rebuild,
) -> Result<Candidate, WalError> {
    let path = segment_path(dir, number);
    let file = match fs.open(&path, Open::Write) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(rebuild.damaged(&path, 0, "the segment is missing"));
        }
        Err(error) => return Err(WalError::io("open", &path)(error)),
    };
    let bytes = file.len().map_err(WalError::io("measure", &path))?;
    let mut header = [0; SEGMENT_HEADER_BYTES];
    if bytes < header.len() as u64 {
        return Err(rebuild.damaged(&path, bytes, "the segment is truncated"));
    }
    sys::read_exact_at(&*file, 0, &mut header).map_err(WalError::io("read", &path))?;
    match SegmentHeader::decode(&header) {
        Ok(header) if header.segment == number => Ok(Candidate {
            number,
            path,
            file,
            bytes,
            header,
        }),
        Ok(_) => Err(rebuild.damaged(&path, 0, "the segment's number does not match its file name")),
        Err(SegmentFault::Damaged) => Err(rebuild.damaged(&path, 0, "the segment header is invalid")),
        Err(SegmentFault::Version(found)) => Err(WalError::Version { file: path, found }),
    }
}

fn read_segment(candidate: &Candidate) -> Result<Vec<u8>, WalError> {
    let mut bytes = vec![0; candidate.bytes as usize];
    let read = sys::read_exact_at(&*candidate.file, 0, &mut bytes);
    read.map_err(WalError::io("read", &candidate.path))?;
    Ok(bytes)
}

/// Returns the number of the oldest needed segment, according to the last checkpoint in the newest
/// segment.
fn oldest_named(newest: &Candidate, bytes: &[u8], rebuild: &Rebuild) -> Result<u64, WalError> {
    if newest.bytes != newest.header.segment_bytes {
        return Err(rebuild.damaged(&newest.path, newest.bytes, "the segment is truncated"));
    }
    let mut scan = Scan::new(bytes, newest.header);
    let mut oldest = None;
    while let Some(found) = scan.next_frame() {
        if found.header.kind == FrameKind::Seal {
            break;
        }
        if found.header.kind == FrameKind::Checkpoint {
            oldest = super::rebuild::oldest_in(found.items).or(oldest);
        }
    }
    match oldest {
        Some(oldest) if oldest <= newest.number => Ok(oldest),
        _ => {
            let offset = SEGMENT_HEADER_BYTES as u64;
            Err(rebuild.damaged(&newest.path, offset, "the segment's first checkpoint is invalid"))
        }
    }
}

/// Where to stop reading a segment.
#[derive(Clone, Copy)]
enum Until {
    /// Before the frame with this sequence number, which is either the next segment's first frame
    /// or the first corrupted one.
    Sequence(u64),
    /// After the last valid frame.
    LastFrame,
}

/// Replays the frames of one segment into `rebuild`.
fn read_frames<'a>(
    candidate: &Candidate,
    bytes: &'a [u8],
    until: Until,
    rebuild: &mut Rebuild,
) -> Result<Scan<'a>, WalError> {
    let path = &candidate.path;
    rebuild.check_start(path, &candidate.header)?;
    let mut scan = Scan::new(bytes, candidate.header);
    loop {
        if let Until::Sequence(end) = until
            && scan.sequence >= end
        {
            break;
        }
        let offset = scan.offset;
        let Some(found) = scan.next_frame() else {
            let later = scan.covering();
            if matches!(until, Until::Sequence(_)) || later.is_some() {
                return Err(rebuild.lost(path, offset as u64, scan.header(), later));
            }
            break;
        };
        if found.header.kind == FrameKind::Seal {
            return Err(rebuild.damaged(path, offset as u64, "the next segment is missing"));
        }
        rebuild.apply(path, offset as u64, &found)?;
    }
    rebuild.leave(&scan);
    Ok(scan)
}

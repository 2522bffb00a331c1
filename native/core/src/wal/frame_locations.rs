//! Lists the locations of the frames in a closed WAL, for tools and tests. Read-only.

use std::ops::Range;
use std::path::{Path, PathBuf};

use super::WalError;
use super::layout::{FrameHeader, FrameKind, SegmentHeader, segment_numbers, segment_path};
use super::replay::oldest_segment_in;
use super::scan::FrameScanner;
use crate::sys::{self, FileSystem};

/// A frame's header and its position on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrameLocation {
    pub file: PathBuf,
    pub bytes: Range<u64>,
    pub header: FrameHeader,
}

/// Returns, in order, the valid frames that recovery reads, except the last one. Each returned
/// frame is known to have been durable, because a frame is written only after its predecessor was
/// synced. Stops at the first invalid frame.
pub fn durable_frames(fs: &dyn FileSystem, dir: &Path) -> Result<Vec<FrameLocation>, WalError> {
    let names = fs.list(dir).map_err(WalError::io("list", dir))?;
    let mut locations: Vec<FrameLocation> = Vec::new();
    let numbers = segment_numbers(&names);
    // A crash can undo the deletion of any obsolete segment, so those need not be consecutive.
    let oldest_segment = match numbers.last() {
        Some(&newest) => oldest_needed_segment(fs, &segment_path(dir, newest))?,
        None => 0,
    };
    let mut next_sequence = None;
    for segment_number in numbers.into_iter().filter(|&n| n >= oldest_segment) {
        let file = segment_path(dir, segment_number);
        let bytes = sys::read_file(fs, &file).map_err(WalError::io("read", &file))?;
        let Ok(header) = SegmentHeader::decode(&bytes) else {
            break;
        };
        // If the previous segment has frames numbered `first_sequence` or higher, a crash
        // interrupted their writes, and recovery ignores them.
        locations.retain(|location| location.header.sequence < header.first_sequence);
        // Stop if frames are missing between the previous segment and this one.
        if next_sequence.is_some_and(|next_sequence| next_sequence < header.first_sequence) {
            break;
        }
        let mut scanner = FrameScanner::new(&bytes, header);
        let mut start = scanner.offset;
        while let Some(frame) = scanner.next_frame() {
            if frame.header.kind == FrameKind::Seal {
                break;
            }
            locations.push(FrameLocation {
                file: file.clone(),
                bytes: start as u64..scanner.offset as u64,
                header: frame.header,
            });
            start = scanner.offset;
        }
        next_sequence = Some(scanner.sequence);
    }
    locations.pop(); // no later frame proves that the last one was durable
    Ok(locations)
}

/// Returns the segment that the last checkpoint in `file` names, or 0 if none is readable.
fn oldest_needed_segment(fs: &dyn FileSystem, file: &Path) -> Result<u64, WalError> {
    let bytes = sys::read_file(fs, file).map_err(WalError::io("read", file))?;
    let Ok(header) = SegmentHeader::decode(&bytes) else {
        return Ok(0);
    };
    let mut scanner = FrameScanner::new(&bytes, header);
    let mut oldest = 0;
    while let Some(frame) = scanner.next_frame() {
        match frame.header.kind {
            FrameKind::Checkpoint => oldest = oldest_segment_in(frame.items).unwrap_or(oldest),
            FrameKind::Seal => break,
            _ => {}
        }
    }
    Ok(oldest)
}

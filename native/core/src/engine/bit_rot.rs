//! Fault injection: flips bits in durable WAL frames on an in-memory disk.

use std::collections::BTreeSet;
use std::path::Path;

use super::error::EngineError;
use super::memory_disk;
use crate::sys::{MemoryFileSystem, Prng};
use crate::wal::layout::IndexRange;
use crate::wal::{FrameLocation, durable_frames};

/// CRC32C always detects up to three flipped bits, so the injected corruption never goes unnoticed.
const FLIPPED_BITS_MAX: u64 = 3;

/// Flips a few bits in one WAL frame on the named in-memory disk. `seed` picks the frame. A frame
/// qualifies only if a later one proves that it was durable, because recovery treats damage in any
/// other frame as a torn write. Returns a one-line description, or `None` if no frame qualifies.
///
/// @throws ERAFT_DATA_LOCKED if an engine has the disk open
pub fn inject_bit_rot(name: &str, seed: u64) -> Result<Option<String>, EngineError> {
    let disk = memory_disk::closed_disk(name, "inject bit rot into")?.files;
    let frames = corruptible_frames(&disk)?;
    if frames.is_empty() {
        return Ok(None);
    }
    let mut random = Prng::new(seed);
    let frame = &frames[random.below(frames.len() as u64) as usize];
    let flip_count = 1 + random.below(FLIPPED_BITS_MAX);
    let length = frame.bytes.end - frame.bytes.start;
    let flipped_bits: BTreeSet<(u64, u8)> = (0..flip_count)
        .map(|_| {
            (
                frame.bytes.start + random.below(length),
                random.below(8) as u8,
            )
        })
        .collect();
    for &(offset, bit) in &flipped_bits {
        disk.flip_bits(&frame.file, offset, 1 << bit);
    }
    Ok(Some(describe(frame, &flipped_bits)))
}

fn corruptible_frames(disk: &MemoryFileSystem) -> Result<Vec<FrameLocation>, EngineError> {
    let paths = disk.paths();
    let segments = paths
        .iter()
        .filter(|path| path.extension().is_some_and(|name| name == "log"));
    let dirs: BTreeSet<&Path> = segments.filter_map(|path| path.parent()).collect();
    let disk_copy = disk.clean_copy(); // injected faults count file operations, so read a copy
    let mut frames = Vec::new();
    for dir in dirs {
        frames.extend(durable_frames(&disk_copy, dir)?);
    }
    Ok(frames)
}

fn describe(frame: &FrameLocation, bits: &BTreeSet<(u64, u8)>) -> String {
    let positions: Vec<String> = bits
        .iter()
        .map(|(offset, bit)| format!("{offset}.{bit}"))
        .collect();
    let FrameLocation { file, header, .. } = frame;
    let contents = match header.index_range {
        None => format!("{:?}", header.kind),
        Some(IndexRange { group, first, last }) => {
            format!("entries {first} to {last} of group {group}")
        }
    };
    format!(
        "bits {} of {}, in frame {} ({contents})",
        positions.join(", "),
        file.display(),
        header.sequence
    )
}

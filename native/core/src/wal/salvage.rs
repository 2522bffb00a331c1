//! Opens a corrupted WAL with the frames that precede the corruption, for unsafe recovery.
//!
//! The *intact range* is the chain of valid frames before the corruption. The salvage scan
//! (`salvage_scan.rs`) also reads the bytes after it, to find where each group's log starts. The
//! affected segment files are *set aside*: kept under another name. `salvage_state.rs` records
//! these results.
//!
//! SAFETY: a salvaged WAL holds no invented state, and is never taken for an intact one.
//! Claim:   (1) Each group's recovered log equals its log at some earlier time, minus the entries
//!              that a later checkpoint marks as compacted. Entries from different times are never
//!              mixed.
//!          (2) Every later `open` fails or reports the damage, even after a crash during the
//!              salvage.
//!          (3) No byte of the WAL is destroyed.
//! Why:     (1) Frames are read in order. The first invalid frame ends the logs of all groups,
//!              because it may have held data of any group. Reading starts at the oldest segment
//!              that the latest valid checkpoint still needs, even if that checkpoint lies after
//!              the corruption, because older segments may already be deleted.
//!          (2) The salvage state is durable before any segment is changed, and every step is
//!              idempotent.
//!          (3) Segments are renamed, not deleted. The segment in which the intact range ends stays
//!              in use, and `writer.rs` later truncates it, so it is copied instead.
//! Assumes: no new segment is created before the salvage reaches `Stage::SetAside`.
//! Tested:  tests/wal/salvage.rs flips every bit of a small log and crashes at every operation of a
//!          salvage, and compares the result with the log's history.

use std::collections::BTreeSet;
use std::io::IoSlice;
use std::path::{Path, PathBuf};

use super::WalError;
use super::items;
use super::layout::{FrameHeader, FrameKind, SEGMENT_HEADER_BYTES, SegmentHeader, segment_path};
use super::recovery::{Recovered, recover};
use super::salvage_scan::{Checkpoint, SalvageScan};
use super::salvage_state::{IntactRange, SalvageState, SalvagedLog, Stage, set_aside_path};
use super::scan::FrameScanner;
use super::types::Base;
use crate::sys::{self, FileSystem, OpenMode};

/// The headers of a segment file that may be corrupted.
struct SegmentInfo {
    number: u64,
    path: PathBuf,
    length: u64,
    /// `None` if the header is invalid or belongs to another segment.
    header: Option<SegmentHeader>,
    /// The header of the first frame, if it is a checkpoint of this segment.
    first_frame: Option<FrameHeader>,
}

impl SegmentInfo {
    fn read(fs: &dyn FileSystem, dir: &Path, number: u64) -> Result<Self, WalError> {
        let path = segment_path(dir, number);
        let bytes = sys::read_file(fs, &path).map_err(WalError::io("read", &path))?;
        let header = SegmentHeader::decode(&bytes).ok();
        let first_frame = bytes
            .get(SEGMENT_HEADER_BYTES..)
            .and_then(FrameHeader::decode);
        Ok(Self {
            number,
            path,
            length: bytes.len() as u64,
            header: header.filter(|header| header.segment == number),
            first_frame: first_frame.filter(|first_frame| {
                first_frame.segment == number && first_frame.kind == FrameKind::Checkpoint
            }),
        })
    }

    /// Reads the file. The contents are not cached, because the WAL may be larger than memory.
    fn bytes(&self, fs: &dyn FileSystem) -> Result<Vec<u8>, WalError> {
        sys::read_file(fs, &self.path).map_err(WalError::io("read", &self.path))
    }

    fn salt(&self) -> Option<u64> {
        let header_salt = self.header.map(|header| header.salt);
        header_salt.or(self.first_frame.map(|first_frame| first_frame.salt))
    }

    /// Returns true if the header is valid and the file has the length that the header states.
    fn has_full_length(&self) -> bool {
        self.header
            .is_some_and(|header| header.segment_bytes == self.length)
    }
}

/// Finds the intact range, salvages the remaining bytes, and returns the new salvage state.
///
/// `segment_numbers` lists all segments in ascending order. `previous_state` is the salvage state of
/// an earlier corruption. `error` is the error with which recovery failed. `known_groups` are
/// reported as damaged even if the scan finds no trace of them.
fn plan(
    fs: &dyn FileSystem,
    dir: &Path,
    segment_numbers: &[u64],
    previous_state: Option<&SalvageState>,
    error: &WalError,
    known_groups: &[u32],
    salvage_id: u64,
) -> Result<SalvageState, WalError> {
    let read_results = segment_numbers
        .iter()
        .map(|number| SegmentInfo::read(fs, dir, *number));
    let segments = read_results.collect::<Result<Vec<SegmentInfo>, WalError>>()?;
    let salts: BTreeSet<u64> = segments.iter().filter_map(SegmentInfo::salt).collect();
    // Scan the whole WAL first. Its latest checkpoint names the oldest needed segment, where the
    // intact range starts.
    let mut full_scan = SalvageScan::new(/* sequence */ 0, salts.clone());
    for segment in &segments {
        full_scan.scan_segment(segment.number, &segment.bytes(fs)?, /* offset */ 0);
    }
    let checkpoint = full_scan.latest_checkpoint.take().unwrap_or_default();
    let intact = intact_range(fs, &segments, checkpoint.oldest_segment)?;
    // Scan only the bytes after the intact range. This tells whether any frame was lost.
    let last_intact = intact.map(|intact| intact.last_segment);
    let next_sequence = intact.map_or(0, |intact| intact.next_sequence);
    let affected = segments
        .iter()
        .filter(|segment| Some(segment.number) >= last_intact);
    let mut damaged_scan = SalvageScan::new(next_sequence, salts);
    for segment in affected.clone() {
        let intact_part = intact.filter(|intact| intact.last_segment == segment.number);
        let offset = intact_part.map_or(0, |intact| intact.end_offset as usize);
        damaged_scan.scan_segment(segment.number, &segment.bytes(fs)?, offset);
    }
    let newest = segments.last();
    let is_newest_complete = newest.is_some_and(SegmentInfo::has_full_length);
    let reaches_newest_segment = newest.is_some_and(|newest| Some(newest.number) == last_intact);
    if reaches_newest_segment && is_newest_complete && !damaged_scan.found_data_from(next_sequence)
    {
        // The intact range is the whole WAL, so recovery failed because the contents of valid
        // frames are inconsistent. A salvage cannot fix that.
        return Err(error.clone());
    }
    let previous = previous_state.map_or(&[][..], |previous_state| &previous_state.groups);
    let mut groups: BTreeSet<u32> = full_scan.groups.keys().copied().collect();
    groups.extend(full_scan.confs.keys());
    groups.extend(previous.iter().map(|group| group.group));
    groups.extend(known_groups);
    let description = match previous_state {
        None => error.to_string(),
        Some(previous) => format!("{error}; before: {}", previous.description),
    };
    let log_of = |group| salvaged_log(group, &full_scan, &checkpoint);
    Ok(SalvageState {
        stage: Stage::Planned,
        id: salvage_id,
        description,
        intact,
        segments_to_set_aside: affected.map(|segment| segment.number).collect(),
        groups: groups.into_iter().map(log_of).collect(),
    })
}

/// Returns the longest unbroken chain of valid frames that starts in `first_segment`, if any.
fn intact_range(
    fs: &dyn FileSystem,
    segments: &[SegmentInfo],
    first_segment: u64,
) -> Result<Option<IntactRange>, WalError> {
    let mut intact_range: Option<IntactRange> = None;
    let mut remaining_segments = segments
        .iter()
        .filter(|segment| segment.number >= first_segment);
    let mut expected_number = first_segment;
    while let Some(segment) = remaining_segments.next() {
        let Some(header) = segment.header else { break };
        let start = (header.first_sequence, header.previous_checksum);
        let continues_chain =
            intact_range.is_none_or(|range| start == (range.next_sequence, range.last_checksum));
        if segment.number != expected_number || !continues_chain {
            break;
        }
        let next_segment = remaining_segments.clone().next();
        let next_header = next_segment
            .and_then(|next| next.header)
            .filter(|next| next.segment == expected_number + 1);
        let bytes = segment.bytes(fs)?;
        let mut scanner = FrameScanner::new(&bytes, header);
        // Advance over valid frames, up to a seal or the next segment's first sequence number.
        while next_header.is_none_or(|next_header| scanner.sequence < next_header.first_sequence)
            && scanner
                .next_frame()
                .is_some_and(|frame| frame.header.kind != FrameKind::Seal)
        {}
        // The segment has no valid frame.
        if scanner.offset == SEGMENT_HEADER_BYTES {
            break;
        }
        intact_range = Some(IntactRange {
            first_segment,
            last_segment: expected_number,
            end_offset: scanner.offset as u64,
            next_sequence: scanner.sequence,
            last_checksum: scanner.previous_checksum,
        });
        if next_header.is_none_or(|next_header| scanner.sequence < next_header.first_sequence) {
            break;
        }
        expected_number += 1;
    }
    Ok(intact_range)
}

/// Moves the segments after the intact range to their `.damaged` names, and copies the segment in
/// which the range ends. Idempotent.
fn set_aside_segments(
    fs: &dyn FileSystem,
    dir: &Path,
    salvage_state: &mut SalvageState,
) -> Result<(), WalError> {
    if salvage_state.stage == Stage::SetAside {
        return Ok(());
    }
    for &segment in &salvage_state.segments_to_set_aside {
        let from = segment_path(dir, segment);
        let to = set_aside_path(dir, segment, salvage_state.id);
        if Some(segment) == salvage_state.last_intact_segment() {
            copy_durably(fs, &from, &to)?;
        } else {
            sys::unless_missing(fs.rename(&from, &to)).map_err(WalError::io("rename", &from))?;
        }
    }
    fs.sync_dir(dir).map_err(WalError::io("sync", dir))?;
    salvage_state.stage = Stage::SetAside;
    salvage_state.write(fs, dir)
}

/// Copies a file and syncs the copy. Replaces any partial copy left by a crash.
fn copy_durably(fs: &dyn FileSystem, from: &Path, to: &Path) -> Result<(), WalError> {
    let bytes = sys::read_file(fs, from).map_err(WalError::io("read", from))?;
    sys::unless_missing(fs.remove(to)).map_err(WalError::io("remove", to))?;
    let file = fs
        .open(to, OpenMode::Create)
        .map_err(WalError::io("create", to))?;
    let result = sys::write_all_at(&*file, 0, &mut [IoSlice::new(&bytes)]);
    result.map_err(WalError::io("write", to))?;
    file.sync().map_err(WalError::io("sync", to))
}

/// Recovers the WAL, and returns the result with the salvage state, if any.
///
/// After a salvage, `known_groups` are reported as damaged, along with all groups found in the WAL.
/// `salvage_id` makes the names of `.damaged` files unique.
pub fn recover_or_salvage(
    fs: &dyn FileSystem,
    dir: &Path,
    list_segments: impl Fn() -> Result<Vec<u64>, WalError>,
    known_groups: &[u32],
    salvage_id: u64,
) -> Result<(Recovered, Option<SalvageState>), WalError> {
    let mut salvage_state = SalvageState::read(fs, dir)?;
    if let Some(salvage_state) = &mut salvage_state {
        set_aside_segments(fs, dir, salvage_state)?;
    }
    let recover_with =
        |state: Option<&SalvageState>| recover(fs, dir, &list_segments()?, state, OpenMode::Write);
    let mut recovered = match recover_with(salvage_state.as_ref()) {
        Err(error @ WalError::Corrupted { .. }) => {
            let previous = salvage_state.as_ref();
            let mut planned = plan(
                fs,
                dir,
                &list_segments()?,
                previous,
                &error,
                known_groups,
                salvage_id,
            )?;
            planned.write(fs, dir)?;
            set_aside_segments(fs, dir, &mut planned)?;
            recover_with(Some(salvage_state.insert(planned)))?
        }
        result => result?,
    };
    if let Some(salvage_state) = &salvage_state {
        apply_salvage_state(&mut recovered, salvage_state);
    }
    Ok((recovered, salvage_state))
}

/// Restores missing configurations, and marks all groups as damaged.
fn apply_salvage_state(recovered: &mut Recovered, salvage_state: &SalvageState) {
    let groups = &mut recovered.state.groups;
    for log in &salvage_state.groups {
        let group = groups.entry(log.group).or_default();
        if let (None, Some((index, conf))) = (&group.persisted.conf, &log.conf) {
            group.conf_item_bytes = items::conf_bytes(conf.len());
            group.persisted.conf = Some((*index, conf.as_slice().into()));
        }
    }
    for group in groups.values_mut() {
        group.damage = Some(salvage_state.description.clone());
    }
}

fn salvaged_log(group: u32, full_scan: &SalvageScan, checkpoint: &Checkpoint) -> SalvagedLog {
    let salvaged = full_scan.groups.get(&group).copied().unwrap_or_default();
    // The last compacted entry, after which the salvaged log starts. The checkpoint has only
    // that entry's index and term. For the time and the next revision, use the highest values
    // that the scan found, which are upper bounds.
    let base = checkpoint
        .groups
        .get(&group)
        .filter(|item| item.compacted_index > 0)
        .map_or(Base::default(), |item| Base {
            index: item.compacted_index,
            term: item.compacted_term,
            time: salvaged.last_time,
            next_revision: salvaged.next_revision,
        });
    // Use the latest Raft configuration up to the compacted index, which is certainly
    // committed. If there is none, use the oldest one found.
    let confs = full_scan.confs.get(&group);
    let conf = confs.and_then(|confs| {
        let committed = confs.range(..=base.index).next_back();
        committed.or_else(|| confs.iter().next())
    });
    SalvagedLog {
        group,
        base,
        conf: conf.map(|(index, conf)| (*index, conf.clone())),
    }
}

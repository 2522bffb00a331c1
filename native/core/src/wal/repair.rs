//! Opens a corrupted WAL with the frames that precede the corruption, and reports what each Raft
//! group may have lost.
//!
//! The *intact range* is the chain of valid frames before the corruption. The salvage scan
//! (`salvage.rs`) reads the bytes after it for terms, votes and indexes. The affected segment files
//! are *set aside*: kept under another name. `repair_state.rs` records these results.
//!
//! SAFETY: a replica with a corrupted WAL honors every vote that is still readable, and knows that
//! it may have lost other votes and entries.
//! Claim:   (1) Each group's recovered log equals its log at some earlier time, minus the entries
//!              that a later checkpoint marks as compacted. Entries from different times are never
//!              mixed.
//!          (2) The term and vote are at least as high as any readable hard state.
//!          (3) Every `open` reports the damage until `set_repaired` is called, even after a crash
//!              during repair.
//!          (4) No byte of the WAL is destroyed.
//! Why:     (1) Frames are read in order. The first invalid frame ends the logs of all groups,
//!              because it may have held data of any group. Reading starts at the oldest segment
//!              that the latest valid checkpoint still needs, even if that checkpoint lies after
//!              the corruption, because older segments may already be deleted.
//!          (2) The salvage scan reads every valid frame after the corruption, and the next new
//!              segment starts with the terms and votes that the scan found.
//!          (3) The repair state is durable before any segment is changed, and every step is
//!              idempotent.
//!          (4) Segments are renamed, not deleted. The segment in which the intact range ends stays
//!              in use, and `writer.rs` later truncates it, so it is copied instead.
//! Assumes: no new segment is created before the repair reaches `Stage::SetAside`. A replica
//!          does not vote or acknowledge entries while `GroupState::damage` is set.
//! Tested:  tests/wal/repair.rs flips every bit of a small log and crashes at every operation of a
//!          repair, and compares the result with the log's history.

use std::collections::BTreeSet;
use std::io::IoSlice;
use std::path::{Path, PathBuf};

use super::WalError;
use super::items::{self, Item};
use super::layout::{FrameHeader, FrameKind, SEGMENT_HEADER_BYTES, SegmentHeader, segment_path};
use super::recovery::{Recovered, recover};
use super::repair_state::{GroupRepairState, IntactRange, RepairState, Stage, set_aside_path};
use super::salvage::{Checkpoint, SalvageScan};
use super::scan::FrameScanner;
use super::types::{Base, Damage};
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

/// Finds the intact range, salvages the remaining bytes, and returns the new repair state.
///
/// `segment_numbers` lists all segments in ascending order. `previous_state` is the repair state of
/// an earlier corruption. `error` is the error with which recovery failed. `known_groups` are
/// reported as damaged even if the scan finds no trace of them.
fn plan(
    fs: &dyn FileSystem,
    dir: &Path,
    segment_numbers: &[u64],
    previous_state: Option<&RepairState>,
    error: &WalError,
    known_groups: &[u32],
    repair_id: u64,
) -> Result<RepairState, WalError> {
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
    // Scan only the bytes after the intact range. This tells, for each group, whether the readable
    // frames account for every vote and entry that it may have acknowledged (`is_exact`).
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
        // frames are inconsistent. Repair cannot fix that.
        return Err(error.clone());
    }
    damaged_scan.finish(next_sequence, is_newest_complete);
    let previous = previous_state.map_or(&[][..], |previous_state| &previous_state.groups);
    let mut groups: BTreeSet<u32> = full_scan.groups.keys().copied().collect();
    groups.extend(full_scan.confs.keys());
    groups.extend(previous.iter().map(|group| group.group));
    groups.extend(known_groups);
    let group_repair_state = |group: u32| {
        let previous = previous.iter().find(|previous| previous.group == group);
        let is_exact = damaged_scan.is_exact(group);
        salvaged_repair_state(group, previous, &full_scan, is_exact, &checkpoint, error)
    };
    Ok(RepairState {
        stage: Stage::Planned,
        id: repair_id,
        intact,
        segments_to_set_aside: affected.map(|segment| segment.number).collect(),
        groups: groups.into_iter().map(group_repair_state).collect(),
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
    repair_state: &mut RepairState,
) -> Result<(), WalError> {
    if repair_state.stage == Stage::SetAside {
        return Ok(());
    }
    for &segment in &repair_state.segments_to_set_aside {
        let from = segment_path(dir, segment);
        let to = set_aside_path(dir, segment, repair_state.id);
        if Some(segment) == repair_state.last_intact_segment() {
            copy_durably(fs, &from, &to)?;
        } else {
            sys::unless_missing(fs.rename(&from, &to)).map_err(WalError::io("rename", &from))?;
        }
    }
    fs.sync_dir(dir).map_err(WalError::io("sync", dir))?;
    repair_state.stage = Stage::SetAside;
    repair_state.write(fs, dir)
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

/// Recovers the WAL, and returns the result with the repair state, if any.
///
/// `known_groups` lists the groups that the caller knows to exist. `None` disables repair,
/// so that a corruption is an error. After a repair, these groups are reported as damaged, along
/// with all groups found in the WAL. `repair_id` makes the names of `.damaged` files unique.
pub fn recover_or_repair(
    fs: &dyn FileSystem,
    dir: &Path,
    list_segments: impl Fn() -> Result<Vec<u64>, WalError>,
    known_groups: Option<&[u32]>,
    repair_id: u64,
) -> Result<(Recovered, Option<RepairState>), WalError> {
    let mut repair_state = RepairState::read(fs, dir)?;
    if let Some(repair_state) = &mut repair_state {
        set_aside_segments(fs, dir, repair_state)?;
    }
    let recover_with =
        |state: Option<&RepairState>| recover(fs, dir, &list_segments()?, state, OpenMode::Write);
    let mut recovered = match (recover_with(repair_state.as_ref()), known_groups) {
        (Err(error @ WalError::Corrupted { .. }), Some(known_groups)) => {
            let previous = repair_state.as_ref();
            let mut planned = plan(
                fs,
                dir,
                &list_segments()?,
                previous,
                &error,
                known_groups,
                repair_id,
            )?;
            planned.write(fs, dir)?;
            set_aside_segments(fs, dir, &mut planned)?;
            recover_with(Some(repair_state.insert(planned)))?
        }
        (result, _) => result?,
    };
    if let Some(repair_state) = &repair_state {
        apply_repair_state(&mut recovered, repair_state);
    }
    Ok((recovered, repair_state))
}

/// Raises the recovered terms and votes to the salvaged ones. Each change is also encoded into
/// `repair_items`, which is written at the start of the next segment. Also restores missing
/// configurations and marks unrepaired groups as damaged.
fn apply_repair_state(recovered: &mut Recovered, repair_state: &RepairState) {
    let state = &mut recovered.state;
    for group_state in &repair_state.groups {
        let group = state.groups.entry(group_state.group).or_default();
        let mut raised = group.persisted.hard_state;
        (raised.term, raised.vote) = group_state.highest_vote().max((raised.term, raised.vote));
        if raised != group.persisted.hard_state {
            group.persisted.hard_state = raised;
            Item::HardState {
                group: group_state.group,
                state: raised,
            }
            .encode(&mut state.repair_items);
        }
        group.submitted_hard_state = group.persisted.hard_state;
        if let (None, Some((index, conf))) = (&group.persisted.conf, &group_state.conf) {
            group.conf_item_bytes = items::conf_bytes(conf.len());
            group.persisted.conf = Some((*index, conf.as_slice().into()));
        }
        group.damage = (!group_state.repaired).then(|| group_state.damage.clone());
    }
}

/// Builds a group's repair state from the salvage scans, merged with its `previous` state from
/// an earlier corruption.
fn salvaged_repair_state(
    group: u32,
    previous: Option<&GroupRepairState>,
    full_scan: &SalvageScan,
    is_exact: bool,
    checkpoint: &Checkpoint,
    error: &WalError,
) -> GroupRepairState {
    let salvaged = full_scan.groups.get(&group).copied().unwrap_or_default();
    let unrepaired = previous.filter(|previous| !previous.repaired);
    let previous_damage = unrepaired.map(|previous| &previous.damage);
    let description = match previous_damage {
        None => error.to_string(),
        Some(previous) => format!("{error}; before: {}", previous.description),
    };
    let previous_vote = previous.map_or((0, None), GroupRepairState::highest_vote);
    // The higher term wins. Within a term, a vote wins over none.
    let (term, vote) = previous_vote.max((salvaged.term, salvaged.vote));
    // The last compacted entry, after which the repaired log starts. The checkpoint has only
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
    GroupRepairState {
        group,
        damage: Damage {
            description,
            highest_index: previous_damage
                .map_or(0, |previous| previous.highest_index)
                .max(salvaged.last_index),
            highest_term: term,
            highest_term_vote: vote,
            // True if the group cannot have acknowledged anything beyond these values.
            is_exact: is_exact && unrepaired.is_none_or(|previous| previous.damage.is_exact),
        },
        base,
        conf: conf.map(|(index, conf)| (*index, conf.clone())),
        repaired: false,
    }
}

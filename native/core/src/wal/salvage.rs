//! The salvage scan. It reads the bytes after a corruption to find the highest index, term and vote
//! that each group once stored. Salvaged entries never become part of the log.
//!
//! A group's result is *exact* if the scan cannot have missed anything that the group acknowledged.
//! Otherwise it is only a lower bound.
//!
//! SAFETY: `Damage::is_exact` is set only if the result covers every vote and entry that the group
//! has acknowledged.
//! Claim:   if `is_exact` is set, the term and vote are those of the last durable hard state, and
//!          `highest_index` is at least the last durable index.
//! Why:     every frame has a sequence number. A gap in these numbers, or a frame with unreadable
//!          hard states, makes all groups inexact. A hard state in a later intact frame makes that
//!          group's vote exact again, because terms never decrease. A later record does the same
//!          for the group's last index. If only a record's payload is corrupted, the frame's items
//!          can still be verified, because the frame's checksum (`commit_checksum`) covers the
//!          records' checksums and not their bytes.
//! Assumes: if an acknowledged frame is lost, a later frame or the next segment's header reveals
//!          the gap in the sequence numbers.
//! Tested:  tests/wal/repair.rs flips every bit of a small log.

use std::collections::{BTreeMap, BTreeSet};

use super::items::{CheckpointedGroup, Item, Rebase, items};
use super::layout::{
    ALIGN_BYTES, END_MAGIC, FRAME_HEADER_BYTES, FRAME_OVERHEAD_BYTES, FrameHeader, FrameKind,
    SegmentHeader, verified_items, verify_frame,
};
use super::types::{HardState, Vote};
use crate::bytes::u32_at;
use crate::record;

/// The highest values found for one group.
#[derive(Clone, Copy, Debug, Default)]
pub struct SalvagedGroup {
    pub term: u64,
    pub vote: Vote,
    pub last_index: u64,
    pub last_time: u64,
    /// The first key-value revision that the next entry may use.
    pub next_revision: u64,
}

/// A set of groups that can also represent "all groups".
#[derive(Default)]
struct GroupSet {
    all: bool,
    groups: BTreeSet<u32>,
}

impl GroupSet {
    fn clear(&mut self) {
        self.all = false;
        self.groups.clear();
    }

    fn contains(&self, group: u32) -> bool {
        self.all || self.groups.contains(&group)
    }
}

/// The contents of a checkpoint.
#[derive(Default)]
pub struct Checkpoint {
    pub oldest_segment: u64,
    pub groups: BTreeMap<u32, CheckpointedGroup>,
}

pub struct SalvageScan {
    pub groups: BTreeMap<u32, SalvagedGroup>,
    pub latest_checkpoint: Option<Checkpoint>,
    /// Configurations by group and index.
    pub confs: BTreeMap<u32, BTreeMap<u64, Vec<u8>>>,
    /// Groups whose salvaged term and vote are known to be the latest.
    exact_votes: GroupSet,
    /// Groups whose salvaged last index is known to cover all durable entries.
    exact_indexes: GroupSet,
    /// Sequence number of the next expected frame.
    sequence: u64,
    /// True if the last frame found was a seal, which means that another segment must follow.
    ends_with_seal: bool,
    /// The salts of the WAL's segments. A frame with any other salt is left over from before the
    /// file was recycled.
    salts: BTreeSet<u64>,
}

impl SalvageScan {
    /// Starts a scan at frame `sequence`. All earlier frames are assumed to be intact.
    pub fn new(sequence: u64, salts: BTreeSet<u64>) -> Self {
        let all = || GroupSet {
            all: true,
            ..GroupSet::default()
        };
        Self {
            groups: BTreeMap::new(),
            latest_checkpoint: None,
            confs: BTreeMap::new(),
            exact_votes: all(),
            exact_indexes: all(),
            sequence,
            ends_with_seal: false,
            salts,
        }
    }

    /// Returns true if the scan found a seal, or any trace of frame `sequence` or a later frame.
    pub fn found_data_from(&self, sequence: u64) -> bool {
        self.ends_with_seal || self.sequence > sequence
    }

    /// Returns true if the group cannot have acknowledged a vote or an entry that the scan missed.
    pub fn is_exact(&self, group: u32) -> bool {
        self.exact_votes.contains(group) && self.exact_indexes.contains(group)
    }

    /// Scans segment `number` from `offset`, skipping unreadable bytes. Segments must be scanned in
    /// ascending order.
    pub fn scan_segment(&mut self, number: u64, bytes: &[u8], offset: usize) {
        if let Ok(header) = SegmentHeader::decode(bytes)
            && header.segment == number
        {
            self.advance_to(header.first_sequence);
        }
        self.ends_with_seal = false;
        // True while the position may be in the body of a corrupted frame. Records elsewhere may be
        // left over from before the file was recycled, and are ignored.
        let mut in_frame_body = true;
        let mut position = offset;
        while position + ALIGN_BYTES <= bytes.len() {
            let rest = &bytes[position..];
            position += match FrameHeader::decode(rest) {
                Some(header) if header.segment == number && self.salts.contains(&header.salt) => {
                    in_frame_body = true;
                    self.scan_frame(rest, &header)
                }
                Some(_) => {
                    in_frame_body = false;
                    ALIGN_BYTES
                }
                // This is a frame's trailer: a checksum, followed by `END_MAGIC`.
                None if u32_at(rest, 4) == END_MAGIC => {
                    in_frame_body = false;
                    ALIGN_BYTES
                }
                None if in_frame_body => self.scan_record(rest).unwrap_or(ALIGN_BYTES),
                None => ALIGN_BYTES,
            };
        }
    }

    /// Ends the scan. `first_corrupted_sequence` is the sequence number of the first corrupted
    /// frame. `is_newest_complete` is true if the newest segment has a valid header and its full
    /// length.
    ///
    /// All groups become inexact if frames may be missing at the end of the WAL: the newest segment
    /// is incomplete, the last seal has no segment after it, or no frame was found from the
    /// corruption onward.
    pub fn finish(&mut self, first_corrupted_sequence: u64, is_newest_complete: bool) {
        if !is_newest_complete || self.ends_with_seal || self.sequence == first_corrupted_sequence {
            self.exact_votes.clear();
            self.exact_indexes.clear();
        }
    }

    /// Records that frame `sequence` exists. If the scan missed earlier frames, all groups become
    /// inexact.
    fn advance_to(&mut self, sequence: u64) {
        if sequence > self.sequence {
            self.exact_votes.clear();
            self.exact_indexes.clear();
            self.sequence = sequence;
        }
    }

    /// Scans a frame that has a valid header. Returns the number of bytes to advance by.
    fn scan_frame(&mut self, bytes: &[u8], header: &FrameHeader) -> usize {
        self.advance_to(header.sequence);
        self.ends_with_seal = header.kind == FrameKind::Seal;
        if self.ends_with_seal {
            return FRAME_OVERHEAD_BYTES;
        }
        self.sequence = self.sequence.max(header.sequence + 1);
        if let Some(range) = header.index_range {
            let salvaged = self.groups.entry(range.group).or_default();
            salvaged.last_index = salvaged.last_index.max(range.last);
        }
        if let Some(verified) = verify_frame(bytes, header) {
            self.scan_items(header, verified.items);
            if header.kind == FrameKind::Rewrite {
                return header.frame_bytes(); // a `Rewrite` frame only has copies of older records
            }
            for view in
                record::records_without_checksum_check(verified.records).map_while(Result::ok)
            {
                self.observe_record(&view.header());
                self.exact_indexes.groups.insert(view.header().group);
            }
            return header.frame_bytes();
        }
        match verified_items(bytes, header) {
            Some(item_bytes) => self.scan_items(header, item_bytes),
            None if header.items_bytes > 0 => {
                self.exact_votes.clear();
                self.exact_indexes.clear(); // the lost items may have raised a last index
            }
            None => {}
        }
        // The body has records besides its items, but the header does not name a single group, so
        // any group may have lost entries.
        if header.body_bytes > header.items_bytes
            && header.index_range.is_none()
            && header.kind != FrameKind::Rewrite
        {
            self.exact_indexes.clear();
        }
        FRAME_HEADER_BYTES // the caller searches the body for intact records
    }

    fn scan_items(&mut self, header: &FrameHeader, bytes: &[u8]) {
        let mut checkpoint = Checkpoint::default();
        for item in items(bytes).flatten() {
            match item {
                Item::HardState { group, state } => self.observe_hard_state(group, state),
                // One group's part of a checkpoint.
                Item::Group { group, item } => {
                    self.observe_hard_state(group, item.hard_state);
                    self.observe_entry(group, item.last_index, item.last_time, item.next_revision);
                    self.exact_indexes.groups.insert(group);
                    checkpoint.groups.insert(group, item);
                }
                Item::Base(Rebase { group, base, .. }) => {
                    self.observe_entry(group, base.index, base.time, base.next_revision);
                }
                Item::OldestSegment { segment } => checkpoint.oldest_segment = segment,
                Item::RemoveGroup { group } => {
                    self.groups.remove(&group);
                    self.confs.remove(&group);
                }
                Item::Conf { group, index, conf } => {
                    let confs = self.confs.entry(group).or_default();
                    confs.insert(index, conf.to_vec());
                }
            }
        }
        if header.kind == FrameKind::Checkpoint {
            self.latest_checkpoint = Some(checkpoint);
        }
    }

    fn observe_hard_state(&mut self, group: u32, state: HardState) {
        let salvaged = self.groups.entry(group).or_default();
        if (state.term, state.vote) > (salvaged.term, salvaged.vote) {
            (salvaged.term, salvaged.vote) = (state.term, state.vote);
        }
        self.exact_votes.groups.insert(group);
    }

    fn observe_entry(&mut self, group: u32, index: u64, time: u64, next_revision: u64) {
        let salvaged = self.groups.entry(group).or_default();
        salvaged.last_index = salvaged.last_index.max(index);
        salvaged.last_time = salvaged.last_time.max(time);
        salvaged.next_revision = salvaged.next_revision.max(next_revision);
    }

    fn observe_record(&mut self, header: &record::Header) {
        self.observe_entry(
            header.group,
            header.index,
            header.time,
            header.next_revision(),
        );
    }

    /// Scans a possible record in the body of a corrupted frame. Returns its length, or `None` if
    /// no record starts here.
    fn scan_record(&mut self, bytes: &[u8]) -> Option<usize> {
        // `parse_trusted` ignores the checksum, so that the whole record is skipped even if its
        // checksum is wrong. The payload is client data, which could imitate a record or a frame.
        let unverified = record::parse_trusted(bytes).ok()?;
        let Ok(view) = record::parse(bytes) else {
            return Some(unverified.bytes().len());
        };
        // A record from a corrupted frame raises the last index, but later records of that frame
        // may be lost, so the index does not become exact.
        self.observe_record(&view.header());
        Some(view.bytes().len())
    }
}

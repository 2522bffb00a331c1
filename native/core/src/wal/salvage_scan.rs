//! The salvage scan. It reads every valid frame and record of a corrupted WAL, to find the groups,
//! their configurations and the latest checkpoint. Entries after the corruption never become part
//! of the log.

use std::collections::{BTreeMap, BTreeSet};

use super::items::{CheckpointedGroup, Item, Rebase, items};
use super::layout::{
    ALIGN_BYTES, END_MAGIC, FRAME_HEADER_BYTES, FRAME_OVERHEAD_BYTES, FrameHeader, FrameKind,
    SegmentHeader, verified_items, verify_frame,
};
use crate::bytes::u32_at;
use crate::record;

/// The highest values found for one group.
#[derive(Clone, Copy, Debug, Default)]
pub struct SalvagedGroup {
    pub last_time: u64,
    /// The first key-value revision that the next entry may use.
    pub next_revision: u64,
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
        Self {
            groups: BTreeMap::new(),
            latest_checkpoint: None,
            confs: BTreeMap::new(),
            sequence,
            ends_with_seal: false,
            salts,
        }
    }

    /// Returns true if the scan found a seal, or any trace of frame `sequence` or a later frame.
    pub fn found_data_from(&self, sequence: u64) -> bool {
        self.ends_with_seal || self.sequence > sequence
    }

    /// Scans segment `number` from `offset`, skipping unreadable bytes. Segments must be scanned in
    /// ascending order.
    pub fn scan_segment(&mut self, number: u64, bytes: &[u8], offset: usize) {
        if let Ok(header) = SegmentHeader::decode(bytes)
            && header.segment == number
        {
            self.sequence = self.sequence.max(header.first_sequence);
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

    /// Scans a frame that has a valid header. Returns the number of bytes to advance by.
    fn scan_frame(&mut self, bytes: &[u8], header: &FrameHeader) -> usize {
        self.ends_with_seal = header.kind == FrameKind::Seal;
        if self.ends_with_seal {
            return FRAME_OVERHEAD_BYTES;
        }
        self.sequence = self.sequence.max(header.sequence + 1);
        if let Some(range) = header.index_range {
            self.groups.entry(range.group).or_default();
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
            }
            return header.frame_bytes();
        }
        if let Some(item_bytes) = verified_items(bytes, header) {
            self.scan_items(header, item_bytes);
        }
        FRAME_HEADER_BYTES // the caller searches the body for intact records
    }

    fn scan_items(&mut self, header: &FrameHeader, bytes: &[u8]) {
        let mut checkpoint = Checkpoint::default();
        for item in items(bytes).flatten() {
            match item {
                Item::HardState { group, .. } => _ = self.groups.entry(group).or_default(),
                // One group's part of a checkpoint.
                Item::Group { group, item } => {
                    self.observe_entry(group, item.last_time, item.next_revision);
                    checkpoint.groups.insert(group, item);
                }
                Item::Base(Rebase { group, base, .. }) => {
                    self.observe_entry(group, base.time, base.next_revision);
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

    fn observe_entry(&mut self, group: u32, time: u64, next_revision: u64) {
        let salvaged = self.groups.entry(group).or_default();
        salvaged.last_time = salvaged.last_time.max(time);
        salvaged.next_revision = salvaged.next_revision.max(next_revision);
    }

    fn observe_record(&mut self, header: &record::Header) {
        self.observe_entry(header.group, header.time, header.next_revision());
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
        self.observe_record(&view.header());
        Some(view.bytes().len())
    }
}

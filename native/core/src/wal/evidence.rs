//! The salvage scan. It reads the bytes after a corruption to find the highest index, term and vote
//! that each group once stored. Salvaged entries never become part of the log.
//!
//! SAFETY: `Damage::is_exact` is set only if the result covers every vote and entry that the group
//! has acknowledged.
//! Claim:   if `is_exact` is set, the term and vote are those of the last durable hard state, and
//!          `highest_index` is at least the last durable index.
//! Why:     every frame has a sequence number. A gap in these numbers, or a frame with unreadable
//!          hard states, makes all groups inexact. A hard state in a later intact frame makes that
//!          group's vote exact again, because terms never decrease. A later record does the same
//!          for the group's last index. If only a record's payload is corrupted, the frame's items
//!          can still be verified, because the commit checksum covers the records' checksums and
//!          not their bytes.
//! Assumes: a frame after the last intact one was either never acknowledged, or is detected as
//!          missing by the sequence number of a later frame or of the next segment's header.
//! Tested:  tests/wal/repair.rs flips every bit of a small log.

use std::collections::{BTreeMap, BTreeSet};

use super::items::{GroupItem, Item, items};
use super::layout::{
    END_MAGIC, FRAME_HEADER_BYTES, FRAME_TRAILER_BYTES, FrameHeader, FrameKind, SegmentHeader,
    commit_checksum, get_u32, verify_frame,
};
use super::types::HardState;
use crate::record;

/// The highest values found for one group.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    pub term: u64,
    pub vote: u64,
    pub last_index: u64,
    pub last_time: u64,
    pub next_revision: u64,
}

/// A set of groups that can also represent "all groups".
#[derive(Default)]
struct Certain {
    all: bool,
    groups: BTreeSet<u32>,
}

impl Certain {
    fn lose(&mut self) {
        self.all = false;
        self.groups.clear();
    }

    fn has(&self, group: u32) -> bool {
        self.all || self.groups.contains(&group)
    }
}

/// The contents of a checkpoint frame.
#[derive(Default)]
pub struct Latest {
    pub oldest: u64,
    pub groups: BTreeMap<u32, GroupItem>,
}

pub struct Evidence {
    pub groups: BTreeMap<u32, Seen>,
    pub latest: Option<Latest>,
    /// Configurations by group and index.
    pub confs: BTreeMap<u32, BTreeMap<u64, Vec<u8>>>,
    votes: Certain,
    indexes: Certain,
    /// Sequence number of the next expected frame.
    sequence: u64,
    /// True if the last frame found was a seal, which means that another segment must follow.
    sealed: bool,
    salts: BTreeSet<u64>,
}

impl Evidence {
    /// Starts a scan at frame `sequence`. All earlier frames are assumed to be intact.
    pub fn new(sequence: u64, salts: BTreeSet<u64>) -> Self {
        let all = || Certain {
            all: true,
            ..Certain::default()
        };
        Self {
            groups: BTreeMap::new(),
            latest: None,
            confs: BTreeMap::new(),
            votes: all(),
            indexes: all(),
            sequence,
            sealed: false,
            salts,
        }
    }

    /// Returns true if the scan found a seal, or any trace of frame `sequence` or a later frame.
    pub fn is_behind(&self, sequence: u64) -> bool {
        self.sealed || self.sequence > sequence
    }

    pub fn is_known(&self, group: u32) -> bool {
        self.votes.has(group) && self.indexes.has(group)
    }

    /// Scans segment `number` from `offset`, skipping unreadable bytes. Segments must be scanned in
    /// ascending order.
    pub fn look(&mut self, number: u64, bytes: &[u8], offset: usize) {
        if let Ok(header) = SegmentHeader::decode(bytes)
            && header.segment == number
        {
            self.expect(header.first_sequence);
        }
        self.sealed = false;
        // True while the position may be in the body of a corrupted frame. Records elsewhere may be
        // left over from before the file was recycled, and are ignored.
        let mut inside = true;
        let mut place = offset;
        while place + 8 <= bytes.len() {
            let rest = &bytes[place..];
            place += match FrameHeader::decode(rest) {
                Some(header) if header.segment == number && self.salts.contains(&header.salt) => {
                    inside = true;
                    self.frame(rest, &header)
                }
                Some(_) => {
                    inside = false;
                    8
                }
                None if get_u32(rest, 4) == END_MAGIC => {
                    inside = false;
                    8
                }
                None if inside => self.record(rest).unwrap_or(8),
                None => 8,
            };
        }
    }

    /// Ends the scan. `is_tail_complete` is true if the newest segment has a valid header and its
    /// full length. If frames may be missing at the end of the WAL, all groups become inexact.
    pub fn close(&mut self, cut: u64, whole: bool) {
        if !whole || self.sealed || self.sequence == cut {
            self.votes.lose();
            self.indexes.lose();
        }
    }

    /// Records that frame `sequence` exists. If the scan missed earlier frames, all groups become
    /// inexact.
    fn expect(&mut self, sequence: u64) {
        if sequence > self.sequence {
            self.votes.lose();
            self.indexes.lose();
            self.sequence = sequence;
        }
    }

    /// Scans a frame that has a valid header. Returns the number of bytes to advance by.
    fn frame(&mut self, bytes: &[u8], header: &FrameHeader) -> usize {
        if header.kind == FrameKind::Seal {
            self.expect(header.sequence);
            self.sealed = true;
            return FRAME_HEADER_BYTES + FRAME_TRAILER_BYTES;
        }
        self.expect(header.sequence);
        self.sealed = false;
        self.sequence = self.sequence.max(header.sequence + 1);
        if header.first_index > 0 {
            let seen = self.groups.entry(header.group).or_default();
            seen.last_index = seen.last_index.max(header.last_index);
        }
        if let Some(found) = verify_frame(bytes, header) {
            self.items(header, found.items);
            if header.kind == FrameKind::Moved {
                return header.frame_bytes(); // copies of records contain no new information
            }
            for view in record::records_trusted(found.records).map_while(Result::ok) {
                self.note_record(&view.header());
            }
            return header.frame_bytes();
        }
        match proven_items(bytes, header) {
            Some(items) => self.items(header, items),
            None if header.items > 0 => {
                self.votes.lose();
                self.indexes.lose(); // the items may include a base or a checkpoint
            }
            None => {}
        }
        if header.length > header.items
            && header.first_index == 0
            && header.kind != FrameKind::Moved
        {
            self.indexes.lose();
        }
        FRAME_HEADER_BYTES // the caller searches the body for intact records
    }

    fn items(&mut self, header: &FrameHeader, bytes: &[u8]) {
        let mut latest = Latest::default();
        for item in items(bytes).flatten() {
            match item {
                Item::HardState { group, state } => self.note_votes(group, state),
                Item::Group { group, item } => {
                    self.note_votes(group, item.hard_state);
                    let seen = self.groups.entry(group).or_default();
                    seen.last_index = seen.last_index.max(item.last_index);
                    seen.last_time = seen.last_time.max(item.last_time);
                    seen.next_revision = seen.next_revision.max(item.next_revision);
                    self.indexes.groups.insert(group);
                    latest.groups.insert(group, item);
                }
                Item::Base { group, base, .. } => {
                    let seen = self.groups.entry(group).or_default();
                    seen.last_index = seen.last_index.max(base.index);
                    seen.last_time = seen.last_time.max(base.time);
                    seen.next_revision = seen.next_revision.max(base.next_revision);
                }
                Item::Oldest { segment } => latest.oldest = segment,
                Item::Gone { group } => {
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
            self.latest = Some(latest);
        }
    }

    fn note_votes(&mut self, group: u32, state: HardState) {
        let seen = self.groups.entry(group).or_default();
        if (state.term, state.vote) > (seen.term, seen.vote) {
            (seen.term, seen.vote) = (state.term, state.vote);
        }
        self.votes.groups.insert(group);
    }

    fn note_record(&mut self, header: &record::Header) {
        let seen = self.groups.entry(header.group).or_default();
        seen.last_index = seen.last_index.max(header.index);
        seen.last_time = seen.last_time.max(header.time);
        seen.next_revision = seen.next_revision.max(header.next_revision());
        self.indexes.groups.insert(header.group);
    }

    /// Scans a possible record in the body of a corrupted frame. Returns its length, or `None` if
    /// no record starts here.
    fn record(&mut self, bytes: &[u8]) -> Option<usize> {
        // Skip the whole record even if its checksum is wrong. The payload is client data, which
        // could imitate a record or a frame.
        let form = record::parse_trusted(bytes).ok()?;
        let Ok(view) = record::parse(bytes) else {
            return Some(form.bytes().len());
        };
        let certain = self.indexes.has(view.header().group);
        self.note_record(&view.header());
        if !certain {
            self.indexes.groups.remove(&view.header().group);
        }
        Some(view.bytes().len())
    }
}

/// Returns the items of a corrupted frame if the commit checksum proves that they are intact.
fn proven_items<'a>(bytes: &'a [u8], header: &FrameHeader) -> Option<&'a [u8]> {
    let bytes = bytes.get(..header.frame_bytes())?;
    let (covered, trailer) = bytes.split_at(bytes.len() - FRAME_TRAILER_BYTES);
    let (head, body) = covered.split_at(FRAME_HEADER_BYTES);
    let (items, records) = body.split_at(header.items as usize);
    let mut sound = true;
    let checksums = record::records_trusted(records).map_while(|record| {
        sound = record.is_ok();
        Some(record.ok()?.checksum())
    });
    let commit = commit_checksum(head, items, checksums);
    (sound && get_u32(trailer, 0) == commit).then_some(items)
}

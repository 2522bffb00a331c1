//! Replays the frames of a WAL, in order, to rebuild the state of its groups.

use std::collections::BTreeMap;
use std::path::Path;

use super::WalError;
use super::damage::{GroupNote, Note};
use super::group::{Group, Location, Moved};
use super::items::{self, GroupItem, Item, items};
use super::layout::{FrameHeader, FrameKind, SegmentHeader};
use super::scan::{Found, Scan};
use super::state::Contents;
use super::types::Base;
use crate::record;

#[derive(Default)]
pub struct Rebuild {
    groups: BTreeMap<u32, Group>,
    /// (index, term) of each group's last compacted entry, from the latest checkpoint or base.
    compacted: BTreeMap<u32, (u64, u64)>,
    /// Each group's rewritten entries that precede the start of its replayed log. `finish` prepends
    /// them.
    moved: BTreeMap<u32, Moved>,
    segment: u64,
    /// Keyed by segment number.
    contents: BTreeMap<u64, Contents>,
    /// The sequence number and previous checksum that the next segment's header must have. `None`
    /// before the first segment.
    end: Option<(u64, u32)>,
    /// False until the first checkpoint is applied. That checkpoint initializes the groups.
    begun: bool,
    path: std::path::PathBuf,
}

/// Returns the number of the oldest needed segment from the items of a checkpoint.
pub fn oldest_in(checkpoint: &[u8]) -> Option<u64> {
    items(checkpoint).find_map(|item| match item {
        Some(Item::Oldest { segment }) => Some(segment),
        _ => None,
    })
}

impl Rebuild {
    pub fn enter(&mut self, segment: u64, path: &Path) {
        self.segment = segment;
        self.path = path.to_path_buf();
    }

    /// Checks that a segment starts where the previous one ended.
    pub fn check_start(&self, path: &Path, header: &SegmentHeader) -> Result<(), WalError> {
        match self.end {
            Some(end) if end != (header.first_sequence, header.previous) => {
                Err(self.damaged(path, 0, "the segment does not continue the previous segment"))
            }
            _ => Ok(()),
        }
    }

    pub fn leave(&mut self, scan: &Scan<'_>) {
        self.end = Some((scan.sequence, scan.previous));
    }

    pub fn take_contents(&mut self, segment: u64) -> Contents {
        self.contents.remove(&segment).unwrap_or_default()
    }

    pub fn apply(&mut self, path: &Path, offset: u64, found: &Found<'_>) -> Result<(), WalError> {
        let malformed = |this: &Self| this.damaged(path, offset, "a frame's body is malformed");
        let checkpoint = found.header.kind == FrameKind::Checkpoint;
        if !checkpoint && !self.begun {
            return Err(self.damaged(path, offset, "the segment's first checkpoint is invalid"));
        }
        for item in items(found.items) {
            match item.ok_or_else(|| malformed(self))? {
                Item::HardState { group, state } => {
                    self.groups.entry(group).or_default().written.hard_state = state;
                }
                Item::Conf { group, index, conf } => {
                    let group = self.groups.entry(group).or_default();
                    group.conf_item_bytes =
                        group.conf_item_bytes.max(items::conf_bytes(conf.len()));
                    group.written.conf = Some((index, conf.into()));
                    group.conf_records.retain(|(record, _)| *record > index);
                }
                Item::Group { group, item } => {
                    if !self.apply_group(group, &item) {
                        return Err(self.damaged(path, offset, "a checkpoint contradicts the preceding frames"));
                    }
                }
                Item::Base { group, base, keeps } => self.apply_base(group, &base, keeps),
                Item::Gone { group } => self.forget(group),
                Item::Oldest { .. } => {}
            }
        }
        self.begun = true;
        let mut place = found.records_offset as u32;
        for view in record::records_trusted(found.records) {
            let view = view.map_err(|_| malformed(self))?;
            let header = view.header();
            let location = Location {
                segment: self.segment as u32,
                offset: place,
                length: view.bytes().len() as u32,
            };
            if found.header.kind == FrameKind::Moved {
                if !self.apply_moved(&header, location, view.payload()) {
                    return Err(malformed(self));
                }
            } else if self.apply_record(&header, location) {
                self.note_conf(&header, view.payload());
            } else {
                return Err(self.damaged(path, offset, "entries are missing before this frame"));
            }
            let contents = self.contents.entry(self.segment).or_default();
            contents.add(header.group, header.index, location.length);
            place += location.length;
        }
        Ok(())
    }

    /// Applies a `RemoveGroup` item.
    fn forget(&mut self, group: u32) {
        self.groups.remove(&group);
        self.compacted.remove(&group);
        self.moved.remove(&group);
        for contents in self.contents.values_mut() {
            contents.last.remove(&group);
        }
    }

    /// Applies a group's checkpoint item. The first checkpoint initializes the group. A later one
    /// must match the replayed state; returns false if it does not.
    fn apply_group(&mut self, number: u32, item: &GroupItem) -> bool {
        self.compacted
            .insert(number, (item.compacted_index, item.compacted_term));
        let group = self.groups.entry(number).or_default();
        let written = &mut group.written;
        if self.begun {
            return written.hard_state == item.hard_state
                && (written.last_index, written.last_term) == (item.last_index, item.last_term)
                && (written.last_time, written.next_revision)
                    == (item.last_time, item.next_revision);
        }
        written.hard_state = item.hard_state;
        (written.last_index, written.last_term) = (item.last_index, item.last_term);
        (written.last_time, written.next_revision) = (item.last_time, item.next_revision);
        group.rebase(item.last_index, item.last_term);
        true
    }

    /// Applies a `Base` item. See `rebase.rs`.
    fn apply_base(&mut self, number: u32, base: &Base, keeps: bool) {
        let group = self.groups.entry(number).or_default();
        group.written.begin_behind(base, keeps);
        let commit = &mut group.written.hard_state.commit;
        *commit = base.index.max(*commit);
        self.compacted.insert(number, (base.index, base.term));
        if !keeps {
            self.moved.remove(&number);
            group.conf_records.clear();
            group.rebase(base.index, base.term);
            for contents in self.contents.values_mut() {
                contents.last.remove(&number);
            }
        }
    }

    /// Appends a record to its group. Returns false if that would leave a gap.
    fn apply_record(&mut self, header: &record::Header, location: Location) -> bool {
        let group = self.groups.entry(header.group).or_default();
        if header.index == 0 || header.index > group.last_index() + 1 {
            return false;
        }
        if header.index <= group.compacted_index {
            // The record overwrites entries from deleted segments. The preceding term is unknown
            // here; `finish` takes it from the last checkpoint.
            group.rebase(header.index - 1, 0);
            if let Some(moved) = self.moved.get_mut(&header.group) {
                moved.split_off(&header.index);
            }
        }
        group.push(header.index, header.term, location);
        let written = &mut group.written;
        (written.last_index, written.last_term) = (header.index, header.term);
        (written.last_time, written.next_revision) = (header.time, header.next_revision());
        true
    }

    /// Records the new location of a rewritten entry, without overwriting later entries. Returns
    /// false if the entry does not match the group's log.
    fn apply_moved(&mut self, header: &record::Header, location: Location, payload: &[u8]) -> bool {
        let group = self.groups.entry(header.group).or_default();
        if header.index > group.compacted_index {
            let known = group.location(header.index);
            let Some(known) = known.filter(|_| group.term_at(header.index) == Some(header.term))
            else {
                return false;
            };
            group.relocate(header.index, known, location);
            return true;
        }
        let moved = self.moved.entry(header.group).or_default();
        moved.insert(header.index, (header.term, location));
        let confs = &mut group.conf_records;
        let place = confs.partition_point(|(index, _)| *index < header.index);
        let noted = group
            .written
            .conf
            .as_ref()
            .is_some_and(|(index, _)| *index >= header.index);
        let known = confs
            .get(place)
            .is_some_and(|(index, _)| *index == header.index);
        if header.kind == record::KIND_CONF && !noted && !known {
            confs.insert(place, (header.index, payload.to_vec()));
        }
        true
    }

    /// Returns true if no entry is missing between `index` and the start of the group's replayed
    /// log.
    fn reaches(&self, number: u32, index: u64) -> bool {
        let group = self.groups.get(&number);
        let begins = group.map_or(0, |group| group.compacted_index);
        let whole =
            |moved: &Moved| moved.range(index + 1..=begins).count() as u64 == begins - index;
        begins <= index || self.moved.get(&number).is_some_and(whole)
    }

    /// Returns true if the log contained the base entry, so that its later entries validly follow
    /// the base.
    ///
    /// The entry itself may no longer be on disk, because released entries are not rewritten. It
    /// still must have matched the base if it was committed. The same holds if the next entry has
    /// the base's term, because then one leader created both in sequence.
    fn has_held(&self, number: u32, base: &Base) -> bool {
        let Some(group) = self.groups.get(&number) else {
            return false;
        };
        let moved = self.moved.get(&number);
        let term_at = |index: u64| {
            let term = moved.and_then(|moved| moved.get(&index));
            let known = || group.term_at(index).filter(|term| *term > 0);
            term.map(|(term, _)| *term).or_else(known)
        };
        match term_at(base.index) {
            Some(term) => term == base.term,
            None => {
                base.index < group.last_index()
                    && (group.written.hard_state.commit >= base.index
                        || term_at(base.index + 1) == Some(base.term))
            }
        }
    }

    /// Tracks configuration entries: drops those that this record overwrites, and adds the record
    /// if it is one.
    fn note_conf(&mut self, header: &record::Header, payload: &[u8]) {
        let group = self.groups.entry(header.group).or_default();
        group
            .conf_records
            .retain(|(index, _)| *index < header.index);
        if header.kind == record::KIND_CONF {
            group.conf_records.push((header.index, payload.to_vec()));
        }
    }

    /// Applies the compaction points that the salvage scan found in checkpoints after the intact
    /// range. Returns the encoded `Base` items that the next checkpoint must include.
    pub fn begin_behind(&mut self, note: &Note) -> Vec<u8> {
        let mut items = Vec::new();
        for GroupNote { group, base, .. } in &note.groups {
            let (index, term) = self.compacted.get(group).copied().unwrap_or_default();
            let is_news = base.index > index;
            let base = match is_news {
                true => *base,
                false => Base {
                    index,
                    term,
                    ..*base
                },
            };
            // Entries that were rewritten to a place after the corruption are lost. If that leaves
            // a gap, the remaining entries must be dropped too.
            let reaches = self.reaches(*group, base.index);
            if is_news || !reaches {
                let keeps = reaches && self.has_held(*group, &base);
                self.apply_base(*group, &base, keeps);
                let group = *group;
                Item::Base { group, base, keeps }.encode(&mut items);
            }
        }
        items
    }

    /// Applies the last checkpoint's compaction points and returns the groups. Fails if an entry
    /// after a compaction point is missing.
    pub fn finish(mut self) -> Result<BTreeMap<u32, Group>, WalError> {
        let mut groups = std::mem::take(&mut self.groups);
        for (number, group) in &mut groups {
            let (index, term) = self.compacted.get(number).copied().unwrap_or_default();
            let moved = self.moved.remove(number).unwrap_or_default();
            let whole = group.compacted_index <= index || group.prepend(index, term, &moved);
            if !whole || group.last_index() < index {
                return Err(WalError::Damaged {
                    file: self.path.clone(),
                    offset: 0,
                    group: Some(*number),
                    first_index: group.last_index().min(index) + 1,
                    last_index: Some(group.compacted_index.max(index)),
                    reason: "entries after the compacted index are missing",
                });
            }
            group.compact(index);
            group.compacted_term = term;
            group.written.compacted = (index, term);
            let last = group.last_index();
            let hard_state = &mut group.written.hard_state;
            hard_state.commit = hard_state.commit.min(last);
            group.submitted = *hard_state;
            group.wanted = index;
        }
        Ok(groups)
    }

    /// Returns the error for a corruption of unknown extent.
    pub fn damaged(&self, file: &Path, offset: u64, reason: &'static str) -> WalError {
        let only = (self.groups.len() == 1)
            .then(|| self.groups.iter().next())
            .flatten();
        WalError::Damaged {
            file: file.to_path_buf(),
            offset,
            group: only.map(|(group, _)| *group),
            first_index: only.map_or(1, |(_, group)| group.last_index() + 1),
            last_index: None,
            reason,
        }
    }

    /// Returns the error for a frame that was durable but is now invalid. `header` is the frame's
    /// own header, if valid, and `later_header` is a valid header found after it. Both help to
    /// narrow the range of lost entries.
    pub fn lost(
        &self,
        file: &Path,
        offset: u64,
        header: Option<FrameHeader>,
        later: Option<FrameHeader>,
    ) -> WalError {
        let reason = "a previously durable frame failed verification";
        let mut error = self.damaged(file, offset, reason);
        let WalError::Damaged {
            group,
            first_index,
            last_index,
            ..
        } = &mut error
        else {
            return error;
        };
        if let Some(header) = header.filter(|header| header.first_index > 0) {
            *group = Some(header.group);
            *first_index = header.first_index;
            *last_index = Some(header.last_index);
        } else if let Some(later) = later.filter(|later| later.first_index > *first_index)
            && *group == Some(later.group)
        {
            *last_index = Some(later.first_index - 1);
        }
        error
    }
}

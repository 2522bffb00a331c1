//! Replays the frames of a WAL, in order, to rebuild the state of its Raft groups. `recovery.rs`
//! supplies the frames.
//!
//! Rewritten entries can appear after entries with higher indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::WalError;
use super::group::{GroupLog, Location, RewrittenEntries, Slot};
use super::items::{self, CheckpointedGroup, Item, Rebase, items};
use super::layout::{FrameHeader, FrameKind, SegmentHeader};
use super::salvage_state::{SalvageState, SalvagedLog};
use super::scan::{FrameScanner, ScannedFrame};
use super::state::SegmentContents;
use super::types::Base;
use crate::record;

/// The state of a replay in progress.
#[derive(Default)]
pub struct Replayer {
    /// Each group's log.
    groups: BTreeMap<u32, GroupLog>,
    /// Each group's *compaction point*: the (index, term) of its last compacted entry, from the
    /// latest checkpoint or base. Only `finish` applies it to the group. Until then,
    /// `GroupLog::compacted_index` just marks where the replayed entries start.
    compacted: BTreeMap<u32, (u64, u64)>,
    /// Each group's rewritten entries that precede the start of its replayed log. `finish` prepends
    /// them.
    rewritten: BTreeMap<u32, RewrittenEntries>,
    segment_number: u64,
    /// For each segment, by number: the total size of its records, and each group's highest index
    /// in it.
    contents: BTreeMap<u64, SegmentContents>,
    /// The values that the next segment's header must have: the sequence number of its first frame,
    /// and the checksum of the frame before it. `None` before the first segment.
    expected_start: Option<(u64, u32)>,
    /// False until the first checkpoint is applied. That checkpoint initializes the groups.
    has_checkpoint: bool,
    /// Path of the segment that is being replayed, for error messages.
    path: std::path::PathBuf,
}

/// Returns the number of the oldest needed segment from the items of a checkpoint.
pub fn oldest_segment_in(checkpoint: &[u8]) -> Option<u64> {
    items(checkpoint).find_map(|item| match item {
        Some(Item::OldestSegment { segment }) => Some(segment),
        _ => None,
    })
}

impl Replayer {
    /// Continues with the next segment, which must start where the previous one ended.
    pub fn begin_segment(&mut self, path: &Path, header: &SegmentHeader) -> Result<(), WalError> {
        self.segment_number = header.segment;
        self.path = path.to_path_buf();
        let start = (header.first_sequence, header.previous_checksum);
        if self
            .expected_start
            .is_some_and(|expected| expected != start)
        {
            let reason = "the segment does not continue the previous segment";
            return Err(self.corruption_error(path, 0, reason));
        }
        Ok(())
    }

    pub fn end_segment(&mut self, scanner: &FrameScanner<'_>) {
        self.expected_start = Some((scanner.sequence, scanner.previous_checksum));
    }

    pub fn take_contents(&mut self, segment: u64) -> SegmentContents {
        self.contents.remove(&segment).unwrap_or_default()
    }

    /// Applies a frame's items and then its records. An error describes the corruption.
    pub fn apply_frame(&mut self, frame: &ScannedFrame<'_>) -> Result<(), &'static str> {
        const MALFORMED: &str = "a frame's body is malformed";
        if frame.header.kind != FrameKind::Checkpoint && !self.has_checkpoint {
            return Err("the segment's first checkpoint is invalid");
        }
        for item in items(frame.items) {
            match item.ok_or(MALFORMED)? {
                Item::HardState { group, state } => {
                    self.groups.entry(group).or_default().persisted.hard_state = state;
                }
                // A saved configuration. It supersedes the configuration entries up to `index`.
                Item::Conf { group, index, conf } => {
                    let group = self.groups.entry(group).or_default();
                    // The largest size so far is used to bound the size of the next checkpoint.
                    group.conf_item_bytes =
                        group.conf_item_bytes.max(items::conf_bytes(conf.len()));
                    group.persisted.conf = Some((index, conf.into()));
                    group
                        .conf_records
                        .retain(|(record_index, _)| *record_index > index);
                }
                Item::Group { group, item } => {
                    if !self.apply_checkpointed_group(group, &item) {
                        return Err("a checkpoint contradicts the preceding frames");
                    }
                }
                Item::Base(rebase) => self.apply_base(&rebase),
                Item::RemoveGroup { group } => self.remove_group(group),
                Item::OldestSegment { .. } => {}
            }
        }
        self.has_checkpoint = true;
        let mut record_offset = frame.records_offset as u32;
        // The frame was already verified, including the checksums of its records.
        for view in record::records_without_checksum_check(frame.records) {
            let view = view.map_err(|_| MALFORMED)?;
            let header = view.header();
            let length = view.bytes().len() as u32;
            let location = Location::new(self.segment_number, record_offset, length);
            if frame.header.kind == FrameKind::Rewrite {
                if !self.apply_rewritten(&header, location, view.payload()) {
                    return Err(MALFORMED);
                }
            } else if self.apply_record(&header, location) {
                self.track_conf_record(&header, view.payload());
            } else {
                return Err("entries are missing before this frame");
            }
            let contents = self.contents.entry(self.segment_number).or_default();
            contents.add(header.group, header.index, location.length);
            record_offset += location.length;
        }
        Ok(())
    }

    /// Applies a `RemoveGroup` item.
    fn remove_group(&mut self, group: u32) {
        self.groups.remove(&group);
        self.compacted.remove(&group);
        self.rewritten.remove(&group);
        for contents in self.contents.values_mut() {
            contents.last_indexes.remove(&group);
        }
    }

    /// Applies one group's part of a checkpoint. The first checkpoint initializes the group. A
    /// later one must match the replayed state; returns false if it does not.
    fn apply_checkpointed_group(&mut self, group_id: u32, item: &CheckpointedGroup) -> bool {
        self.compacted
            .insert(group_id, (item.compacted_index, item.compacted_term));
        let group = self.groups.entry(group_id).or_default();
        let persisted = &mut group.persisted;
        if self.has_checkpoint {
            return persisted.hard_state == item.hard_state
                && (persisted.last_index, persisted.last_term)
                    == (item.last_index, item.last_term)
                && (persisted.last_time, persisted.next_revision)
                    == (item.last_time, item.next_revision);
        }
        persisted.hard_state = item.hard_state;
        (persisted.last_index, persisted.last_term) = (item.last_index, item.last_term);
        (persisted.last_time, persisted.next_revision) = (item.last_time, item.next_revision);
        // The entries before the first checkpoint are in deleted segments, so the log starts empty.
        group.reset_to(item.last_index, item.last_term);
        true
    }

    /// Applies a `Base` item (see `rebase.rs`).
    fn apply_base(&mut self, rebase: &Rebase) {
        let (group_id, base) = (rebase.group, &rebase.base);
        let group = self.groups.entry(group_id).or_default();
        group.persisted.apply_base(base, rebase.keeps_entries);
        let commit = &mut group.persisted.hard_state.commit;
        *commit = base.index.max(*commit);
        self.compacted.insert(group_id, (base.index, base.term));
        if !rebase.keeps_entries {
            self.rewritten.remove(&group_id);
            group.conf_records.clear();
            group.reset_to(base.index, base.term);
            for contents in self.contents.values_mut() {
                contents.last_indexes.remove(&group_id);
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
            // The record overwrites entries from deleted segments. Zero stands for the unknown term
            // of the preceding entry; `finish` takes that term from the last checkpoint.
            group.reset_to(header.index - 1, 0);
            if let Some(rewritten) = self.rewritten.get_mut(&header.group) {
                // Drop the copies of the overwritten entries.
                rewritten.split_off(&header.index);
            }
        }
        group.push(header.index, header.term, Slot::Durable(location));
        group.persisted.set_last_entry(header);
        true
    }

    /// Records the new location of a rewritten entry, without overwriting later entries. Returns
    /// false if the entry does not match the group's log.
    fn apply_rewritten(
        &mut self,
        header: &record::Header,
        location: Location,
        payload: &[u8],
    ) -> bool {
        let group = self.groups.entry(header.group).or_default();
        if header.index > group.compacted_index {
            let existing = group.slot(header.index);
            let Some(existing) =
                existing.filter(|_| group.term_at(header.index) == Some(header.term))
            else {
                return false;
            };
            group.relocate(header.index, existing, location);
            return true;
        }
        // The entry precedes the replayed log. Keep it for `finish`, and track it if it is a
        // configuration that is still needed.
        let rewritten = self.rewritten.entry(header.group).or_default();
        rewritten.insert(header.index, (header.term, location));
        let conf_records = &mut group.conf_records;
        let position = conf_records.partition_point(|(index, _)| *index < header.index);
        let saved_conf = group.persisted.conf.as_ref();
        let is_conf_superseded = saved_conf.is_some_and(|(index, _)| *index >= header.index);
        let is_tracked = conf_records
            .get(position)
            .is_some_and(|(index, _)| *index == header.index);
        if header.kind == record::KIND_CONF && !is_conf_superseded && !is_tracked {
            conf_records.insert(position, (header.index, payload.to_vec()));
        }
        true
    }

    /// Returns true if no entry is missing between `index` and the start of the group's replayed
    /// log: either there is no gap, or rewritten entries fill it.
    fn has_entries_after(&self, group_id: u32, index: u64) -> bool {
        let group = self.groups.get(&group_id);
        let compacted_index = group.map_or(0, |group| group.compacted_index);
        let is_complete = |rewritten: &RewrittenEntries| {
            rewritten.range(index + 1..=compacted_index).count() as u64 == compacted_index - index
        };
        compacted_index <= index || self.rewritten.get(&group_id).is_some_and(is_complete)
    }

    /// Returns true if the log contained the base entry, so that its later entries validly follow
    /// the base.
    ///
    /// The entry at the base's index may no longer be on disk, because entries that Raft no longer
    /// needs are not rewritten. That entry is known to have matched the base in two cases: it was
    /// committed, or the next entry has the base's term, so that one leader created both.
    fn contains_base(&self, group_id: u32, base: &Base) -> bool {
        let Some(group) = self.groups.get(&group_id) else {
            return false;
        };
        let rewritten = self.rewritten.get(&group_id);
        let term_at = |index: u64| {
            let term = rewritten.and_then(|rewritten| rewritten.get(&index));
            let replayed_term = || group.term_at(index).filter(|term| *term > 0);
            term.map(|(term, _)| *term).or_else(replayed_term)
        };
        match term_at(base.index) {
            Some(term) => term == base.term,
            None => {
                base.index < group.last_index()
                    && (group.persisted.hard_state.commit >= base.index
                        || term_at(base.index + 1) == Some(base.term))
            }
        }
    }

    /// Updates `conf_records`: drops the configuration entries that this record overwrites, and
    /// adds the record if it is a configuration.
    fn track_conf_record(&mut self, header: &record::Header, payload: &[u8]) {
        let group = self.groups.entry(header.group).or_default();
        group
            .conf_records
            .retain(|(index, _)| *index < header.index);
        if header.kind == record::KIND_CONF {
            group.conf_records.push((header.index, payload.to_vec()));
        }
    }

    /// Called after a corruption. Repeats the removals that lie beyond it, and returns their
    /// encoded items, to be written with the next checkpoint. The segments with the earlier entries
    /// of such a group may already be deleted.
    ///
    /// `salvage_state` lists every group that appears in a readable frame, unless its last
    /// appearance is a `RemoveGroup` item. So a replayed group that is not listed was removed. One
    /// that was created again is listed, and keeps its earlier log, marked as damaged.
    pub fn apply_salvaged_removals(&mut self, salvage_state: &SalvageState) -> Vec<u8> {
        let mut removed: BTreeSet<u32> = self.groups.keys().copied().collect();
        for listed in &salvage_state.groups {
            removed.remove(&listed.group);
        }
        let mut items = Vec::new();
        for group in removed {
            self.remove_group(group);
            Item::RemoveGroup { group }.encode(&mut items);
        }
        items
    }

    /// Called after a corruption. `salvage_state` has a compaction point for each group, possibly
    /// salvaged from a checkpoint beyond the corruption. Makes each log start no earlier than that
    /// point. Returns the encoded `Base` items that describe these changes, to be written with the
    /// next checkpoint.
    pub fn apply_salvaged_bases(&mut self, salvage_state: &SalvageState) -> Vec<u8> {
        let mut items = Vec::new();
        for SalvagedLog { group, base, .. } in &salvage_state.groups {
            let (index, term) = self.compacted.get(group).copied().unwrap_or_default();
            let is_newer = base.index > index;
            let base = match is_newer {
                true => *base,
                false => Base {
                    index,
                    term,
                    ..*base
                },
            };
            // A rewritten entry is lost if its copy lies after the corruption. If that leaves a gap
            // in the log, the entries after the gap must be dropped too.
            let is_contiguous = self.has_entries_after(*group, base.index);
            if is_newer || !is_contiguous {
                let rebase = Rebase {
                    group: *group,
                    base,
                    keeps_entries: is_contiguous && self.contains_base(*group, &base),
                };
                self.apply_base(&rebase);
                Item::Base(rebase).encode(&mut items);
            }
        }
        items
    }

    /// Applies the last checkpoint's compaction points and returns the groups. Fails if an entry
    /// after a compaction point is missing.
    pub fn finish(mut self) -> Result<BTreeMap<u32, GroupLog>, WalError> {
        let mut groups = std::mem::take(&mut self.groups);
        for (group_id, group) in &mut groups {
            let (index, term) = self.compacted.get(group_id).copied().unwrap_or_default();
            let rewritten = self.rewritten.remove(group_id).unwrap_or_default();
            let is_complete =
                group.compacted_index <= index || group.prepend(index, term, &rewritten);
            if !is_complete || group.last_index() < index {
                return Err(WalError::Corrupted {
                    file: self.path.clone(),
                    offset: 0,
                    group: Some(*group_id),
                    first_index: group.last_index().min(index) + 1,
                    last_index: Some(group.compacted_index.max(index)),
                    reason: "entries after the compacted index are missing",
                });
            }
            group.compact(index);
            group.compacted_term = term;
            group.persisted.compacted = (index, term);
            let last_index = group.last_index();
            let hard_state = &mut group.persisted.hard_state;
            hard_state.commit = hard_state.commit.min(last_index);
            group.submitted_hard_state = *hard_state;
            group.released_index = index;
        }
        Ok(groups)
    }

    /// Returns the error for a corruption of unknown extent. The error names a group only if the
    /// WAL has no other group.
    pub fn corruption_error(&self, file: &Path, offset: u64, reason: &'static str) -> WalError {
        let single_group = (self.groups.len() == 1)
            .then(|| self.groups.iter().next())
            .flatten();
        WalError::Corrupted {
            file: file.to_path_buf(),
            offset,
            group: single_group.map(|(group, _)| *group),
            first_index: single_group.map_or(1, |(_, group)| group.last_index() + 1),
            last_index: None,
            reason,
        }
    }

    /// Returns the error for a frame that was durable but is now invalid. `header` is the frame's
    /// own header, if valid, and `later_header` is a valid header found after it. Both help to
    /// narrow the range of lost entries.
    pub fn lost_frame_error(
        &self,
        file: &Path,
        offset: u64,
        header: Option<FrameHeader>,
        later_header: Option<FrameHeader>,
    ) -> WalError {
        let reason = "a previously durable frame failed verification";
        let mut error = self.corruption_error(file, offset, reason);
        let WalError::Corrupted {
            group,
            first_index,
            last_index,
            ..
        } = &mut error
        else {
            return error;
        };
        if let Some(lost) = header.and_then(|header| header.index_range) {
            (*group, *first_index, *last_index) = (Some(lost.group), lost.first, Some(lost.last));
        } else if let Some(later) = later_header.and_then(|header| header.index_range)
            && later.first > *first_index
            && *group == Some(later.group)
        {
            *last_index = Some(later.first - 1);
        }
        error
    }
}

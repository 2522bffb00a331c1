//! The in-memory index of one group's log: the location and term of each entry, and the tail.
//!
//! A record's *serial number* counts the records submitted since the WAL was opened.
//!
//! A group has two states. The *submitted* state includes everything that was accepted; reads and
//! replication use it. The *persisted* state includes only durable changes; checkpoints are built
//! from it.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU32;
use std::sync::Arc;

use super::items::CheckpointedGroup;
use super::queue::QueuedRecord;
use super::types::{Base, Chunk, DurableGroup, GroupState, GroupStatus, HardState};
use crate::record::Header;

/// The capacity that `shrink_if_nearly_empty` keeps for normal traffic.
const RETAINED_ENTRIES: usize = 1024;

/// The position of a record on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    segment: NonZeroU32,
    pub offset: u32,
    pub length: u32,
}

impl Location {
    pub fn new(segment: u64, offset: u32, length: u32) -> Location {
        let segment = NonZeroU32::new(segment as u32).expect("segment numbers start at 1");
        Location {
            segment,
            offset,
            length,
        }
    }

    pub fn segment(&self) -> u64 {
        self.segment.get().into()
    }
}

/// Where a retained entry is. It takes 12 bytes, so a million entries cost 12 MB.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Slot {
    Durable(Location),
    /// The record is only in the tail. `serial` is the low 32 bits of its serial number.
    Queued {
        serial: u32,
        length: u32,
    },
}

const _: () = assert!(size_of::<Slot>() == 12);

impl Slot {
    pub fn length(self) -> u32 {
        let (Slot::Durable(Location { length, .. }) | Slot::Queued { length, .. }) = self;
        length
    }

    pub fn location(self) -> Option<Location> {
        match self {
            Slot::Durable(location) => Some(location),
            Slot::Queued { .. } => None,
        }
    }
}

/// A record that is cached in memory.
struct TailEntry {
    bytes: Arc<Vec<u8>>,
    /// Position of the record in `bytes`.
    offset: u32,
    serial: u64,
}

/// The part of a group's state that is on disk.
#[derive(Clone, Debug, Default)]
pub struct DurableState {
    pub hard_state: HardState,
    /// (entry index, encoded configuration) of the last saved Raft configuration.
    pub conf: Option<(u64, Arc<[u8]>)>,
    /// (index, term) of the last compacted entry.
    pub compacted: (u64, u64),
    pub last_index: u64,
    pub last_term: u64,
    /// Log time of the last entry.
    pub last_time: u64,
    /// The first revision that the next entry may use.
    pub next_revision: u64,
}

impl DurableState {
    pub fn set_last_entry(&mut self, header: &Header) {
        (self.last_index, self.last_term) = (header.index, header.term);
        (self.last_time, self.next_revision) = (header.time, header.next_revision());
    }

    /// Makes the log start after `base`. Later entries remain if `keeps_entries` is set. If no
    /// entry remains, the base becomes the last entry.
    pub fn apply_base(&mut self, base: &Base, keeps_entries: bool) {
        self.compacted = (base.index, base.term);
        if !keeps_entries || self.last_index == base.index {
            (self.last_index, self.last_term) = (base.index, base.term);
            (self.last_time, self.next_revision) = (base.time, base.next_revision);
        }
    }
}

/// Maps the index of each entry that was copied out of an old segment (see `rewrite.rs`) to its
/// term and new location.
pub type RewrittenEntries = BTreeMap<u64, (u64, Location)>;

#[derive(Default)]
pub struct GroupLog {
    /// Index of the last compacted entry in the submitted state. While a base is queued but not
    /// durable, `persisted.compacted` is lower than this index.
    pub compacted_index: u64,
    pub compacted_term: u64,
    /// The entries, starting at `compacted_index + 1`.
    slots: VecDeque<Slot>,
    /// (first index, term) of each run of retained entries with the same term.
    pub(super) term_runs: VecDeque<(u64, u64)>,
    /// The records of the last `tail.len()` entries, in ascending order of serial number.
    tail: VecDeque<TailEntry>,
    /// The latest accepted hard state.
    pub submitted_hard_state: HardState,
    /// The caller has *released* the entries up to this index: it no longer needs them. They stay
    /// readable, and count as compacted only once their segment is deleted.
    pub released_index: u64,
    pub persisted: DurableState,
    /// Number of bases that are queued but not yet durable.
    pub pending_bases: u32,
    /// Index of the last base since the WAL was opened. The commit index of any later hard state is
    /// raised to at least this value.
    pub last_base_index: u64,
    /// True while the group's removal is queued. Submissions for the group are rejected.
    pub is_removing: bool,
    /// The WAL sequence number of the last submission that overwrote entries. Unlike serial
    /// numbers, sequence numbers count whole submissions.
    pub last_overwrite_seq: u64,
    /// Set if the group may have lost acknowledged entries to corruption.
    pub damage: Option<String>,
    /// (index, payload) of the configuration entries after `persisted.conf`, as found when the WAL
    /// was opened.
    pub conf_records: Vec<(u64, Vec<u8>)>,
    /// The largest encoded size of any configuration of this group so far. Used to bound the size
    /// of the next checkpoint.
    pub conf_item_bytes: usize,
}

impl GroupLog {
    pub fn last_index(&self) -> u64 {
        self.compacted_index + self.slots.len() as u64
    }

    pub fn first_index(&self) -> u64 {
        self.compacted_index + 1
    }

    fn tail_first_index(&self) -> u64 {
        self.last_index() + 1 - self.tail.len() as u64
    }

    /// Returns the term of a retained entry or of the last compacted entry.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.compacted_index {
            return Some(self.compacted_term);
        }
        if index < self.compacted_index || index > self.last_index() {
            return None;
        }
        let run = self.term_runs.partition_point(|&(first, _)| first <= index);
        Some(self.term_runs[run - 1].1)
    }

    /// Returns the slot of a retained entry.
    pub fn slot(&self, index: u64) -> Option<Slot> {
        let position = index.checked_sub(self.first_index())?;
        self.slots.get(position as usize).copied()
    }

    /// Marks the entries up to `index` as no longer needed. Entries that are not durable yet are
    /// never released.
    pub fn release_through(&mut self, index: u64) {
        let durable_count = self.slots.partition_point(|slot| slot.location().is_some()) as u64;
        self.released_index = self
            .released_index
            .max(index.min(self.compacted_index + durable_count));
    }

    /// Drops the entry at `index` and all later ones. `index` must be above `compacted_index`.
    fn truncate_from(&mut self, index: u64) {
        let dropped = (self.last_index() + 1 - index) as usize;
        self.tail.truncate(self.tail.len().saturating_sub(dropped));
        self.slots.truncate(self.slots.len() - dropped);
        while self
            .term_runs
            .back()
            .is_some_and(|&(first, _)| first >= index)
        {
            self.term_runs.pop_back();
        }
    }

    /// Appends an entry, replacing any existing entries from `index` onward. `index` must not
    /// exceed `last_index() + 1`.
    pub fn push(&mut self, index: u64, term: u64, slot: Slot) {
        assert!(
            index > self.compacted_index && index <= self.last_index() + 1,
            "the entry's index must be after the compacted index and must not leave a gap"
        );
        if index <= self.last_index() {
            self.truncate_from(index);
        }
        self.slots.push_back(slot);
        if self.term_runs.back().is_none_or(|&(_, last)| last != term) {
            self.term_runs.push_back((index, term));
        }
    }

    /// Like `push`, for a record that is not durable yet. The record, which lies in `bytes`, is
    /// also added to the tail.
    pub fn push_pending(&mut self, record: &QueuedRecord, bytes: &Arc<Vec<u8>>, serial: u64) {
        let slot = Slot::Queued {
            serial: serial as u32,
            length: record.length,
        };
        self.push(record.header.index, record.header.term, slot);
        self.tail.push_back(TailEntry {
            bytes: bytes.clone(),
            offset: record.offset,
            serial,
        });
    }

    /// Sets the location of a record that has become durable. Does nothing if the entry has since
    /// been overwritten.
    pub fn set_location(&mut self, index: u64, serial: u64, location: Location) {
        let (serial, length) = (serial as u32, location.length);
        self.relocate(index, Slot::Queued { serial, length }, location);
    }

    /// Returns true if an overwrite or a base is queued but not durable. A crash would undo it, so
    /// recovery would still need the replaced entries, which are no longer in `slots`.
    /// `durable_seq` is the sequence number of the last durable submission.
    pub fn has_pending_overwrite(&self, durable_seq: u64) -> bool {
        self.pending_bases > 0 || self.last_overwrite_seq > durable_seq
    }

    /// Returns the index and location of each *live* entry: one that is durable and not released.
    fn live_entries(&self) -> impl Iterator<Item = (u64, Location)> {
        let released_count = self.released_index.saturating_sub(self.compacted_index);
        let slots = self.slots.iter().skip(released_count as usize);
        (self.compacted_index + released_count + 1..).zip(slots.map_while(|slot| slot.location()))
    }

    pub fn live_bytes(&self) -> u64 {
        self.live_entries()
            .map(|(_, location)| u64::from(location.length))
            .sum()
    }

    /// Returns the live entries that are stored in `segment`.
    pub fn live_entries_in(&self, segment: u64) -> impl Iterator<Item = (u64, Location)> {
        self.live_entries()
            .filter(move |(_, location)| location.segment() == segment)
    }

    /// Moves an entry to a new location, unless it has been overwritten and so is not at `from`.
    pub fn relocate(&mut self, index: u64, from: Slot, to: Location) {
        let position = index.checked_sub(self.first_index());
        let slot = position.and_then(|position| self.slots.get_mut(position as usize));
        if let Some(slot) = slot.filter(|slot| **slot == from) {
            *slot = Slot::Durable(to);
        }
    }

    /// Used by recovery, which may find the copies of old entries after newer entries. Adds the
    /// entries in `rewritten` to the front of the log, so that it starts after (`index`, `term`).
    /// Returns false if `rewritten` lacks any entry between `index` and the current start.
    pub fn prepend(&mut self, index: u64, term: u64, rewritten: &RewrittenEntries) -> bool {
        let (end, missing) = (self.compacted_index, index + 1..=self.compacted_index);
        if rewritten.range(missing.clone()).count() as u64 != end - index {
            return false;
        }
        let existing_slots = std::mem::take(&mut self.slots);
        let term_runs = std::mem::take(&mut self.term_runs);
        self.reset_to(index, term);
        for (index, (term, location)) in rewritten.range(missing) {
            self.push(*index, *term, Slot::Durable(*location));
        }
        let last_term = self.term_runs.back().map(|(_, term)| *term);
        let continues_run = term_runs
            .front()
            .is_some_and(|(_, term)| last_term == Some(*term));
        // If the old first run continues the new last run, it is skipped, which merges the two.
        self.slots.extend(existing_slots);
        self.term_runs
            .extend(term_runs.into_iter().skip(continues_run.into()));
        true
    }

    /// Discards the entries up to `index`, which must not exceed the last index.
    pub fn compact(&mut self, index: u64) {
        if index <= self.compacted_index {
            return;
        }
        self.compacted_term = self.term_at(index).expect("the compacted entry must exist");
        let dropped = (index - self.compacted_index) as usize;
        let disk_only_count = self.slots.len() - self.tail.len();
        self.tail.drain(..dropped.saturating_sub(disk_only_count));
        self.slots.drain(..dropped);
        shrink_if_nearly_empty(&mut self.tail);
        shrink_if_nearly_empty(&mut self.slots);
        self.compacted_index = index;
        while self
            .term_runs
            .get(1)
            .is_some_and(|&(first, _)| first <= index + 1)
        {
            self.term_runs.pop_front();
        }
        match self.term_runs.front_mut() {
            Some(run) if !self.slots.is_empty() => run.0 = run.0.max(index + 1),
            _ => self.term_runs.clear(),
        }
    }

    /// Applies a newly queued base to the submitted state.
    pub fn apply_base(&mut self, base: &Base, keeps_entries: bool) {
        match keeps_entries {
            true => self.compact(base.index),
            false => self.reset_to(base.index, base.term),
        }
        self.pending_bases += 1;
        self.last_base_index = base.index;
        self.submitted_hard_state.commit = self.submitted_hard_state.commit.max(base.index);
    }

    /// Applies a base to the persisted state once it is durable.
    pub fn on_base_durable(&mut self, base: &Base, keeps_entries: bool) {
        self.pending_bases -= 1;
        self.persisted.apply_base(base, keeps_entries);
        self.released_index = self.released_index.max(base.index);
    }

    /// Returns the (index, term) that the last compacted entry will have once the entries up to
    /// `discarded_index` are discarded. Returns `persisted.compacted` if `discarded_index` is
    /// `None` or is already compacted.
    pub fn compaction_point(&self, discarded_index: Option<u64>) -> (u64, u64) {
        match discarded_index {
            Some(index) if index > self.persisted.compacted.0 => {
                let term = self.term_at(index).expect("the compacted entry must exist");
                (index, term)
            }
            _ => self.persisted.compacted,
        }
    }

    /// Discards all entries and makes the log start after (`index`, `term`).
    pub fn reset_to(&mut self, index: u64, term: u64) {
        self.slots = VecDeque::new();
        self.term_runs.clear();
        self.tail = VecDeque::new();
        (self.compacted_index, self.compacted_term) = (index, term);
    }

    /// Evicts the records up to serial number `serial` from the tail.
    pub fn evict(&mut self, serial: u64) {
        while self
            .tail
            .front()
            .is_some_and(|entry| entry.serial <= serial)
        {
            self.tail.pop_front();
        }
        shrink_if_nearly_empty(&mut self.tail);
    }

    /// Returns records `from..=to` from the tail, and the index of the last one returned. Records
    /// that are adjacent in memory share a `Chunk`. Returns at least one record, and further ones
    /// up to `bytes_max`. Returns `None` if `from` is not in the tail.
    pub fn chunks(&self, from: u64, to: u64, bytes_max: usize) -> Option<(Vec<Chunk>, u64)> {
        if from < self.tail_first_index() || from > self.last_index().min(to) {
            return None;
        }
        let mut chunks: Vec<Chunk> = Vec::new();
        let mut bytes = 0;
        let mut index = from;
        let skipped = (from - self.tail_first_index()) as usize;
        for entry in self.tail.iter().skip(skipped) {
            let length = self.slot(index).expect("the entry is retained").length() as usize;
            if index > to || (index > from && bytes + length > bytes_max) {
                break;
            }
            bytes += length;
            index += 1;
            let offset = entry.offset as usize;
            match chunks.last_mut() {
                Some(last)
                    if Arc::ptr_eq(&last.bytes, &entry.bytes) && last.range.end == offset =>
                {
                    last.range.end += length;
                }
                _ => chunks.push(Chunk {
                    bytes: entry.bytes.clone(),
                    range: offset..offset + length,
                }),
            }
        }
        Some((chunks, index - 1))
    }

    /// Returns the group's part of a checkpoint. The caller supplies the last compacted entry,
    /// because a checkpoint may compact the log further than `self` records.
    pub fn checkpoint_item(
        &self,
        (compacted_index, compacted_term): (u64, u64),
    ) -> CheckpointedGroup {
        CheckpointedGroup {
            hard_state: self.persisted.hard_state,
            compacted_index,
            compacted_term,
            last_index: self.persisted.last_index,
            last_term: self.persisted.last_term,
            last_time: self.persisted.last_time,
            next_revision: self.persisted.next_revision,
        }
    }

    /// Returns the group's index range, including entries that are not durable yet.
    pub fn status(&self) -> GroupStatus {
        GroupStatus {
            first_index: self.first_index(),
            last_index: self.last_index(),
        }
    }

    /// Returns the group's hard state and index range as of the last completed fsync.
    pub fn durable_summary(&self) -> DurableGroup {
        DurableGroup {
            hard_state: self.persisted.hard_state,
            first_index: self.persisted.compacted.0 + 1,
            last_index: self.persisted.last_index,
            last_term: self.persisted.last_term,
        }
    }

    /// Returns the state that `Wal::open` reports for the group.
    pub fn recovered_state(&self, group_id: u32) -> GroupState {
        let conf = self.persisted.conf.as_ref();
        GroupState {
            group: group_id,
            hard_state: self.persisted.hard_state,
            compacted_index: self.compacted_index,
            compacted_term: self.compacted_term,
            last_index: self.last_index(),
            term_runs: self.term_runs.iter().copied().collect(),
            sizes: self.slots.iter().map(|slot| slot.length()).collect(),
            last_time: self.persisted.last_time,
            next_revision: self.persisted.next_revision,
            conf: conf.map(|(index, conf)| (*index, conf.to_vec())),
            conf_records: self.conf_records.clone(),
            damage: self.damage.clone(),
        }
    }
}

/// Frees the capacity of a nearly empty queue. An idle group would otherwise keep the memory of its
/// longest log. A busy log rarely gets this short, so it need not grow again after each compaction.
fn shrink_if_nearly_empty<T>(queue: &mut VecDeque<T>) {
    if queue.len() <= RETAINED_ENTRIES / 2 {
        queue.shrink_to(RETAINED_ENTRIES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compacted_log_frees_the_memory_of_its_entries() {
        let mut log = GroupLog::default();
        let slot = Slot::Durable(Location::new(
            /* segment */ 1, /* offset */ 0, /* length */ 64,
        ));
        for index in 1..=100_000 {
            log.push(index, /* term */ 1, slot);
        }
        log.compact(99_990);
        assert_eq!(log.last_index(), 100_000);
        assert_eq!(log.slots.capacity(), RETAINED_ENTRIES);
    }
}

//! Writes a small WAL for corruption tests, and keeps a model of every state that it goes through.
//!
//! A `WalModel` is one such state: the log and hard state of each Raft group. A `Batch` holds the
//! entries and hard states of one write.

use std::collections::BTreeMap;

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::{Batch, WalError, WalOptions};

use super::wals::*;

/// Small segments keep it cheap to corrupt every byte.
pub fn options_with_small_segments() -> WalOptions {
    options_with_segment_bytes(4096)
}

/// A WAL that records each of its states in a `WalHistory`. Each write is durable when it returns.
pub struct RecordingWal {
    pub wal: TestWal,
    history: WalHistory,
}

/// A WAL's disk, and the states that the WAL went through.
pub struct WalHistory {
    pub disk: MemoryFileSystem,
    /// Oldest first.
    pub states: Vec<WalModel>,
    /// For each Raft group, the index up to which its log was compacted.
    pub compacted_through: BTreeMap<u32, u64>,
    /// Whether the WAL has copied entries to a newer segment, in order to delete their old segment.
    /// If so, corruption in a new segment may also lose old entries, and checks must allow that.
    /// `RecordingWal` does not detect the copying, so a test that causes it must set this field.
    pub has_rewritten_entries: bool,
}

impl RecordingWal {
    pub fn new() -> Self {
        let wal = TestWal::with_options(options_with_small_segments());
        let history = WalHistory {
            disk: wal.disk.clone(), // A second handle to the same disk.
            states: vec![WalModel::default()],
            compacted_through: BTreeMap::new(),
            has_rewritten_entries: false,
        };
        Self { wal, history }
    }

    pub fn write(&mut self, batch: impl Into<Batch>) {
        let batch = batch.into();
        // Salvaging a corrupted WAL truncates it, possibly in the middle of this batch. So each
        // prefix of the batch's entries is a state.
        let new_states = self.history.latest().states_while_applying(&batch);
        self.history.states.extend(new_states);
        self.wal.write_durably(batch);
    }

    /// Adds no state, because a `WalModel` keeps compacted entries.
    pub fn compact_through(&mut self, group: u32, index: u64) {
        self.wal.compact_through(group, index);
        self.history.compacted_through.insert(group, index);
    }

    /// Makes a group's log start after a Raft snapshot, which the WAL calls a *rebase*.
    /// `last_entry` is a range of one entry, the last that the snapshot includes. `conf` is the
    /// snapshot's membership configuration.
    pub fn rebase_onto(&mut self, last_entry: Entries, conf: Option<Configuration>) {
        let (group, position) = (last_entry.group, last_entry.last_position());
        self.add_state(|model| model.rebase(group, position, conf.as_ref()));
        let queued_write = self.wal.rebase(group, position, conf.as_ref()).unwrap();
        self.wal.run_until_durable(queued_write);
    }

    pub fn remove_group(&mut self, group: u32) {
        self.add_state(|model| _ = model.groups.remove(&group));
        let queued_write = self.wal.remove_group(group).unwrap();
        self.wal.run_until_durable(queued_write);
    }

    fn add_state(&mut self, change: impl FnOnce(&mut WalModel)) {
        let mut model = self.history.latest().clone();
        change(&mut model);
        self.history.states.push(model);
    }

    pub fn close(self) -> WalHistory {
        self.wal.close().unwrap();
        self.history
    }
}

#[derive(Debug, PartialEq)]
pub enum OpenOutcome {
    Intact,
    CorruptionDetected,
}

#[derive(Debug, Default)]
pub struct FlipCounts {
    pub harmless: u32,
    pub detected: u32,
}

impl WalHistory {
    pub fn latest(&self) -> &WalModel {
        self.states.last().unwrap()
    }

    /// Opens the WAL on `corrupted`, without salvaging it. Panics with the message `context` unless
    /// the WAL either recovers its latest state or reports the corruption.
    pub fn outcome_of_opening(&self, corrupted: &MemoryFileSystem, context: &str) -> OpenOutcome {
        match TestWal::open(corrupted, options_with_small_segments()) {
            Ok(wal) => {
                wal.compare_recovered_state_with(self.latest())
                    .expect(context);
                OpenOutcome::Intact
            }
            Err(WalError::Corrupted { file, .. }) => {
                assert!(file.starts_with(WAL_DIR), "{context}");
                OpenOutcome::CorruptionDetected
            }
            Err(error) => panic!("{context}: {error}"),
        }
    }

    /// For each byte of each segment, calls `check` with a copy of the disk in which one bit of
    /// that byte is flipped, and with a description of the flip.
    pub fn for_each_bit_flip(&self, mut check: impl FnMut(&MemoryFileSystem, &str)) {
        for Segment { path, bytes } in segments(&self.disk) {
            for offset in 0..bytes.len() {
                let corrupted = self.disk.copy_with_all_writes_synced();
                corrupted.flip_bit_in_byte(&path, offset);
                check(&corrupted, &format!("{} byte {offset}", path.display()));
            }
        }
    }

    pub fn assert_each_bit_flip_is_detected_or_harmless(&self) -> FlipCounts {
        let mut counts = FlipCounts::default();
        self.for_each_bit_flip(|corrupted, context| {
            match self.outcome_of_opening(corrupted, context) {
                OpenOutcome::Intact => counts.harmless += 1,
                OpenOutcome::CorruptionDetected => counts.detected += 1,
            }
        });
        counts
    }
}

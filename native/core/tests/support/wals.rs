//! Shared by the WAL tests: a small in-memory WAL, record builders, and a reference model of the
//! WAL's contents.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use eraft_core::record::{self, Header, KIND_COMMANDS, RecordView};
use eraft_core::sys::{FileSystem, MemoryFileSystem};
use eraft_core::wal::{Base, Batch, GroupState, HardState, Wal, WalError, WalOptions};

pub const DIR: &str = "/log";
pub const SEGMENT_BYTES: u64 = 8192;

/// Returns options with small segments and no threads: the test calls `step` to run the WAL.
///
/// The WAL stamps `salt` on each *frame* (one write), to tell it from stale data in a reused file.
pub fn options(salt: u64) -> WalOptions {
    WalOptions {
        segment_bytes: SEGMENT_BYTES,
        // All segments have the full size, instead of starting small and growing.
        segment_bytes_first: None,
        // Ignored, because segments do not grow.
        growth_threshold_bytes: 0,
        // The cache of recent records.
        tail_bytes: 2048,
        frame_bytes_max: 1024,
        threads: false,
        direct_io: false,
        // Has no effect without threads.
        busy_poll: std::time::Duration::from_micros(500),
        salt,
        // No groups to repair, so a corrupted WAL fails to open.
        repair_groups: Vec::new(),
        clock_micros: Arc::new(|| 0),
    }
}

pub fn open_with(
    fs: &MemoryFileSystem,
    options: WalOptions,
) -> Result<(Wal, Vec<GroupState>), WalError> {
    Wal::open(
        Arc::new(fs.clone()),
        Path::new(DIR),
        options,
        /* callback for durable writes and errors */ Arc::new(|| {}),
    )
}

pub fn open(fs: &MemoryFileSystem, salt: u64) -> Result<(Wal, Vec<GroupState>), WalError> {
    open_with(fs, options(salt))
}

/// Builds a record (an encoded log entry) whose payload is derived from its other arguments.
pub fn entry(group: u32, index: u64, term: u64, payload_bytes: usize) -> Vec<u8> {
    let payload: Vec<u8> = (0..payload_bytes as u64)
        .map(|i| (i ^ index ^ term << 3 ^ u64::from(group)) as u8)
        .collect();
    record::build(&payload, &header(group, index, term))
}

/// Returns the header of a record with two commands. Commands are numbered by *revision*, so each
/// record uses two revisions. The time is arbitrary, but grows along the log.
pub fn header(group: u32, index: u64, term: u64) -> Header {
    let (time, first_revision) = (term * 1000 + index, index * 2);
    Header {
        kind: KIND_COMMANDS,
        group,
        index,
        term,
        time,
        first_revision,
        count: 2,
    }
}

pub fn entries(group: u32, indexes: std::ops::RangeInclusive<u64>, term: u64) -> Batch {
    let records = indexes
        .flat_map(|index| entry(group, index, term, 100))
        .collect();
    Batch {
        records,
        ..Batch::default()
    }
}

pub fn hard_state(group: u32, term: u64, vote: u64, commit: u64) -> Batch {
    Batch {
        hard_states: vec![(group, HardState { term, vote, commit })],
        ..Batch::default()
    }
}

/// Steps the WAL until it has no work left.
pub fn run_until_idle(wal: &Wal) {
    while wal.step() {}
}

/// Steps the WAL only until the submission with sequence number `seq` is durable. Unlike
/// `run_until_idle`, it may leave background work undone, such as preallocating segments.
pub fn step_until_durable(wal: &Wal, seq: u64) {
    while wal.durable_seq() < seq {
        assert!(
            wal.step(),
            "stuck at {}: {:?}",
            wal.durable_seq(),
            wal.failure()
        );
    }
}

/// Returns the contents of every file in the WAL directory, by name.
pub fn files(fs: &MemoryFileSystem) -> BTreeMap<String, Vec<u8>> {
    let names = fs.list(Path::new(DIR)).unwrap();
    let read = |name: &String| eraft_core::sys::read_file(fs, &Path::new(DIR).join(name)).unwrap();
    names
        .iter()
        .map(|name| (name.clone(), read(name)))
        .collect()
}

/// The expected state of one group. A *base* is the last entry that a snapshot covers, and a
/// *rebase* makes the log start after a base.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ModelGroup {
    /// The entries from index 1. Those that a rebase discarded are empty placeholders.
    pub entries: Vec<Arc<[u8]>>,
    /// The base of the last rebase that discarded the whole log.
    pub base: Base,
    /// The index of the latest base, whether or not its rebase kept the later entries.
    pub last_rebase_index: u64,
    pub hard_state: HardState,
    /// The log index and the encoding of the Raft configuration.
    pub conf: Option<(u64, Vec<u8>)>,
}

/// The reference model: the contents of a WAL that never fails.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Model {
    pub groups: BTreeMap<u32, ModelGroup>,
}

impl Model {
    pub fn apply(&mut self, batch: &Batch) {
        for record_view in record::records(&batch.records).map(Result::unwrap) {
            self.push(record_view);
        }
        self.apply_hard_states_and_confs(batch);
    }

    /// Appends a record, after dropping any entries at or after its index.
    pub fn push(&mut self, record_view: RecordView<'_>) {
        let Header { group, index, .. } = record_view.header();
        let group = self.groups.entry(group).or_default();
        group.entries.truncate(index as usize - 1);
        group.entries.push(record_view.bytes().into());
    }

    /// Applies everything in `batch` except its records.
    pub fn apply_hard_states_and_confs(&mut self, batch: &Batch) {
        for &(group, hard_state) in &batch.hard_states {
            self.groups.entry(group).or_default().hard_state = hard_state;
        }
        for (group, index, conf) in &batch.confs {
            self.groups.entry(*group).or_default().conf = Some((*index, conf.clone()));
        }
    }

    /// Models `Wal::rebase`.
    pub fn rebase(&mut self, group: u32, base: Base, conf: Option<(u64, Vec<u8>)>) {
        let group = self.groups.entry(group).or_default();
        let keeps_suffix = group
            .base_at(base.index)
            .is_some_and(|position| position.term == base.term);
        if !keeps_suffix {
            group.entries = vec![Arc::default(); base.index as usize];
            group.base = base;
        }
        // If later entries are kept, the snapshot's configuration must not replace a newer one.
        let is_newer = |conf: &(u64, Vec<u8>)| Some(conf.0) >= group.conf.as_ref().map(|old| old.0);
        if let Some(conf) = conf.filter(|conf| !keeps_suffix || is_newer(conf)) {
            group.conf = Some(conf);
        }
        group.last_rebase_index = base.index;
        group.hard_state.commit = group.hard_state.commit.max(base.index);
    }

    pub fn latest_base_index(&self, group: u32) -> u64 {
        self.groups
            .get(&group)
            .map_or(0, |group| group.last_rebase_index)
    }

    /// Returns the group's last log index.
    pub fn last(&self, group: u32) -> u64 {
        self.groups
            .get(&group)
            .map_or(0, |group| group.entries.len() as u64)
    }

    /// Returns true if `states` have exactly the terms and votes of this model.
    pub fn votes_match(&self, states: &[GroupState]) -> bool {
        let vote = |state: HardState| (state.term, state.vote);
        let found = |group: &u32| {
            let state = states.iter().find(|state| state.group == *group);
            vote(state.map_or(HardState::default(), |state| state.hard_state))
        };
        let known = |state: &GroupState| self.groups.contains_key(&state.group);
        self.groups
            .iter()
            .all(|(group, model)| found(group) == vote(model.hard_state))
            && states
                .iter()
                .all(|state| known(state) || vote(state.hard_state) == (0, 0))
    }

    /// Checks that `wal`, recovered as `states`, holds exactly this model. Terms and votes in the
    /// hard state, and compacted entries, are ignored.
    pub fn matches(&self, wal: &Wal, states: &[GroupState]) -> Result<(), String> {
        for state in states {
            let empty = ModelGroup::default();
            self.groups
                .get(&state.group)
                .unwrap_or(&empty)
                .matches(wal, state)?;
        }
        let known: Vec<u32> = states.iter().map(|state| state.group).collect();
        let missing = |(group, model): (&u32, &ModelGroup)| {
            let durable =
                model.hard_state.commit > 0 || !model.entries.is_empty() || model.conf.is_some();
            (durable && !known.contains(group)).then(|| format!("group {group} is missing"))
        };
        self.groups.iter().find_map(missing).map_or(Ok(()), Err)
    }
}

impl ModelGroup {
    /// Returns the base that a snapshot at `index` would have, or `None` if that entry is absent.
    pub fn base_at(&self, index: u64) -> Option<Base> {
        if index == self.base.index {
            return Some(self.base).filter(|base| base.index > 0);
        }
        let entry = self.entries.get((index as usize).checked_sub(1)?)?;
        let header = record::parse(entry).ok()?.header();
        Some(Base {
            index,
            term: header.term,
            time: header.time,
            next_revision: header.next_revision(),
        })
    }

    fn matches(&self, wal: &Wal, state: &GroupState) -> Result<(), String> {
        let mismatch = |detail: &str| Err(format!("{detail}: {state:?}"));
        if state.hard_state.commit != self.hard_state.commit || state.conf != self.conf {
            return mismatch("wrong commit index or configuration");
        }
        if state.last_index != self.entries.len() as u64 || state.compacted_index > state.last_index
        {
            return mismatch("wrong last index");
        }
        if state.compacted_index < self.last_rebase_index {
            return mismatch("the log begins before its base");
        }
        let kept = &self.entries[state.compacted_index as usize..];
        let sizes: Vec<u32> = kept.iter().map(|entry| entry.len() as u32).collect();
        if state.sizes != sizes || state.term_runs != term_runs(kept, state.compacted_index + 1) {
            return mismatch("wrong sizes or terms");
        }
        let last = self.base_at(state.last_index).unwrap_or_default();
        let position = (last.time, last.next_revision);
        let term = self
            .base_at(state.compacted_index)
            .map(|position| position.term);
        if position != (state.last_time, state.next_revision)
            || term.unwrap_or_default() != state.compacted_term
        {
            return mismatch("wrong time, revision or compacted term");
        }
        if !kept.is_empty() {
            // Reads to the end of the log, with no byte limit.
            let read = wal.read(state.group, state.compacted_index + 1, u64::MAX, usize::MAX);
            if read.as_deref() != Ok(&kept.concat()[..]) {
                return mismatch(&format!(
                    "read returned other records, of length {:?}",
                    read.map(|bytes| bytes.len())
                ));
            }
        }
        Ok(())
    }
}

/// Returns the first index and the term of each run of entries with the same term. `first` is the
/// index of `entries[0]`.
pub fn term_runs(entries: &[Arc<[u8]>], first: u64) -> Vec<(u64, u64)> {
    let mut runs: Vec<(u64, u64)> = Vec::new();
    for (index, entry) in (first..).zip(entries) {
        let term = record::parse(entry).unwrap().header().term;
        if runs.last().is_none_or(|&(_, last)| last != term) {
            runs.push((index, term));
        }
    }
    runs
}

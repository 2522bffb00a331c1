//! A reference model of the WAL's contents, against which tests check a recovered WAL.
//!
//! A *rebase* makes a group's log start after a new base.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use eraft_core::record::{self, Header, RecordView};
use eraft_core::wal::{Base, Batch, GroupState, HardState, Wal};

use super::wal_batches::{Configuration, position_of};

/// The contents of a WAL that never fails, by Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WalModel {
    pub groups: BTreeMap<u32, GroupModel>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupModel {
    /// The records from index 1; the model never compacts. If a rebase discards the log, all
    /// entries up to its base become empty placeholders.
    pub entries: Vec<Arc<[u8]>>,
    /// The index, term and other metadata of the last placeholder in `entries`. The index is 0 if
    /// there are no placeholders.
    last_placeholder: Base,
    /// The base index of the last rebase, whether it kept or discarded the log.
    pub last_snapshot_index: u64,
    pub hard_state: HardState,
    /// The log index and the bytes of the membership configuration.
    conf: Option<(u64, Vec<u8>)>,
}

pub fn term_and_vote(state: HardState) -> (u64, eraft_core::wal::Vote) {
    (state.term, state.vote)
}

impl WalModel {
    /// Updates the model as if `batch` had been written to the WAL.
    pub fn apply(&mut self, batch: impl Into<Batch>) {
        let batch = batch.into();
        for record in record::records(&batch.records) {
            self.append(record.unwrap());
        }
        self.apply_hard_states_and_confs(&batch);
    }

    /// Returns the model after each record of `batch`, and finally after the whole batch.
    pub fn states_while_applying(&self, batch: &Batch) -> Vec<WalModel> {
        let mut model = self.clone();
        let mut states = Vec::new();
        for record in record::records(&batch.records) {
            model.append(record.unwrap());
            states.push(model.clone());
        }
        model.apply_hard_states_and_confs(batch);
        states.push(model);
        states
    }

    /// Appends a record, after dropping any entries at or after its index.
    fn append(&mut self, record: RecordView<'_>) {
        let Header { group, index, .. } = record.header();
        let group = self.groups.entry(group).or_default();
        group.entries.truncate(index as usize - 1);
        group.entries.push(record.bytes().into());
    }

    fn apply_hard_states_and_confs(&mut self, batch: &Batch) {
        for &(group, hard_state) in &batch.hard_states {
            self.groups.entry(group).or_default().hard_state = hard_state;
        }
        for (group, index, conf) in &batch.confs {
            self.groups.entry(*group).or_default().conf = Some((*index, conf.clone()));
        }
    }

    /// As in Raft's InstallSnapshot, keeps the log if it contains `base`, and otherwise discards
    /// it.
    pub fn rebase(&mut self, group: u32, base: Base, snapshot_conf: Option<&Configuration>) {
        let group = self.groups.entry(group).or_default();
        let log_contains_base = group
            .base_at(base.index)
            .is_some_and(|entry| entry.term == base.term);
        if !log_contains_base {
            group.entries = vec![Arc::default(); base.index as usize];
            group.last_placeholder = base;
        }
        if let Some((index, bytes)) = snapshot_conf.map(Configuration::index_and_bytes) {
            let log_has_newer_conf = group
                .conf
                .as_ref()
                .is_some_and(|(log_index, _)| *log_index > index);
            let keeps_own_conf = log_contains_base && log_has_newer_conf;
            if !keeps_own_conf {
                group.conf = Some((index, bytes));
            }
        }
        group.last_snapshot_index = base.index;
        group.hard_state.commit = group.hard_state.commit.max(base.index);
    }

    /// Returns an empty group if `id` is unknown.
    pub fn group(&self, id: u32) -> &GroupModel {
        static EMPTY: LazyLock<GroupModel> = LazyLock::new(GroupModel::default);
        self.groups.get(&id).unwrap_or(&EMPTY)
    }

    pub fn last_index(&self, group: u32) -> u64 {
        self.group(group).entries.len() as u64
    }

    pub fn votes_match(&self, recovered: &[GroupState]) -> bool {
        let recovered_ids = recovered.iter().map(|state| state.group);
        self.groups.keys().copied().chain(recovered_ids).all(|id| {
            let state = recovered.iter().find(|state| state.group == id);
            let found = state.map_or(HardState::default(), |state| state.hard_state);
            term_and_vote(found) == term_and_vote(self.group(id).hard_state)
        })
    }

    /// Compares each group's log, commit index and configuration, and describes the first
    /// difference. Terms and votes are left to `votes_match`: the WAL may write a vote before
    /// entries that were submitted earlier, so the recovered vote can be more recent than the
    /// recovered log.
    pub fn compare_logs(&self, wal: &Wal, recovered: &[GroupState]) -> Result<(), String> {
        for state in recovered {
            let compared = self
                .group(state.group)
                .compare_entries_and_metadata(wal, state);
            compared.map_err(|difference| format!("{difference}: {state:?}"))?;
        }
        for (id, group) in &self.groups {
            let has_data =
                group.hard_state.commit > 0 || !group.entries.is_empty() || group.conf.is_some();
            if has_data && !recovered.iter().any(|state| state.group == *id) {
                return Err(format!("group {id} is missing"));
            }
        }
        Ok(())
    }
}

impl GroupModel {
    /// Returns the *position* of the entry at `index` (its index, term and other metadata) as a
    /// `Base`, or `None` if the model does not have that entry.
    pub fn base_at(&self, index: u64) -> Option<Base> {
        if index == 0 {
            return None;
        }
        if index == self.last_placeholder.index {
            return Some(self.last_placeholder);
        }
        let entry = self.entries.get(index as usize - 1)?;
        // Parsing fails for a placeholder, which is empty.
        let header = record::parse(entry).ok()?.header();
        Some(position_of(&header))
    }

    fn compare_entries_and_metadata(
        &self,
        wal: &Wal,
        state: &GroupState,
    ) -> Result<(), &'static str> {
        self.compare_entries(wal, state)?;
        if state.hard_state.commit != self.hard_state.commit || state.conf != self.conf {
            return Err("wrong commit index or configuration");
        }
        let retained = &self.entries[state.compacted_index as usize..];
        let sizes: Vec<u32> = retained.iter().map(|entry| entry.len() as u32).collect();
        if state.sizes != sizes {
            return Err("wrong entry sizes");
        }
        let last_compacted = self.base_at(state.compacted_index).unwrap_or_default();
        if state.compacted_term != last_compacted.term {
            return Err("wrong term of the last compacted entry");
        }
        Ok(())
    }

    /// Compares the entries that the WAL has not compacted.
    pub fn compare_entries(&self, wal: &Wal, state: &GroupState) -> Result<(), &'static str> {
        if state.last_index != self.entries.len() as u64 {
            return Err("wrong last index");
        }
        // The model does not track compaction, so it knows only the bounds of this index.
        if !(self.last_snapshot_index..=state.last_index).contains(&state.compacted_index) {
            return Err("wrong compacted index");
        }
        // Each entry has a timestamp, and advances the revision (a command counter, as in etcd).
        let last = self.base_at(state.last_index).unwrap_or_default();
        if (state.last_time, state.next_revision) != (last.time, last.next_revision) {
            return Err("wrong timestamp or revision at the end of the log");
        }
        let retained = &self.entries[state.compacted_index as usize..];
        let recovered_terms = &state.term_runs;
        if *recovered_terms != first_index_of_each_term(retained) {
            return Err("wrong terms");
        }
        let (from, to, bytes_max) = (state.compacted_index + 1, u64::MAX, usize::MAX);
        // A fully compacted log has no entry at `from` to read.
        if !retained.is_empty()
            && wal.read(state.group, from, to, bytes_max) != Ok(retained.concat())
        {
            return Err("wrong records");
        }
        Ok(())
    }
}

/// Returns (index, term) pairs.
fn first_index_of_each_term(entries: &[Arc<[u8]>]) -> Vec<(u64, u64)> {
    let headers = entries
        .iter()
        .map(|entry| record::parse(entry).unwrap().header());
    let mut pairs: Vec<_> = headers.map(|header| (header.index, header.term)).collect();
    pairs.dedup_by_key(|(_index, term)| *term);
    pairs
}

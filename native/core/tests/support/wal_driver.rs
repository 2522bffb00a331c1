//! Performs actions on a WAL, crashes it, and checks the recovered state against a model.
//!
//! The recovered state must be a prefix of what was submitted, and contain everything that was
//! *acknowledged*, that is, reported as durable. Votes may be newer than that prefix, because the
//! WAL writes them ahead of queued entries. The WAL gives each submission a sequence number, `seq`.

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

use eraft_core::sys::{Fault, MemoryFileSystem};
use eraft_core::wal::{Base, Batch, HardState, WalError};

pub use super::wal_actions::*;
use super::wals::*;

pub struct WalDriver {
    pub disk: MemoryFileSystem,
    wal: Option<TestWal>,
    /// The states that recovery may produce, from the acknowledged one to the latest one.
    allowed_states: VecDeque<AllowedState>,
    /// The sequence number of the latest submission whose term and vote are acknowledged. Its
    /// entries may still be queued.
    acknowledged_votes_seq: u64,
    /// For each group, the highest index up to which compaction was requested.
    compacted_through: BTreeMap<u32, u64>,
}

#[derive(Default)]
struct AllowedState {
    model: WalModel,
    /// The sequence number of the submission that ends in this state. `None` for the state at open,
    /// and for a state in the middle of a submission.
    seq: Option<u64>,
}

impl WalDriver {
    pub fn new(disk: &MemoryFileSystem) -> Self {
        Self {
            disk: disk.clone(),
            wal: None,
            allowed_states: [AllowedState::default()].into(),
            acknowledged_votes_seq: 0,
            compacted_through: BTreeMap::new(),
        }
    }

    /// Returns a driver whose WAL has performed `actions` on a disk without faults.
    pub fn after_performing(actions: &[Action]) -> Self {
        let mut driver = Self::new(&MemoryFileSystem::new());
        driver.open_and_perform(actions).unwrap();
        driver
    }

    pub fn is_open(&self) -> bool {
        self.wal.is_some()
    }

    pub fn wal(&self) -> &TestWal {
        self.wal.as_ref().expect("the WAL is open")
    }

    /// Drops the WAL without closing it.
    pub fn kill(&mut self) {
        self.wal = None;
    }

    /// Opens the WAL. Panics if the recovered state is not allowed.
    pub fn open(&mut self) -> Result<(), WalError> {
        let wal = TestWal::open(&self.disk, default_options())?;
        self.assert_no_unrequested_compaction(&wal);
        let model = self.find_recovered_model(&wal);
        self.allowed_states = [AllowedState { model, seq: None }].into();
        self.acknowledged_votes_seq = 0;
        self.wal = Some(wal);
        Ok(())
    }

    fn restart_on(&mut self, disk: MemoryFileSystem) -> Result<(), WalError> {
        self.kill();
        self.disk = disk;
        self.open()
    }

    /// Restarts on a copy of the disk that has every write, and no injected faults.
    pub fn restart_with_all_writes_synced(&mut self) -> Result<(), WalError> {
        self.restart_on(self.disk.copy_with_all_writes_synced())
    }

    /// `seed` decides which unsynced writes survive.
    pub fn restart_after_power_loss(&mut self, seed: u64) -> Result<(), WalError> {
        self.restart_on(self.disk.after_power_loss_with_seed(seed))
    }

    /// Cuts the power three times: now, during the next recovery, and after a completed recovery.
    /// Then recovers once more, which must not lose anything that the completed recovery found.
    pub fn restart_with_power_loss_during_recovery(&mut self, seed: u64) {
        self.disk = self.disk.after_power_loss_with_seed(seed);
        // The fault makes this file system call and all later ones fail.
        let arbitrary_early_operation = 1 + seed % 40;
        self.disk
            .fail_nth_next_operation(arbitrary_early_operation, Fault::PowerLoss);
        let _interrupted_recovery = TestWal::open(&self.disk, default_options());
        self.restart_after_power_loss(seed + 1).unwrap();
        self.restart_after_power_loss(seed + 2).unwrap();
    }

    /// Stops at the first error.
    pub fn open_and_perform(&mut self, actions: &[Action]) -> Result<(), WalError> {
        self.open()?;
        self.perform_all(actions)
    }

    pub fn perform_all(&mut self, actions: &[Action]) -> Result<(), WalError> {
        actions.iter().try_for_each(|action| self.perform(action))
    }

    pub fn perform(&mut self, action: &Action) -> Result<(), WalError> {
        match *action {
            Action::Append {
                group,
                count,
                payload_bytes,
            } => self.submit(self.next_entries(group, count).payload_bytes(payload_bytes))?,
            Action::ReplaceSuffix {
                group,
                removed_count,
                appended_count,
            } => self.replace_suffix(group, removed_count, appended_count)?,
            Action::VoteInNewTerm { group } => self.submit(self.next_vote(group))?,
            Action::Commit {
                group,
                entries_left_uncommitted,
            } => self.commit(group, entries_left_uncommitted)?,
            Action::SaveConfiguration { group, bytes } => {
                self.submit(self.next_configuration(group, bytes))?
            }
            Action::MultiGroupBatch { payload_bytes } => {
                self.submit(self.multi_group_batch(payload_bytes))?
            }
            Action::Compact {
                group,
                durable_entries_kept,
            } => self.compact(group, durable_entries_kept),
            Action::InstallSnapshot {
                group,
                offset_from_last_index,
                matches_log,
            } => self.install_snapshot(group, offset_from_last_index, matches_log)?,
            Action::RemoveGroup { group } => self.remove_group(group)?,
            Action::RunSteps { count } => (0..count).for_each(|_| _ = self.wal().step()),
            Action::RunUntilIdle => {
                self.wal().run_until_idle();
                self.assert_reads_return_latest_entries();
            }
            Action::CloseAndReopen => {
                self.wal().close()?;
                self.disallow_states_before_acknowledged();
                self.restart_on(self.disk.clone())?;
            }
            Action::KillAndReopen => self.restart_on(self.disk.clone())?,
            Action::PowerLoss { seed } => self.restart_after_power_loss(seed)?,
        }
        self.disallow_states_before_acknowledged();
        // A fatal error in the WAL's background work fails the action.
        self.wal().failure().map_or(Ok(()), Err)
    }

    fn allowed_models(&self) -> impl Iterator<Item = &WalModel> {
        self.allowed_states.iter().map(|state| &state.model)
    }

    fn latest_model(&self) -> &WalModel {
        &self.allowed_states.back().unwrap().model
    }

    /// Returns the number of allowed states that lack some of the submissions up to `seq`.
    fn count_states_before(&self, seq: u64) -> usize {
        let is_at_or_before_seq =
            |state: &AllowedState| state.seq.is_some_and(|state_seq| state_seq <= seq);
        // The last such state is the first one that has all those submissions. Its position in the
        // queue equals the number of states before it.
        self.allowed_states
            .iter()
            .rposition(is_at_or_before_seq)
            .unwrap_or(0)
    }

    fn allow_state(&mut self, model: WalModel, seq: Option<u64>) {
        self.allowed_states.push_back(AllowedState { model, seq });
    }

    fn disallow_states_before_acknowledged(&mut self) {
        self.acknowledged_votes_seq = self.wal().progress().durable_votes_seq;
        let outdated_count = self.count_states_before(self.wal().durable_seq());
        self.allowed_states.drain(..outdated_count);
    }

    /// Returns the index up to which a compaction or a snapshot lets the WAL discard entries.
    fn discardable_through(&self, model: &WalModel, group: u32) -> u64 {
        let compacted = self.compacted_through.get(&group).copied().unwrap_or(0);
        compacted.max(model.group(group).last_snapshot_index)
    }

    fn assert_no_unrequested_compaction(&self, wal: &TestWal) {
        for state in &wal.recovered_groups {
            let permits_compaction =
                |model| state.compacted_index <= self.discardable_through(model, state.group);
            assert!(self.allowed_models().any(permits_compaction), "{state:?}");
        }
    }

    /// Returns the allowed state whose logs `wal` has recovered, with the votes that it recovered.
    fn find_recovered_model(&self, wal: &TestWal) -> WalModel {
        let mut differences = Vec::new();
        for (state_number, model) in self.allowed_models().enumerate() {
            if let Err(difference) = model.compare_logs(wal, &wal.recovered_groups) {
                differences.push(difference);
                continue;
            }
            // The logs match this model, but the votes may come from a later one.
            let earliest_for_votes =
                state_number.max(self.count_states_before(self.acknowledged_votes_seq));
            let model_with_votes = self
                .allowed_models()
                .skip(earliest_for_votes)
                .find(|later| later.votes_match(&wal.recovered_groups))
                .expect("the recovered votes are not older than the acknowledged ones");
            let mut model = model.clone();
            for (id, group) in &model_with_votes.groups {
                let hard_state = &mut model.groups.entry(*id).or_default().hard_state;
                (hard_state.term, hard_state.vote) = term_and_vote(group.hard_state);
            }
            return model;
        }
        panic!("recovery invented data, or lost acknowledged data: {differences:#?}");
    }

    fn assert_reads_return_latest_entries(&self) {
        if self.wal().failure().is_some() {
            return; // A failed WAL may lack submitted entries. `perform` returns the failure.
        }
        let logs = self.wal().logs().into_iter();
        for (group, log) in logs.filter(|(_, log)| log.first_index <= log.last_index) {
            // The model never compacts, so its entries start at log index 1.
            let entries = &self.latest_model().group(group).entries;
            let expected = entries[log.first_index as usize - 1..].concat();
            match self.wal().read_entries(group, log.first_index..=u64::MAX) {
                Ok(read) => assert!(read == expected, "{log:?}"),
                Err(WalError::Io { .. }) => {} // The test has injected a disk fault.
                Err(error) => panic!("{log:?}: {error}"),
            }
        }
    }

    fn submit(&mut self, batch: impl Into<Batch>) -> Result<(), WalError> {
        let batch = batch.into();
        // Any prefix of the batch's entries may survive a crash.
        let mut partial_states = self.latest_model().states_while_applying(&batch);
        let complete_state = partial_states.pop().unwrap();
        let seq = self.wal().try_submit(batch)?;
        for model in partial_states {
            self.allow_state(model, None);
        }
        self.allow_state(complete_state, Some(seq));
        Ok(())
    }

    /// Returns the term for new entries, which is 1 if the group has not voted yet.
    fn term(&self, group: u32) -> u64 {
        self.latest_model().group(group).hard_state.term.max(1)
    }

    fn commit_index(&self, group: u32) -> u64 {
        self.latest_model().group(group).hard_state.commit
    }

    fn current_hard_state(&self, group: u32) -> GroupHardState {
        let HardState { term, vote, commit } = self.latest_model().group(group).hard_state;
        hard_state(group)
            .term(term)
            .vote_for(vote.map_or(0, u64::from))
            .commit(commit)
    }

    fn next_entries(&self, group: u32, count: u64) -> Entries {
        let last = self.latest_model().last_index(group);
        entries(group, last + 1..=last + count).term(self.term(group))
    }

    fn next_vote(&self, group: u32) -> GroupHardState {
        let term = self.term(group) + 1;
        let arbitrary_candidate = 1 + term % 3;
        self.current_hard_state(group)
            .term(term)
            .vote_for(arbitrary_candidate)
    }

    fn next_configuration(&self, group: u32, bytes: usize) -> Configuration {
        configuration(group, &vec![b'c'; bytes]).at_index(self.latest_model().last_index(group))
    }

    fn multi_group_batch(&self, payload_bytes: usize) -> Batch {
        let group_1_entries = self.next_entries(GROUP_1, 2).payload_bytes(payload_bytes);
        let group_2_entries = self.next_entries(GROUP_2, 3).payload_bytes(payload_bytes);
        let arbitrary_conf_size = payload_bytes % 50;
        let last_index = group_1_entries.last_position().index;
        group_1_entries
            .and(group_2_entries)
            .and(self.next_vote(GROUP_3))
            .and(self.current_hard_state(GROUP_1).commit(last_index))
            .and(self.next_configuration(GROUP_2, arbitrary_conf_size))
    }

    fn commit(&mut self, group: u32, entries_left: u64) -> Result<(), WalError> {
        let index = self
            .latest_model()
            .last_index(group)
            .saturating_sub(entries_left);
        let index = index.max(self.commit_index(group));
        self.submit(self.current_hard_state(group).commit(index))
    }

    fn compact(&mut self, group: u32, entries_kept: u64) {
        let last_indexes = self.allowed_models().map(|model| model.last_index(group));
        let last_durable_index = last_indexes.min().unwrap();
        let index = last_durable_index.saturating_sub(entries_kept);
        let highest = self.compacted_through.entry(group).or_default();
        *highest = index.max(*highest);
        self.wal().compact_through(group, index);
    }

    /// Compacted and committed entries are never replaced.
    fn first_replaceable_index(&self, group: u32) -> u64 {
        let discardable = self.discardable_through(self.latest_model(), group);
        discardable.max(self.commit_index(group)) + 1
    }

    fn replace_suffix(&mut self, group: u32, removed: u64, appended: u64) -> Result<(), WalError> {
        let first = (self.latest_model().last_index(group) + 1).saturating_sub(removed);
        let first = first.max(self.first_replaceable_index(group));
        // In Raft, entries are replaced only by the leader of a newer term.
        self.submit(self.next_vote(group))?;
        let replacement = entries(group, first..=first + appended - 1);
        let arbitrary_size = 40;
        self.submit(
            replacement
                .term(self.term(group))
                .payload_bytes(arbitrary_size),
        )
    }

    fn install_snapshot(
        &mut self,
        group: u32,
        offset_from_last_index: i64,
        matches_log: bool,
    ) -> Result<(), WalError> {
        // The WAL rejects a snapshot that is older than the start of the log.
        let lowest_index = self.discardable_through(self.latest_model(), group).max(1);
        let last_index = self.latest_model().last_index(group);
        let index = last_index
            .saturating_add_signed(offset_from_last_index)
            .max(lowest_index);
        match self.latest_model().group(group).base_at(index) {
            Some(base) if matches_log => self.rebase(group, base),
            _ => {
                // A snapshot from a new term matches no entry of the log. It must contradict
                // neither the start of the log nor a committed entry, so it goes after both.
                let index = index
                    .max(lowest_index + 1)
                    .max(self.first_replaceable_index(group));
                self.submit(self.next_vote(group))?;
                let base = entry(group, index).term(self.term(group)).last_position();
                self.rebase(group, base)
            }
        }
    }

    /// Makes the log start after `base`.
    fn rebase(&mut self, group: u32, base: Base) -> Result<(), WalError> {
        let arbitrary_bytes = vec![b's'; base.index as usize % 40];
        let conf = configuration(group, &arbitrary_bytes).at_index(base.index);
        let seq = self.wal().rebase(group, base, Some(&conf))?;
        let mut model = self.latest_model().clone();
        model.rebase(group, base, Some(&conf));
        self.allow_state(model, Some(seq));
        Ok(())
    }

    /// Removes the group while another group keeps writing. Waits until the removal is durable,
    /// because the WAL accepts no submissions for the group before then.
    fn remove_group(&mut self, group: u32) -> Result<(), WalError> {
        let seq = self.wal().remove_group(group)?;
        let mut model = self.latest_model().clone();
        model.groups.remove(&group);
        self.allow_state(model, Some(seq));
        let other_group = if group == GROUP_3 { GROUP_1 } else { group + 1 };
        self.submit(self.next_entries(other_group, 2).payload_bytes(50))?;
        while !self.wal().is_durable(seq) {
            let found_work = self.wal().step();
            if !found_work {
                // The removal is stuck, because the WAL has failed or is waiting for disk space.
                return self.wal().failure().map_or(Ok(()), Err);
            }
        }
        self.compacted_through.remove(&group);
        Ok(())
    }
}

/// Runs `scenario` once for each of the first `operations` file system calls, on a new disk on
/// which that call and all later ones fail. The scenario gets a driver that is not open yet, and a
/// seed for `restart_after_power_loss`.
pub fn with_power_loss_at_each_operation(operations: u64, scenario: impl Fn(&mut WalDriver, u64)) {
    for operation in 1..=operations {
        let mut driver = WalDriver::new(&MemoryFileSystem::new());
        driver.disk.fail_at(operation, Fault::PowerLoss);
        let seed = operation;
        let outcome = catch_unwind(AssertUnwindSafe(|| scenario(&mut driver, seed)));
        assert!(outcome.is_ok(), "power loss at operation {operation}");
    }
}

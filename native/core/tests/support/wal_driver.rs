//! Runs actions on a WAL, crashes it, and checks the recovered state against a model.
//!
//! The recovered state must be a prefix of the submitted records (encoded log entries), and contain
//! everything that was *acknowledged*, that is, reported as durable. Votes may be newer than that
//! prefix, because the WAL writes them before queued records.
//!
//! A *rebase* makes a group's log start after a *base*, the last entry that a snapshot covers.

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

use eraft_core::record;
use eraft_core::sys::{Fault, MemoryFileSystem};
use eraft_core::wal::{Base, Batch, GroupState, HardState, Wal, WalError};

pub use super::wal_actions::*;

use super::wals::{self, Model};

pub struct WalDriver {
    pub fs: MemoryFileSystem,
    pub wal: Option<Wal>,
    /// The states that recovery may produce: the acknowledged state, then one for each record or
    /// batch submitted since.
    history: VecDeque<Model>,
    /// The WAL sequence number and the position in `history` of each unacknowledged submission.
    pending_seqs: VecDeque<(u64, usize)>,
    /// Like `pending_seqs`, for the submissions whose votes are unacknowledged.
    pending_vote_seqs: VecDeque<(u64, usize)>,
    /// The last position in `history` whose votes are acknowledged.
    acked_votes_position: usize,
    /// For each group, the highest index up to which compaction was requested.
    compacted_up_to: BTreeMap<u32, u64>,
    /// Differs for each `open`, so that the WAL can tell new data from stale bytes in a reused
    /// file.
    salt: u64,
}

impl WalDriver {
    pub fn new(fs: MemoryFileSystem) -> Self {
        Self {
            fs,
            wal: None,
            history: [Model::default()].into(),
            pending_seqs: VecDeque::new(),
            pending_vote_seqs: VecDeque::new(),
            acked_votes_position: 0,
            compacted_up_to: BTreeMap::new(),
            salt: 0,
        }
    }

    /// Opens the WAL and checks the recovered state. Returns the WAL's error if it cannot be
    /// opened.
    pub fn open(&mut self) -> Result<(), WalError> {
        self.salt += 1;
        let (wal, states) = wals::open(&self.fs, self.salt)?;
        let recovered = self.find_recovered_model(&wal, &states);
        self.history = [recovered].into();
        self.pending_seqs.clear();
        self.pending_vote_seqs.clear();
        self.acked_votes_position = 0;
        self.wal = Some(wal);
        Ok(())
    }

    /// Returns the model that matches the recovered state. Panics if there is none.
    fn find_recovered_model(&self, wal: &Wal, states: &[GroupState]) -> Model {
        let mut reasons = Vec::new();
        for state in states {
            let base_indexes = self
                .history
                .iter()
                .map(|model| model.latest_base_index(state.group));
            // Only a compaction or a rebase may have removed entries from the start of the log.
            let truncated = self.compacted_up_to.get(&state.group).copied();
            let truncated = truncated.max(base_indexes.max()).unwrap_or(0);
            assert!(
                state.compacted_index <= truncated,
                "{state:?}, but the log was truncated only up to {truncated}"
            );
        }
        for (position, model) in self.history.iter().enumerate() {
            if let Err(reason) = model.matches(wal, states) {
                reasons.push(reason);
                continue;
            }
            // The log matches this model, but the votes may come from a later one.
            let mut later_models = self
                .history
                .iter()
                .skip(position.max(self.acked_votes_position));
            let vote_model = later_models
                .find(|model| model.votes_match(states))
                .expect("the recovered votes are not older than the acknowledged ones");
            let mut model = model.clone();
            for (group, state) in &vote_model.groups {
                let HardState { term, vote, .. } = state.hard_state;
                let hard_state = &mut model.groups.entry(*group).or_default().hard_state;
                (hard_state.term, hard_state.vote) = (term, vote);
            }
            return model;
        }
        panic!("recovered data that was never submitted, or lost acknowledged data: {reasons:#?}");
    }

    fn latest(&self) -> &Model {
        self.history.back().expect("the history is never empty")
    }

    /// Returns the index of the last entry known to be durable.
    fn durable_last(&self, group: u32) -> u64 {
        let last_indexes = self.history.iter().map(|model| model.last(group));
        last_indexes.min().expect("the history is never empty")
    }

    /// Drops the models that precede the acknowledged state, because recovery must no longer
    /// produce them.
    fn acknowledge(&mut self) {
        let wal = self.wal.as_ref().expect("open");
        let mut obsolete_count = 0;
        while let Some(&(_, position)) = self
            .pending_seqs
            .front()
            .filter(|(seq, _)| *seq <= wal.durable_seq())
        {
            obsolete_count = position;
            self.pending_seqs.pop_front();
        }
        while let Some(&(_, position)) = self
            .pending_vote_seqs
            .front()
            .filter(|(seq, _)| *seq <= wal.durable_votes_seq())
        {
            self.acked_votes_position = position;
            self.pending_vote_seqs.pop_front();
        }
        self.history.drain(..obsolete_count);
        self.acked_votes_position = self.acked_votes_position.saturating_sub(obsolete_count);
        for (_, position) in self
            .pending_seqs
            .iter_mut()
            .chain(&mut self.pending_vote_seqs)
        {
            *position = position.saturating_sub(obsolete_count);
        }
    }

    /// Checks that reads from the open WAL return the latest submitted records, also those that
    /// were evicted from memory.
    fn check_reads(&self) {
        let wal = self.wal.as_ref().expect("open");
        if wal.failure().is_some() {
            return;
        }
        for group in wal
            .status()
            .groups
            .iter()
            .filter(|group| group.first_index <= group.last_index)
        {
            let entries = &self.latest().groups[&group.group].entries;
            let expected = entries[group.first_index as usize - 1..].concat();
            // Reads to the end of the log, with no byte limit. An injected disk fault may fail the
            // read.
            match wal.read(group.group, group.first_index, u64::MAX, usize::MAX) {
                Ok(read) => assert!(read == expected, "{group:?}"),
                Err(error) => assert!(matches!(error, WalError::Io { .. }), "{group:?}: {error}"),
            }
        }
    }

    fn submit(&mut self, batch: Batch) -> Result<(), WalError> {
        let mut model = self.latest().clone();
        let mut models = Vec::new();
        for record_view in record::records(&batch.records).map(Result::unwrap) {
            model.push(record_view);
            models.push(model.clone());
        }
        model.apply_hard_states_and_confs(&batch);
        models.push(model);
        let seq = self.wal.as_ref().expect("open").submit(batch)?;
        self.history.extend(models);
        self.pending_seqs.push_back((seq, self.history.len() - 1));
        self.pending_vote_seqs
            .push_back((seq, self.history.len() - 1));
        Ok(())
    }

    fn term(&self, group: u32) -> u64 {
        self.latest()
            .groups
            .get(&group)
            .map_or(1, |group| group.hard_state.term.max(1))
    }

    fn hard_state(&self, group: u32) -> HardState {
        self.latest()
            .groups
            .get(&group)
            .map_or(HardState::default(), |group| group.hard_state)
    }

    fn records_batch(&self, group: u32, first: u64, count: u64, bytes: usize) -> Batch {
        let term = self.term(group);
        let records =
            (first..first + count).flat_map(|index| wals::entry(group, index, term, bytes));
        Batch {
            records: records.collect(),
            ..Batch::default()
        }
    }

    /// Returns a batch with a vote in the next term, for one of nodes 1 to 3.
    fn next_vote_batch(&self, group: u32) -> Batch {
        let HardState { commit, .. } = self.hard_state(group);
        let term = self.term(group) + 1;
        wals::hard_state(group, term, /* voted for */ 1 + term % 3, commit)
    }

    /// Opens the WAL and performs the actions, stopping at the first failure.
    pub fn run(&mut self, actions: &[Action]) {
        if self.open().is_ok() {
            let _ = actions.iter().try_for_each(|action| self.perform(action));
        }
    }

    /// Performs one action and returns the WAL's error, if any. After an error, call `open` again
    /// or stop.
    pub fn perform(&mut self, action: &Action) -> Result<(), WalError> {
        match *action {
            Action::Append {
                group,
                count,
                bytes,
            } => {
                self.submit(self.records_batch(
                    group,
                    self.latest().last(group) + 1,
                    count,
                    bytes,
                ))?;
            }
            Action::Replace { group, back, count } => self.replace(group, back, count)?,
            Action::Vote { group } => self.submit(self.next_vote_batch(group))?,
            Action::Commit { group, back } => {
                let HardState { term, vote, commit } = self.hard_state(group);
                let commit = commit.max(self.latest().last(group).saturating_sub(back));
                self.submit(wals::hard_state(group, term, vote, commit))?;
            }
            Action::Conf { group, bytes } => {
                // The group, the log index, and arbitrary bytes as the encoded configuration.
                let conf = (group, self.latest().last(group), vec![7; bytes]);
                self.submit(Batch {
                    confs: vec![conf],
                    ..Batch::default()
                })?;
            }
            Action::Mixed { bytes } => self.submit_mixed_batch(bytes)?,
            Action::Compact { group, back } => {
                let index = self.durable_last(group).saturating_sub(back);
                let compacted = self.compacted_up_to.entry(group).or_default();
                *compacted = index.max(*compacted);
                self.wal.as_ref().expect("open").compact(group, index);
            }
            Action::Rebase {
                group,
                offset,
                keep,
            } => self.rebase(group, offset, keep)?,
            Action::Forget { group } => self.remove_group(group)?,
            Action::Step { count } => {
                (0..count).for_each(|_| _ = self.wal.as_ref().expect("open").step())
            }
            Action::RunUntilIdle => {
                wals::run_until_idle(self.wal.as_ref().expect("open"));
                self.check_reads();
            }
            Action::Reopen => {
                self.wal.as_ref().expect("open").close()?;
                self.acknowledge();
                self.restart(self.fs.clone())?;
            }
            Action::Kill => self.restart(self.fs.clone())?,
            Action::PowerLoss { seed } => self.restart(self.fs.crash(seed))?,
        }
        self.acknowledge();
        self.wal
            .as_ref()
            .expect("open")
            .failure()
            .map_or(Ok(()), Err)
    }

    /// Reopens the WAL on `fs`, which must contain everything acknowledged so far.
    pub fn restart(&mut self, fs: MemoryFileSystem) -> Result<(), WalError> {
        self.wal = None;
        self.fs = fs;
        self.open()
    }

    /// Cuts the power, cuts it again during recovery, and then recovers twice. The last recovery
    /// must not lose anything that the one before it reported.
    pub fn crash_while_recovering(&mut self, seed: u64) {
        let fs = self.fs.crash(seed);
        // The power fails at one of the first 40 disk operations of the recovery.
        fs.fail_at(1 + seed % 40, Fault::PowerLoss);
        // Bit 40 keeps this salt distinct from the small values of `self.salt`.
        let _ = wals::open(&fs, seed | 1 << 40);
        self.restart(fs.crash(seed + 1))
            .expect("the second recovery succeeds");
        self.restart(self.fs.crash(seed + 2))
            .expect("the third recovery succeeds");
    }

    /// Replaces a suffix of the log with entries of a new term. Compacted and committed entries are
    /// never replaced.
    fn replace(&mut self, group: u32, back: u64, count: u64) -> Result<(), WalError> {
        let compacted = self.compacted_up_to.get(&group).copied().unwrap_or(0);
        let commit = self.hard_state(group).commit;
        let compacted = compacted.max(self.latest().latest_base_index(group));
        let first = (self.latest().last(group) + 1).saturating_sub(back);
        let first = first.max(compacted.max(commit) + 1);
        self.submit(self.next_vote_batch(group))?;
        self.submit(self.records_batch(group, first, count, /* payload size */ 40))
    }

    /// Performs `Action::Rebase`. The new base is `offset` entries from the end of the log. With
    /// `keep`, it matches the entry at that index, if any, so the later entries are kept.
    fn rebase(&mut self, group: u32, offset: i64, keep: bool) -> Result<(), WalError> {
        let compacted = self.compacted_up_to.get(&group).copied().unwrap_or(0);
        let lowest_index = compacted.max(self.latest().latest_base_index(group)).max(1);
        let index = self.latest().last(group).saturating_add_signed(offset);
        let model_group = self.latest().groups.get(&group);
        let existing =
            model_group.and_then(|model_group| model_group.base_at(index.max(lowest_index)));
        let base = match existing.filter(|_| keep) {
            Some(existing) => existing,
            None => {
                // A term newer than that of every stored entry makes the base conflict with the
                // log.
                let index = index.max(lowest_index.max(self.hard_state(group).commit) + 1);
                self.submit(self.next_vote_batch(group))?;
                let term = self.term(group);
                // A base also has the timestamp of its entry and the next key-value revision.
                // Use the values that `wals::entry` would give this entry.
                let (time, next_revision) = (term * 1000 + index, index * 2 + 2);
                Base {
                    index,
                    term,
                    time,
                    next_revision,
                }
            }
        };
        // The WAL does not interpret a configuration, so its bytes are arbitrary.
        let conf = Some((base.index, vec![5; base.index as usize % 40]));
        let mut model = self.latest().clone();
        model.rebase(group, base, conf.clone());
        let Base {
            index,
            term,
            time,
            next_revision,
        } = base;
        let wal = self.wal.as_ref().expect("open");
        let seq = wal.rebase(group, index, term, time, next_revision, conf)?;
        self.history.push_back(model);
        let position = self.history.len() - 1;
        self.pending_seqs.push_back((seq, position));
        self.pending_vote_seqs.push_back((seq, position));
        Ok(())
    }

    /// Performs `Action::Forget`: removes the group while another group keeps writing. Waits until
    /// the removal is durable, because the WAL accepts no submissions for the group before then.
    fn remove_group(&mut self, group: u32) -> Result<(), WalError> {
        let mut model = self.latest().clone();
        model.groups.remove(&group);
        let seq = self.wal.as_ref().expect("open").remove_group(group)?;
        self.history.push_back(model);
        let position = self.history.len() - 1;
        self.pending_seqs.push_back((seq, position));
        self.pending_vote_seqs.push_back((seq, position));
        // The next of groups 1 to 3.
        let other = group % 3 + 1;
        let first = self.latest().last(other) + 1;
        self.submit(self.records_batch(other, first, /* count */ 2, /* bytes */ 50))?;
        let wal = self.wal.as_ref().expect("open");
        while wal.durable_seq() < seq {
            if !wal.step() {
                return wal.failure().map_or(Ok(()), Err);
            }
        }
        self.compacted_up_to.remove(&group);
        Ok(())
    }

    /// Submits one batch with records of groups 1 and 2, a vote of group 3, a commit index of group
    /// 1 and a configuration of group 2.
    fn submit_mixed_batch(&mut self, bytes: usize) -> Result<(), WalError> {
        let mut batch = self.records_batch(1, self.latest().last(1) + 1, 2, bytes);
        let second = self.records_batch(2, self.latest().last(2) + 1, 3, bytes);
        batch.records.extend(second.records);
        batch.hard_states = self.next_vote_batch(3).hard_states;
        let HardState { term, vote, .. } = self.hard_state(1);
        let commit = self.latest().last(1) + 2;
        batch
            .hard_states
            .push((1, HardState { term, vote, commit }));
        batch.confs = vec![(2, self.latest().last(2), vec![9; bytes % 50])];
        self.submit(batch)
    }
}

/// Runs `scenario` once for each disk operation in `1..=operations`, on a disk that loses power at
/// that operation.
pub fn power_loss_at_every_operation(operations: u64, scenario: impl Fn(&mut WalDriver, u64)) {
    for operation in 1..=operations {
        let fs = MemoryFileSystem::new();
        fs.fail_at(operation, Fault::PowerLoss);
        let mut driver = WalDriver::new(fs);
        let outcome = catch_unwind(AssertUnwindSafe(|| scenario(&mut driver, operation)));
        assert!(outcome.is_ok(), "power loss at operation {operation}");
    }
}

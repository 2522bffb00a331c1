//! The actions that a randomized test performs on a WAL, and two ways to generate them: the
//! `any_...` strategies for proptest, and `Prng` for tests that repeat one fixed list of actions.

use proptest::prelude::*;

/// One action on a WAL that Raft groups 1 to 3 share. The WAL has no threads, so writes stay queued
/// until an action such as `RunSteps` does its background work. `WalDriver` (wal_driver.rs)
/// performs the actions, and clamps each count and offset to what is valid for the current log.
#[derive(Clone, Debug)]
pub enum Action {
    /// Appends `count` entries, each with a payload of `payload_bytes`.
    Append {
        group: u32,
        count: u64,
        payload_bytes: usize,
    },
    /// Replaces the last entries of the log with entries of a newer term.
    ReplaceSuffix {
        group: u32,
        removed_count: u64,
        appended_count: u64,
    },
    VoteInNewTerm {
        group: u32,
    },
    /// Saves a commit index that is `entries_left_uncommitted` before the end of the log.
    Commit {
        group: u32,
        entries_left_uncommitted: u64,
    },
    /// Saves a Raft membership configuration that is `bytes` long.
    SaveConfiguration {
        group: u32,
        bytes: usize,
    },
    /// Submits entries, hard states and a configuration of several groups in one batch.
    MultiGroupBatch {
        payload_bytes: usize,
    },
    /// Lets the WAL discard the group's durable entries, except the last `durable_entries_kept`.
    Compact {
        group: u32,
        durable_entries_kept: u64,
    },
    /// Makes the log start after a snapshot, whose index is the log's last index plus the offset.
    InstallSnapshot {
        group: u32,
        offset_from_last_index: i64,
        /// Whether the snapshot has the term of the log's entry at its index. If so, the later
        /// entries are kept. Otherwise the whole log is discarded. A snapshot beyond the end of the
        /// log never matches, whatever this field says.
        matches_log: bool,
    },
    /// Deletes the group's log and hard state. A later write creates the group again.
    RemoveGroup {
        group: u32,
    },
    /// Performs `count` units of the WAL's background work, such as one write and its sync.
    RunSteps {
        count: u8,
    },
    RunUntilIdle,
    CloseAndReopen,
    /// Kills only the process, so unsynced writes survive.
    KillAndReopen,
    /// Cuts the power and reopens the WAL. The seed decides which unsynced writes survive.
    PowerLoss {
        seed: u64,
    },
}

pub fn any_group() -> impl Strategy<Value = u32> {
    1u32..=3
}

pub fn any_restart() -> impl Strategy<Value = Action> {
    prop_oneof![
        any::<u64>().prop_map(|seed| Action::PowerLoss { seed }),
        Just(Action::KillAndReopen),
        Just(Action::CloseAndReopen),
    ]
}

pub fn any_snapshot_install() -> impl Strategy<Value = Action> {
    let fields = (any_group(), -20i64..20, any::<bool>());
    fields.prop_map(
        |(group, offset_from_last_index, matches_log)| Action::InstallSnapshot {
            group,
            offset_from_last_index,
            matches_log,
        },
    )
}

/// A SplitMix64 generator. The same seed produces the same actions.
pub struct Prng(u64);

impl Prng {
    pub fn from_seed(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns a number in `0..bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    fn random_group(&mut self) -> u32 {
        1 + self.below(3) as u32
    }

    /// Returns any action except a snapshot install, a group removal or a restart.
    pub fn basic_action(&mut self) -> Action {
        let group = self.random_group();
        match self.below(16) {
            0..=4 => Action::Append {
                group,
                count: 1 + self.below(6),
                payload_bytes: self.below(300) as usize,
            },
            // This append takes several disk writes, because the tests limit each write to 1 KiB.
            5 => Action::Append {
                group,
                count: 20,
                payload_bytes: 60,
            },
            6 => Action::ReplaceSuffix {
                group,
                removed_count: self.below(9),
                appended_count: 1 + self.below(6),
            },
            7 => Action::VoteInNewTerm { group },
            8 => Action::Commit {
                group,
                entries_left_uncommitted: self.below(20),
            },
            9 => Action::SaveConfiguration {
                group,
                bytes: self.below(60) as usize,
            },
            10 => Action::MultiGroupBatch {
                payload_bytes: self.below(200) as usize,
            },
            11 => Action::Compact {
                group,
                durable_entries_kept: self.below(15),
            },
            12 | 13 => Action::RunSteps {
                count: 1 + self.below(3) as u8,
            },
            _ => Action::RunUntilIdle,
        }
    }

    pub fn action_including_snapshots(&mut self) -> Action {
        if !self.one_in(8) {
            return self.basic_action();
        }
        Action::InstallSnapshot {
            group: self.random_group(),
            // From -16 to 7, so most snapshots end inside the log.
            offset_from_last_index: self.below(24) as i64 - 16,
            matches_log: !self.one_in(3),
        }
    }

    pub fn action_including_snapshots_and_removals(&mut self) -> Action {
        if !self.one_in(12) {
            return self.action_including_snapshots();
        }
        Action::RemoveGroup {
            group: self.random_group(),
        }
    }
}

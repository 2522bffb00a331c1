//! The actions that the test driver performs on a WAL, and a seeded generator for them.

/// One action of a WAL test. `group` is a Raft group from 1 to 3, and `back` counts entries from
/// the end of its log. The driver clamps the numbers to values that are valid when the action runs.
#[derive(Clone, Debug)]
pub enum Action {
    /// Appends `count` entries with a payload of `bytes` bytes each.
    Append {
        group: u32,
        count: u64,
        bytes: usize,
    },
    /// Replaces the last `back` entries with `count` entries of a newer term.
    Replace {
        group: u32,
        back: u64,
        count: u64,
    },
    /// Votes in a new term.
    Vote {
        group: u32,
    },
    /// Raises the commit index to `back` entries before the last one.
    Commit {
        group: u32,
        back: u64,
    },
    /// Saves a Raft configuration of `bytes` bytes.
    Conf {
        group: u32,
        bytes: usize,
    },
    /// Submits log entries, hard states and a configuration of several groups in one batch. `bytes`
    /// sets the payload size of the entries.
    Mixed {
        bytes: usize,
    },
    /// Compacts the log up to `back` entries before the last durable one.
    Compact {
        group: u32,
        back: u64,
    },
    /// Installs a snapshot: the log then starts after the snapshot's index.
    Rebase {
        group: u32,
        /// The snapshot's index, relative to the log's last index.
        offset: i64,
        /// If true and the log has an entry at that index, the snapshot gets that entry's term, so
        /// later entries are kept. Otherwise the whole log is discarded.
        keep: bool,
    },
    /// Removes the group from the WAL. Later actions may create it again.
    Forget {
        group: u32,
    },
    /// Performs `count` units of the WAL's background work, such as one write and its sync.
    Step {
        count: u8,
    },
    RunUntilIdle,
    /// Closes the WAL cleanly and reopens it.
    Reopen,
    /// Kills the process. The machine keeps running, so unsynced writes survive.
    Kill,
    /// Cuts the power. Unsynced writes may be lost or torn.
    PowerLoss {
        /// Decides which writes survive.
        seed: u64,
    },
}

/// A SplitMix64 generator. The same seed produces the same actions.
pub struct Prng(pub u64);

impl Prng {
    /// Returns a number in `0..bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % bound
    }

    /// Like `action`, but occasionally returns a `Rebase`.
    pub fn action_or_rebase(&mut self) -> Action {
        if self.below(8) > 0 {
            return self.action();
        }
        Action::Rebase {
            group: 1 + self.below(3) as u32,
            offset: self.below(24) as i64 - 16,
            keep: self.below(3) > 0,
        }
    }

    /// Like `action_or_rebase`, but occasionally returns a `Forget`.
    pub fn action_including_removals(&mut self) -> Action {
        if self.below(12) > 0 {
            return self.action_or_rebase();
        }
        Action::Forget {
            group: 1 + self.below(3) as u32,
        }
    }

    /// Returns a random action that does not restart the WAL.
    pub fn action(&mut self) -> Action {
        let group = 1 + self.below(3) as u32;
        match self.below(16) {
            0..=4 => {
                let (count, bytes) = (1 + self.below(6), self.below(300) as usize);
                Action::Append {
                    group,
                    count,
                    bytes,
                }
            }
            // A long run of entries, which needs several writes.
            5 => Action::Append {
                group,
                count: 20,
                bytes: 60,
            },
            6 => Action::Replace {
                group,
                back: self.below(9),
                count: 1 + self.below(6),
            },
            7 => Action::Vote { group },
            8 => Action::Commit {
                group,
                back: self.below(20),
            },
            9 => Action::Conf {
                group,
                bytes: self.below(60) as usize,
            },
            10 => Action::Mixed {
                bytes: self.below(200) as usize,
            },
            11 => Action::Compact {
                group,
                back: self.below(15),
            },
            12 | 13 => Action::Step {
                count: 1 + self.below(3) as u8,
            },
            _ => Action::RunUntilIdle,
        }
    }
}

//! Converts the WAL's in-memory state of one Raft group into the forms in which it is checkpointed
//! and reported to callers.

use super::group::GroupLog;
use super::items::CheckpointedGroup;
use super::types::{DurableGroup, GroupState, GroupStatus};

impl GroupLog {
    /// Returns the group's part of a checkpoint, a WAL write that stores the durable state of all
    /// groups. The caller supplies the last compacted entry, because a checkpoint may compact the
    /// log further than `self` records.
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
            // Two values that the next entry continues from: the replicated clock for key expiry,
            // and the counter that numbers key-value commands.
            last_time: self.persisted.last_time,
            next_revision: self.persisted.next_revision,
        }
    }

    /// Returns the group's index range, including entries that are not durable yet.
    pub fn status(&self, group_id: u32) -> GroupStatus {
        GroupStatus {
            group: group_id,
            first_index: self.first_index(),
            last_index: self.last_index(),
        }
    }

    /// Returns the group's hard state and index range as of the last completed fsync.
    pub fn durable_summary(&self) -> DurableGroup {
        DurableGroup {
            hard_state: self.persisted.hard_state,
            // `compacted` is the (index, term) of the last compacted entry.
            first_index: self.persisted.compacted.0 + 1,
            last_index: self.persisted.last_index,
            last_term: self.persisted.last_term,
        }
    }

    /// Returns the state that `Wal::open` reports for the group.
    pub fn recovered_state(&self, group_id: u32) -> GroupState {
        GroupState {
            group: group_id,
            hard_state: self.persisted.hard_state,
            compacted_index: self.compacted_index,
            compacted_term: self.compacted_term,
            last_index: self.last_index(),
            // (first index, term) for each run of entries with the same term.
            term_runs: self.term_runs.iter().copied().collect(),
            // The size of each entry in bytes.
            sizes: self
                .locations
                .iter()
                .map(|location| location.length)
                .collect(),
            last_time: self.persisted.last_time,
            next_revision: self.persisted.next_revision,
            conf: self
                .persisted
                .conf
                .as_ref()
                .map(|(index, conf)| (*index, conf.to_vec())),
            // The configuration changes that are still in the log and are newer than the saved
            // `conf`.
            conf_records: self.conf_records.clone(),
            // Set if corruption may have cost the group entries.
            damage: self.damage.clone(),
        }
    }
}

//! Converts a group's in-memory state into checkpoint items and public status types.

use super::group::GroupLog;
use super::items::CheckpointedGroup;
use super::types::{DurableGroup, GroupState, GroupStatus};

impl GroupLog {
    /// Returns the group's part of a checkpoint, the WAL frame that stores the durable state of all
    /// groups. The last compacted entry is an argument because the checkpoint itself may advance
    /// it.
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
            // The replicated clock for key expiry, and the key-value revision counter.
            last_time: self.persisted.last_time,
            next_revision: self.persisted.next_revision,
        }
    }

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
            term_runs: self.term_runs.iter().copied().collect(),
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
            // The configuration entries in the log after `conf`.
            conf_records: self.conf_records.clone(),
            damage: self.damage.clone(),
        }
    }
}

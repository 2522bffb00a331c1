//! Converts a group's in-memory state into checkpoint items and public status types.

use super::group::Group;
use super::items::GroupItem;
use super::types::{DurableGroup, GroupState, GroupStatus};

impl Group {
    /// Returns the group's item for a checkpoint with the given compaction point.
    pub fn item(&self, (compacted_index, compacted_term): (u64, u64)) -> GroupItem {
        GroupItem {
            hard_state: self.written.hard_state,
            compacted_index,
            compacted_term,
            last_index: self.written.last_index,
            last_term: self.written.last_term,
            last_time: self.written.last_time,
            next_revision: self.written.next_revision,
        }
    }

    pub fn status(&self, group: u32) -> GroupStatus {
        GroupStatus {
            group,
            first_index: self.first_index(),
            last_index: self.last_index(),
        }
    }

    /// See `Wal::durable_group`.
    pub fn durable(&self) -> DurableGroup {
        DurableGroup {
            hard_state: self.written.hard_state,
            first_index: self.written.compacted.0 + 1,
            last_index: self.written.last_index,
            last_term: self.written.last_term,
        }
    }

    /// Returns the state that `Wal::open` reports for the group.
    pub fn state(&self, group: u32) -> GroupState {
        GroupState {
            group,
            hard_state: self.written.hard_state,
            compacted_index: self.compacted_index,
            compacted_term: self.compacted_term,
            last_index: self.last_index(),
            term_runs: self.terms.iter().copied().collect(),
            sizes: self.entries.iter().map(|entry| entry.length).collect(),
            last_time: self.written.last_time,
            next_revision: self.written.next_revision,
            conf: self
                .written
                .conf
                .as_ref()
                .map(|(index, conf)| (*index, conf.to_vec())),
            conf_records: self.conf_records.clone(),
            damage: self.damage.clone(),
        }
    }
}

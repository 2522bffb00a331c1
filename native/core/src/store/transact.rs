//! The transact command. It takes effect only if all its conditions hold and all its operations
//! succeed.

use super::StoreError;
use super::burst::Burst;
use super::rows::{CONDITION_FAILED, OK, Outcome};
use crate::command::{Command, Commands, kind};

impl Burst<'_> {
    /// Executes a transaction, and consumes its conditions and operations from `parts`.
    pub(super) fn transact(
        &mut self,
        command: &Command<'_>,
        parts: &mut Commands<'_>,
        revision: u64,
    ) -> Result<(), StoreError> {
        let row = self.rows.transaction();
        let (mark, data) = (self.open.mark_keys(), self.rows.data().len());
        let (mut conditions, mut failed, mut operations) = (0, 0, 0);
        let mut outcome = Outcome::DONE;
        for part in parts.by_ref().take(command.parts as usize) {
            if part.is_condition() {
                outcome = self.work.refusal().unwrap_or(outcome);
                if outcome.status == OK {
                    failed += u16::from(!self.holds(&part, conditions)?);
                    conditions += 1;
                }
            } else if failed == 0 && outcome.status == OK {
                outcome = self.operate(&part, revision)?;
                outcome.number = operations;
                operations += 1;
            }
        }
        if failed > 0 && outcome.status == OK {
            outcome = Outcome::refused(CONDITION_FAILED);
        } else if failed > 0 {
            // The cost budget ran out before all conditions were checked.
            self.rows.forget_conditions(row, data);
            failed = 0;
        }
        if outcome.status == OK {
            outcome = Outcome::DONE;
        } else {
            self.open.undo_keys(mark);
        }
        self.rows.patch_transaction(row, failed, outcome);
        Ok(())
    }

    /// Checks one condition. If it fails, adds a result with the key's current entry.
    fn holds(&mut self, condition: &Command<'_>, position: u16) -> Result<bool, StoreError> {
        let current = self.look(condition.key)?;
        let entry = current.entry(&self.open.overlay);
        let holds = match condition.kind {
            kind::REVISION_IS => {
                entry.map_or(0, |(revision, _)| revision) == condition.number as u64
            }
            kind::VALUE_IS => entry.is_some_and(|(_, value)| value == condition.value),
            kind::EXISTS => entry.is_some(),
            kind::ABSENT => entry.is_none(),
            kind => unreachable!("parse_batch rejects conditions of kind {kind}"),
        };
        if !holds {
            self.rows.failed_condition(position, entry);
        }
        Ok(holds)
    }
}

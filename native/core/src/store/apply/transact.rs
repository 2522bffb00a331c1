//! The transact command: a list of conditions followed by a list of operations, like an etcd `Txn`
//! without an else branch. It takes effect only if all its conditions hold and all its operations
//! succeed.

use super::executor::Executor;
use super::results::{CONDITION_FAILED, OK, Outcome};
use crate::command::{Command, Commands, kind};
use crate::store::StoreError;

impl Executor<'_> {
    /// Executes a transaction, and consumes its conditions and operations from `sub_commands`. Its
    /// writes get the revision (version number) `revision`. If an operation fails, the `number`
    /// field of the result is that operation's index.
    pub(in crate::store) fn transact(
        &mut self,
        command: &Command<'_>,
        sub_commands: &mut Commands<'_>,
        revision: u64,
    ) -> Result<(), StoreError> {
        // Reserve the transaction's result, which `finish_transaction` fills in.
        let result_offset = self.result_builder.begin_transaction();
        // A failed transaction undoes its writes to keys and to their expiry timers. They are still
        // in memory, in `apply_batch`.
        let savepoint = self.apply_batch.data_and_timers_savepoint();
        let returned_value_bytes = self.result_builder.data().len();
        let (mut condition_count, mut failed_condition_count, mut operation_count) = (0, 0, 0);
        let mut outcome = Outcome::DONE;
        for sub_command in sub_commands
            .by_ref()
            .take(command.sub_command_count as usize)
        {
            if sub_command.is_condition() {
                // Stop checking conditions once the cost budget, the limit on a log entry's work,
                // is used up.
                if let Some(rejection) = self.budget.rejection() {
                    outcome = rejection;
                }
                if outcome.status == OK {
                    failed_condition_count +=
                        u16::from(!self.condition_holds(&sub_command, condition_count)?);
                    condition_count += 1;
                }
            } else if failed_condition_count == 0 && outcome.status == OK {
                outcome = self.execute_operation(&sub_command, revision)?;
                // The operation's index, in case it failed.
                outcome.number = operation_count;
                operation_count += 1;
            }
        }
        if failed_condition_count > 0 && outcome.status == OK {
            outcome = Outcome::rejected(CONDITION_FAILED);
        } else if failed_condition_count > 0 {
            // The cost budget ran out before all conditions were checked, so the list of failed
            // ones is incomplete. Report only the budget's rejection.
            self.result_builder
                .discard_conditions(result_offset, returned_value_bytes);
            failed_condition_count = 0;
        }
        if outcome.status == OK {
            // Clears the operation index in `outcome.number`.
            outcome = Outcome::DONE;
        } else {
            self.apply_batch.undo_data_and_timers(savepoint);
        }
        self.result_builder
            .finish_transaction(result_offset, failed_condition_count, outcome);
        Ok(())
    }

    /// Checks one condition. If it fails, adds a result with the key's current revision and value.
    fn condition_holds(
        &mut self,
        condition: &Command<'_>,
        condition_index: u16,
    ) -> Result<bool, StoreError> {
        // Reads the key, and charges the size of its value to the cost budget.
        let current = self.read_and_charge(condition.key)?;
        // `current` locates the value, in RocksDB or in the overlay of unwritten changes. `entry`
        // is its revision and bytes, or `None` if the key is absent.
        let entry = current.entry(&self.apply_batch.overlay);
        let condition_holds = match condition.kind {
            // As in etcd, an absent key has revision 0.
            kind::REVISION_IS => {
                entry.map_or(0, |(revision, _)| revision) == condition.number as u64
            }
            kind::VALUE_IS => entry.is_some_and(|(_, value)| value == condition.value),
            kind::EXISTS => entry.is_some(),
            kind::ABSENT => entry.is_none(),
            kind => unreachable!("parse_batch rejects conditions of kind {kind}"),
        };
        if !condition_holds {
            self.result_builder
                .push_failed_condition(condition_index, entry);
        }
        Ok(condition_holds)
    }
}

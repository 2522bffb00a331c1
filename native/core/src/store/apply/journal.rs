//! The journal command, which appends a value to a sequence of consecutively numbered keys.
//! Applications that run their own state machine on eraft (`ReplicatedStateMachine`) keep its input
//! in such a journal.

use super::executor::Executor;
use super::results::{OK, OVER_LIMIT, Outcome};
use crate::command::{Command, kind};
use crate::store::StoreError;

impl Executor<'_> {
    /// Increments the counter at `command.key`, and stores the value under the key `command.key +
    /// new count` (a big-endian u64). Rejects the command unless all possible numbered keys are in
    /// this shard.
    pub(in crate::store) fn journal(
        &mut self,
        command: &Command<'_>,
        revision: u64,
    ) -> Result<Outcome, StoreError> {
        let entry_key = |number: u64| [command.key, &number.to_be_bytes()].concat();
        if !self
            .context
            .descriptor
            .key_range
            .contains(&entry_key(u64::MAX))
        {
            return Ok(Outcome::rejected(OVER_LIMIT));
        }
        let increment_command = Command {
            kind: kind::INCREMENT,
            value: &[],
            number: 1,
            ..*command
        };
        let outcome = self.execute_operation(&increment_command, revision)?;
        // `outcome.number` is the new count.
        if outcome.status == OK {
            let key = entry_key(outcome.number as u64);
            self.apply_batch.overlay.put(&key, revision, command.value);
        }
        Ok(outcome)
    }
}

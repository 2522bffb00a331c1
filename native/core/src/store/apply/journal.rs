//! The journal command, which appends a value to a sequence of consecutively numbered keys.
//! Applications that run their own state machine on eraft (`ReplicatedStateMachine`) keep its input
//! in such a journal.

use super::executor::Executor;
use super::results::{OK, OVER_LIMIT, Outcome};
use crate::command::{Command, kind};
use crate::store::StoreError;

impl Executor<'_> {
    /// Increments the counter at `command.key`. Then stores the value under that key followed by
    /// the new count, as a big-endian u64. Both writes get `revision`, the command's version
    /// number.
    pub(in crate::store) fn journal(
        &mut self,
        command: &Command<'_>,
        revision: u64,
    ) -> Result<Outcome, StoreError> {
        let entry_key = |number: u64| [command.key, &number.to_be_bytes()].concat();
        // The counter and all its numbered keys must be in this shard, to be written atomically.
        let shard_range = &self.context.descriptor.key_range;
        if !shard_range.contains(&entry_key(u64::MAX)) {
            return Ok(Outcome::rejected(OVER_LIMIT));
        }
        let increment_command = Command {
            kind: kind::INCREMENT,
            value: &[],
            number: 1, // the amount to add
            ..*command
        };
        let outcome = self.execute_operation(&increment_command, revision)?;
        if outcome.status == OK {
            let new_count = outcome.number as u64;
            let key = entry_key(new_count);
            // The overlay buffers writes in memory until they are written to RocksDB.
            self.apply_batch.overlay.put(&key, revision, command.value);
        }
        Ok(outcome)
    }
}

//! The journal command, which numbers values consecutively in log order. Replicated state machines
//! read their input from a journal.

use super::StoreError;
use super::burst::Burst;
use super::rows::{OK, OVER_LIMIT, Outcome};
use crate::command::{Command, kind};

impl Burst<'_> {
    /// Increments the counter at the command's key. Then stores the value under that key followed
    /// by the new number, as a big-endian u64.
    pub(super) fn journal(
        &mut self,
        command: &Command<'_>,
        revision: u64,
    ) -> Result<Outcome, StoreError> {
        let entry = |number: u64| [command.key, &number.to_be_bytes()].concat();
        if !self.context.place.scope.contains(&entry(u64::MAX)) {
            return Ok(Outcome::refused(OVER_LIMIT));
        }
        let count = Command {
            kind: kind::INCREMENT,
            value: &[],
            number: 1,
            ..*command
        };
        let outcome = self.operate(&count, revision)?;
        if outcome.status == OK {
            let key = entry(outcome.number as u64);
            self.open.overlay.put(&key, revision, command.value);
        }
        Ok(outcome)
    }
}

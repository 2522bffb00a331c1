//! A journal: values that are numbered without gaps, in the order of the log. State machines of users are fed from one.

use super::StoreError;
use super::burst::Burst;
use super::rows::{OK, OVER_LIMIT, Outcome};
use crate::command::{Command, kind};

impl Burst<'_> {
    /// Increments the key, and puts the value under the key and its new number, u64 big-endian.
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

//! The row with the users of the cluster. What it says is a matter of `ts/kv`: here it is bytes with a revision.
//!
//! Unlike the other rows of the cluster it stands in the group's home, beside the sessions. So it can be there before the first split,
//! stays with the group at every split, and is in no range of keys and no history.

use super::StoreError;
use super::burst::Burst;
use super::encode::PageWriter;
use super::keys::{Stored, USERS, session_prefix};
use super::rows::Outcome;
use super::view::ReadView;
use crate::command::Command;

impl Burst<'_> {
    /// Replaces the row, if it has the revision that the command names. The number says whether it had.
    pub(super) fn replace_users(
        &mut self,
        command: &Command<'_>,
        revision: u64,
    ) -> Result<Outcome, StoreError> {
        if let Some(refused) = self.work.refusal() {
            return Ok(refused);
        }
        let written = self.open.users.find(USERS);
        let home = session_prefix(self.context.place.home.number());
        let current = self.fetch(written, home, USERS)?;
        let (found, value) = current.entry(&self.open.users).unwrap_or_default();
        self.work.found(value.len());
        let is_expected = found == command.number as u64;
        if is_expected {
            self.open.users.put(USERS, revision, command.value);
        }
        Ok(Outcome::number(is_expected.into()))
    }
}

/// A page with the row, or an empty one.
pub(super) fn users_page(view: &ReadView, keys_only: bool) -> Result<PageWriter, StoreError> {
    let mut page = PageWriter::default();
    if let Some(row) = view.get(&session_prefix(view.place().home.number()), USERS)? {
        let stored = Stored::open(&row)?;
        let value = if keys_only { &[] } else { stored.bytes };
        page.push(USERS, stored.revision, value);
    }
    Ok(page)
}

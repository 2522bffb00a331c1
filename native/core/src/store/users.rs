//! The row that holds the cluster's users. `ts/kv` defines its contents; the store treats it as
//! bytes with a revision.
//!
//! Unlike the other system keys, this row is in the group's session keyspace. It can therefore
//! exist before the first split, stays with the parent in every split, and appears in no key range
//! and no change log.

use super::StoreError;
use super::burst::Burst;
use super::encode::PageWriter;
use super::keys::{Stored, USERS, session_prefix};
use super::rows::Outcome;
use super::view::ReadView;
use crate::command::Command;

impl Burst<'_> {
    /// Replaces the row if its revision equals `command.number`. The result is 1 if the row was
    /// replaced, and 0 otherwise.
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

/// Returns a scan page that holds the users row, or an empty page if there is none.
pub(super) fn users_page(view: &ReadView, keys_only: bool) -> Result<PageWriter, StoreError> {
    let mut page = PageWriter::default();
    if let Some(row) = view.get(&session_prefix(view.place().home.number()), USERS)? {
        let stored = Stored::open(&row)?;
        let value = if keys_only { &[] } else { stored.bytes };
        page.push(USERS, stored.revision, value);
    }
    Ok(page)
}

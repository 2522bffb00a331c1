//! The coordinator's steps of a cross-shard transaction: import, decide and forget.

use std::sync::Arc;

use super::Answer;
use super::ledger::{LOANS_MAX, Loan};
use super::parcel::{Name, Parcel, items};
use crate::command::Command;
use crate::store::burst::Burst;

impl Burst<'_> {
    /// Imports a participant's read set. Succeeds only in the term of the leader that requested the
    /// lock, and only at a revision above all revisions of the locked keys.
    pub(super) fn borrow(&mut self, command: &Command<'_>, revision: u64) -> Answer {
        let Parcel {
            name,
            number: time,
            items,
            ..
        } = Parcel::decode(command.value)?;
        let borrowed = &self.open.loans.borrowed;
        let is_new = name.home() == self.context.group && !borrowed.contains_key(&name);
        let is_in_time = command.number as u64 == self.term && name.revision() < revision;
        if !is_new || !is_in_time || borrowed.len() >= LOANS_MAX {
            return None;
        }
        let loan = Loan::new(time, self.term, items.to_vec())?;
        Arc::make_mut(&mut self.open.loans)
            .borrowed
            .insert(name, Arc::new(loan));
        Some(Default::default())
    }

    /// Ends the use of the imported keys. Returns the requested chunk of the write set, and the
    /// highest revision in it. An unknown lock has an empty write set.
    pub(super) fn release(&mut self, command: &Command<'_>) -> Answer {
        let (name, number) = (Name(command.value.try_into().ok()?), command.number as u64);
        let in_use = self
            .open
            .loans
            .borrowed
            .get(&name)
            .filter(|loan| loan.stage != 0);
        if let Some(released) = in_use.map(|loan| loan.released()) {
            Arc::make_mut(&mut self.open.loans)
                .borrowed
                .insert(name, Arc::new(released));
        }
        let changes = self
            .open
            .loans
            .borrowed
            .get(&name)
            .and_then(|loan| loan.changes().get(number as usize..));
        let (next, count) = match changes {
            Some([next, rest @ ..]) => (&next[..], rest.len() as u32),
            _ => (&[][..], 0),
        };
        self.work.found(next.len());
        let highest = items(next).map(|item| item.entry.revision).max();
        Some((
            highest.unwrap_or(0),
            Parcel {
                name,
                number,
                count,
                items: next,
            }
            .encode(),
        ))
    }

    /// Deletes the coordinator's record of a lock, after all its keys are resolved.
    pub(super) fn forget(&mut self, command: &Command<'_>) -> Answer {
        let name = Name(command.value.try_into().ok()?);
        Arc::make_mut(&mut self.open.loans).borrowed.remove(&name);
        Some(Default::default())
    }
}

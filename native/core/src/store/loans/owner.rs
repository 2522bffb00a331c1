//! The participant's steps of a cross-shard transaction: prepare and resolve.

use std::sync::Arc;

use super::Answer;
use super::ledger::{LOANS_MAX, Loan};
use super::parcel::{ITEMS_BYTES_MAX, Item, Name, Parcel, State, items, wishes};
use crate::command::Command;
use crate::store::StoreError;
use crate::store::burst::Burst;
use crate::store::keys::NEVER;

impl Burst<'_> {
    /// Locks the longest prefix of the requested keys that is in this shard and fits into one
    /// payload, and returns the read set. Locks nothing if one of these keys is already locked.
    pub(super) fn lend(
        &mut self,
        command: &Command<'_>,
        revision: u64,
    ) -> Result<Answer, StoreError> {
        let name = Name::new(self.context.group, command.number as u32, revision);
        let (scope, mut entries, mut count) = (&self.context.place.scope, Vec::new(), 0);
        for (key, with_entry) in wishes(command.value).take_while(|(key, _)| scope.contains(key)) {
            if self.open.loans.is_lent(key) {
                return Ok(None);
            }
            let current = with_entry.then(|| self.look(key)).transpose()?;
            let item = match &current {
                Some(current) => Item::of(key, current.stored(&self.open.overlay)),
                None => Item::unseen(key),
            };
            if entries.len() + item.bytes() > ITEMS_BYTES_MAX || self.work.refusal().is_some() {
                break;
            }
            item.push_to(&mut entries);
            count += 1;
        }
        let loan = Loan::of_keys(0, items(&entries).map(|item| item.key));
        let Some(loan) = loan.filter(|_| self.open.loans.lent.len() < LOANS_MAX) else {
            return Ok(None);
        };
        Arc::make_mut(&mut self.open.loans)
            .lent
            .insert(name, Arc::new(loan));
        Ok(Some((
            revision,
            Parcel {
                name,
                number: self.time,
                count,
                items: &entries,
            }
            .encode(),
        )))
    }

    /// Applies one chunk of the write set to the locked keys of this shard, and unlocks them after
    /// the last chunk. Returns the end of this shard's range, where the next shard begins.
    ///
    /// SAFETY: any node may deliver a chunk, at any time and more than once.
    /// Claim:   each write is applied once, in order, and with a revision that this group has
    ///          already passed.
    /// Why:     a chunk is accepted only if it is the next one of a lock that still exists, and if
    ///          its revisions are below the current one. Lock ids are never reused.
    /// Tested:  tests/store/loans.rs
    pub(super) fn take_back(&mut self, command: &Command<'_>, revision: u64) -> Answer {
        let parcel = Parcel::decode(command.value)?;
        let done = Some((0, self.context.place.scope.end.clone()));
        let loan = self.open.loans.lent.get(&parcel.name);
        let Some(loan) = loan.filter(|loan| loan.stage <= parcel.number).cloned() else {
            return done;
        };
        if loan.stage < parcel.number
            || items(parcel.items).any(|item| item.entry.revision >= revision)
        {
            return None;
        }
        for item in items(parcel.items).filter(|item| loan.find(item.key).is_some()) {
            self.write_item(item);
        }
        let lent = &mut Arc::make_mut(&mut self.open.loans).lent;
        match parcel.count {
            0 => drop(lent.remove(&parcel.name)),
            _ => Arc::make_mut(lent.get_mut(&parcel.name)?).stage += 1,
        }
        done
    }

    pub(super) fn write_item(
        &mut self,
        Item {
            state,
            cause,
            key,
            entry,
        }: Item<'_>,
    ) {
        match state {
            State::Unseen => return,
            State::Absent => self.open.overlay.delete(key, entry.revision),
            State::Present | State::Touched => {
                self.open.overlay.put(key, entry.revision, entry.bytes)
            }
        }
        let write = self.open.overlay.last();
        (write.cause, write.is_touch) = (cause, state == State::Touched);
        match (state, entry.expires) {
            (State::Touched, NEVER) => self.open.timers.delete(key, NEVER),
            (_, expires) => self.let_expire(key, expires),
        }
    }
}

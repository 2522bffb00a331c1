//! Executes cross-shard batches, and decides which batches are blocked by transaction locks.
//!
//! A cross-shard command runs through the same code as any other command. First its imported
//! entries are staged in the overlay. After it has run, the overlay is rolled back, and each of its
//! writes is routed: a write to a local key goes into the overlay again, and a write to an imported
//! key goes into that lock's write set.

use std::sync::Arc;

use super::Loans;
use super::parcel::{Item, State, items};
use crate::command::{BatchView, Command, Commands, flag, kind};
use crate::store::burst::Burst;
use crate::store::rows::{OVER_LIMIT, Outcome, Rows, TOO_MUCH_WORK};
use crate::store::{Scope, StoreError};

/// If a command's writes exceed this size, only the last write of each key is kept. Every append,
/// even of one byte, counts as a write of the whole value.
const CHANGES_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The most bytes that a coordinator imports for one attempt (ts/kv/loans/attempt.ts). A command
/// that needs more fails with `OVER_LIMIT`, because a retry could not succeed.
const ENTRIES_BYTES_MAX: usize = 32 * 1024 * 1024;

impl Loans {
    /// Returns true if the batch uses a locked key, or is cross-shard and uses a remote key that is
    /// not imported.
    pub(in crate::store) fn holds_up(
        &self,
        batch: &BatchView<'_>,
        scope: &Scope,
        term: u64,
    ) -> bool {
        if !batch.wide && !self.has_lent() {
            return false;
        }
        let is_missing = |key: &[u8]| {
            batch.wide && !key.is_empty() && !scope.serves(key) && self.guest(key, term).is_none()
        };
        batch
            .commands()
            .any(|command| is_missing(command.key) || self.are_met_by(&command))
    }

    fn are_met_by(
        &self,
        &Command {
            kind, key, value, ..
        }: &Command<'_>,
    ) -> bool {
        match kind {
            kind::DELETE_RANGE => self.may_change_in(key, value, u64::MAX),
            kind::JOURNAL => self.may_change_in(key, &[key, &[u8::MAX]].concat(), u64::MAX),
            kind::EXPIRE | kind::KEEP | kind::LEND..=kind::FORGET => false,
            _ => self.is_lent(key),
        }
    }

    /// Returns results that mark the commands which use a locked key, so that the client can resend
    /// the others without waiting.
    pub(in crate::store) fn blame(&self, batch: &BatchView<'_>) -> Rows {
        let (mut rows, mut commands) = (Rows::default(), batch.commands());
        rows.begin_batch(true, false, batch.headers());
        while let Some(command) = commands.next() {
            let whole =
                std::iter::once(command).chain(commands.by_ref().take(command.parts.into()));
            rows.outcome(match whole.filter(|part| self.are_met_by(part)).count() {
                0 => Outcome::DONE,
                _ => Outcome::refused(TOO_MUCH_WORK),
            });
        }
        rows
    }
}

impl Burst<'_> {
    /// Executes one cross-shard command, and consumes its sub-commands from `parts`.
    pub(in crate::store) fn wide(
        &mut self,
        command: &Command<'_>,
        parts: &mut Commands<'_>,
        revision: u64,
    ) -> Result<(), StoreError> {
        let mark = self.open.mark_keys();
        self.guests_from = self.open.overlay.writes().len();
        let named = std::iter::once(*command).chain(parts.clone().take(command.parts.into()));
        let before = self.open.overlay.held_bytes();
        let refusal = named.filter_map(|part| self.lay_out(&part)).last();
        let is_too_much = self.open.overlay.held_bytes() - before >= ENTRIES_BYTES_MAX;
        let refusal = refusal.map(|refused| {
            if is_too_much {
                Outcome::refused(OVER_LIMIT)
            } else {
                refused
            }
        });
        let from = self.open.overlay.writes().len();
        match refusal {
            None => self.command(command, parts, revision)?,
            Some(refused) => {
                parts.take(command.parts.into()).for_each(drop);
                self.rows.outcome(refused);
            }
        }
        let changes = self.changes_from(from);
        self.open.undo_keys(mark);
        self.guests_from = usize::MAX;
        self.work.found(changes.len());
        items(&changes).for_each(|item| self.deliver(item));
        match self.context.mode.no_slowdown {
            true => self.work.check_inline(),
            false => Ok(()),
        }
    }

    /// Returns true if the current command may use `key`: it is either local and unlocked, or
    /// imported and staged.
    pub(in crate::store) fn reaches(&mut self, key: &[u8]) -> bool {
        match self.context.place.scope.serves(key) {
            true => !self.open.loans.is_lent(key),
            false => self
                .open
                .overlay
                .find(key)
                .is_some_and(|at| at >= self.guests_from),
        }
    }

    /// Converts a log time of this group to the log time of the group that serves `key`.
    pub(in crate::store) fn owners_time(&self, key: &[u8], time: u64) -> u64 {
        let guest = self.open.loans.guest(key, self.term);
        guest.map_or(time, |(_, loan, _)| {
            time.saturating_sub(self.time).saturating_add(loan.time)
        })
    }

    /// Stages the key's imported entry in the overlay, if `part` needs to read it. Returns a
    /// rejection if the command cannot run.
    fn lay_out(&mut self, part: &Command<'_>) -> Option<Outcome> {
        let is_blind =
            matches!(part.kind, kind::PUT | kind::DELETE) && part.flags & flag::PREVIOUS == 0;
        if is_blind || part.key.is_empty() || self.reaches(part.key) {
            return None;
        }
        let loans = self.open.loans.clone();
        let guest = loans.guest(part.key, self.term);
        let Some((_, loan, item)) = guest.filter(|(.., item)| item.state != State::Unseen) else {
            // The key was locked without its value, because other commands filled the read set.
            return Some(Outcome::refused(TOO_MUCH_WORK));
        };
        if let Some(refused) = self.work.refusal() {
            return Some(refused);
        }
        self.work.found(item.entry.bytes.len());
        self.write_item(item.shifted(loan.time, self.time));
        None
    }

    /// Encodes the overlay's writes from `first_write` on as items.
    fn changes_from(&mut self, from: usize) -> Vec<u8> {
        let overlay = &self.open.overlay;
        let mut changes: Vec<_> = overlay.writes()[from..]
            .iter()
            .map(|write| {
                let mut item = Item::of(overlay.key(write), overlay.left_by(write));
                (item.cause, item.entry.revision) = (write.cause, write.revision);
                if write.is_touch {
                    item.state = State::Touched;
                }
                item
            })
            .collect();
        if changes.iter().map(Item::bytes).sum::<usize>() > CHANGES_BYTES_MAX {
            changes.sort_by_key(|item| item.key);
            changes.dedup_by(|later, kept| {
                let is_same = later.key == kept.key;
                match later.state {
                    State::Touched if is_same => kept.entry = later.entry,
                    _ if is_same => *kept = *later,
                    _ => {}
                }
                is_same
            });
        }
        let mut bytes = Vec::with_capacity(changes.iter().map(Item::bytes).sum());
        changes.iter().for_each(|item| item.push_to(&mut bytes));
        bytes
    }

    fn deliver(&mut self, item: Item<'_>) {
        if self.context.place.scope.serves(item.key) {
            return self.write_item(item);
        }
        let (name, ..) = self
            .open
            .loans
            .guest(item.key, self.term)
            .expect("blocks_batch checked that the key is imported");
        let loan = Arc::make_mut(&mut self.open.loans).borrowed.get_mut(&name);
        let loan = Arc::make_mut(loan.expect("just found"));
        loan.change(item.shifted(self.time, loan.time));
    }
}

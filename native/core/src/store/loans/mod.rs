//! Transactions over several groups. One group borrows the keys of the others, and evaluates the transaction as if they were its own.
//!
//! ```text
//! owner    lend ──┐                                    ┌── return ──┐
//! home            └── borrow ── wide batches ── release ┘            └── forget
//! ```
//! `owner` and `home` have these commands, `wide` the batches, `ledger` what a group remembers, `parcel` the bytes that travel.
//! `ts/kv/loans` carries them from log to log.
//!
//! SAFETY: a key is in one place.
//! Claim:   at any moment at most one group reads or writes it, and that one has its last entry.
//! Why:     from `lend` until the last `return` its owner refuses whatever names it. The home uses it from `borrow` until `release`,
//!          and tells its changes only from then on. So a wide batch happens at its record, like any other one.
//! Rests:   a loan that was released, be it before it had arrived, is not borrowed afterwards; and it is forgotten only when all its
//!          keys are back (ts/kv/loans/attempt.ts, settle.ts).
//! Checked: tests/store/loans.rs; test/scenarios/shards/transactions.test.ts

mod home;
mod ledger;
mod owner;
mod parcel;
mod wide;

pub use ledger::OpenLoan;
pub(super) use ledger::{BORROWED, LENT, Loans, is_loan_row};

use super::StoreError;
use super::burst::Burst;
use super::rows::{Outcome, TOO_MUCH_WORK};
use crate::command::{Command, kind};

/// A revision and bytes. None: nothing was done.
type Answer = Option<(u64, Vec<u8>)>;

impl Burst<'_> {
    /// One of the five steps.
    pub(super) fn loan(&mut self, command: &Command<'_>, revision: u64) -> Result<(), StoreError> {
        if self.context.mode.no_slowdown {
            self.work.check_inline()?;
        }
        let answer = match command.kind {
            _ if self.work.refusal().is_some() && command.kind == kind::LEND => None,
            kind::LEND => self.lend(command, revision)?,
            kind::BORROW => self.borrow(command, revision),
            kind::RELEASE => self.release(command),
            kind::RETURN => self.take_back(command, revision),
            _ => self.forget(command),
        };
        match answer {
            Some((revision, bytes)) => self.rows.previous(Some((revision, &bytes))),
            None => self.rows.outcome(Outcome::refused(TOO_MUCH_WORK)),
        }
        Ok(())
    }
}

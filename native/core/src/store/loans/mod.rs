//! Cross-shard transactions, by two-phase commit in which the coordinator executes the transaction.
//! The coordinator imports the participants' keys, and uses them as if they were its own.
//!
//! ```text
//! participant   prepare ─┐                                          ┌─ resolve ─┐
//! coordinator            └─ import ── cross-shard batches ── decide ┘           └─ forget
//! ```
//! `participant` and `coordinator` implement the five steps, `cross_shard` executes the batches,
//! `lock_table` holds a group's locks, and `payload` encodes read sets and write sets.
//! `ts/kv/loans` proposes each step to the right group.
//!
//! SAFETY: only one group controls a key at a time.
//! Claim:   at any moment at most one group reads or writes a key, and that group has its latest
//!          value.
//! Why:     from prepare until the last resolve, the participant rejects every command on the key.
//!          The coordinator uses the key from import until decide, and reveals the write set only
//!          after that. A cross-shard batch therefore takes effect at its record, like any other
//!          batch.
//! Assumes: a lock is never imported after its decide step, even if decide arrived first. A lock is
//!          forgotten only after all its keys are resolved (ts/kv/loans/attempt.ts,
//!          ts/kv/loans/settle.ts).
//! Tested:  tests/store/loans.rs; test/scenarios/shards/transactions.test.ts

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

/// The revision and bytes that a step returns, or `None` if the step was rejected and changed
/// nothing.
type Answer = Option<(u64, Vec<u8>)>;

impl Burst<'_> {
    /// Executes a prepare, import, decide, resolve or forget command.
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

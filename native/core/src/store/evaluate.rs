//! Command dispatch, and the basic operations: put, delete, append and increment.

use super::StoreError;
use super::burst::Burst;
use super::current::Current;
use super::keys::{NEVER, Stored};
use super::rows::{NOT_A_NUMBER, OVER_LIMIT, Outcome};
use crate::command::limits::VALUE_BYTES_MAX;
use crate::command::{BatchView, Command, Commands, NUMBER_MAX, flag, kind, parse_number};

impl Burst<'_> {
    /// Executes the commands of a client batch. If `wants_results` is set, their results are
    /// collected in `self.result_builder`.
    pub(super) fn evaluate(
        &mut self,
        batch: &BatchView<'_>,
        first_revision: u64,
        wanted: bool,
    ) -> Result<(), StoreError> {
        self.rows
            .begin_batch(wanted && !batch.plain, batch.session != 0, batch.headers());
        let mut commands = batch.commands();
        let mut revision = first_revision;
        while let Some(command) = commands.next() {
            self.work.begin_command();
            let written = self.open.overlay.writes().len();
            match batch.wide {
                true => self.wide(&command, &mut commands, revision)?,
                false => self.command(&command, &mut commands, revision)?,
            }
            self.record_writes(written)?;
            revision += 1;
        }
        Ok(())
    }

    /// Executes one command. A transaction or Redis command consumes its sub-commands from `parts`.
    #[inline]
    pub(super) fn command(
        &mut self,
        command: &Command<'_>,
        parts: &mut Commands<'_>,
        revision: u64,
    ) -> Result<(), StoreError> {
        match command.kind {
            kind::KEEP => self.tell_position(),
            kind::LOCK..=kind::UNLOCK => self.lock(command, revision)?,
            kind::LEND..=kind::FORGET => self.loan(command, revision)?,
            kind::TRANSACT => self.transact(command, parts, revision)?,
            kind::REDIS => self.redis(command, parts, revision)?,
            kind::DELETE_RANGE => self.delete_range(command, revision)?,
            _ if command.flags & flag::PREVIOUS != 0 => self.replace(command, revision)?,
            _ => {
                let outcome = self.operate(command, revision)?;
                self.rows.outcome(outcome);
            }
        }
        Ok(())
    }

    /// Executes a put or delete that returns the previous entry. The entry is read even if this
    /// replica needs no results, because the cost of the read must be the same on all replicas.
    fn replace(&mut self, command: &Command<'_>, revision: u64) -> Result<(), StoreError> {
        if let Some(refused) = self.work.refusal() {
            self.rows.outcome(refused);
            return Ok(());
        }
        let current = self.look(command.key)?;
        self.rows.previous(current.entry(&self.open.overlay));
        self.operate(command, revision)?;
        Ok(())
    }

    /// Executes one operation, either standalone or inside a transaction.
    #[inline]
    pub(super) fn operate(
        &mut self,
        command: &Command<'_>,
        revision: u64,
    ) -> Result<Outcome, StoreError> {
        let overlay = &mut self.open.overlay;
        match command.kind {
            kind::PUT => {
                overlay.put(command.key, revision, command.value);
                self.let_expire(command.key, self.after(command.ttl_ms()));
            }
            kind::TOUCH => return self.touch(command.key, self.after(command.ttl_ms())),
            kind::EXPIRE => return self.expire(command.key, revision),
            kind::DELETE => overlay.delete(command.key, revision),
            kind::APPEND => return self.append(command, revision),
            kind::INCREMENT => return self.increment(command, revision),
            kind::USERS => return self.replace_users(command, revision),
            kind::JOURNAL => return self.journal(command, revision),
            kind => unreachable!("parse_batch rejects operations of kind {kind}"),
        }
        Ok(Outcome::DONE)
    }

    /// Appends to a value. An absent key counts as an empty value.
    fn append(&mut self, command: &Command<'_>, revision: u64) -> Result<Outcome, StoreError> {
        if let Some(refused) = self.work.refusal() {
            return Ok(refused);
        }
        let current = self.current(command.key)?;
        let length = current
            .entry(&self.open.overlay)
            .map_or(0, |(_, value)| value.len())
            + command.value.len();
        let made = if self.made_here(&current) {
            command.value.len()
        } else {
            length
        };
        self.work.found(made);
        if length > VALUE_BYTES_MAX {
            return Ok(Outcome::refused(OVER_LIMIT));
        }
        let overlay = &mut self.open.overlay;
        let expires = current.expires(overlay);
        let (key, suffix) = (command.key, command.value);
        match &current {
            Current::Absent => overlay.put(key, revision, suffix),
            Current::Written(at) => overlay.put_extended(key, revision, *at, suffix),
            Current::Stored(stored) => {
                overlay.put_joined(key, revision, Stored::open(stored)?.bytes, suffix)
            }
        }
        overlay.last().expires = expires;
        Ok(Outcome::number(length as i64))
    }

    /// Adds to an integer that is stored as decimal ASCII, as in Redis. An absent key counts as 0.
    /// An existing TTL is preserved.
    fn increment(&mut self, command: &Command<'_>, revision: u64) -> Result<Outcome, StoreError> {
        if let Some(refused) = self.work.refusal() {
            return Ok(refused);
        }
        let current = self.look(command.key)?;
        let Some(old) = current
            .entry(&self.open.overlay)
            .map_or(Some(0), |(_, value)| parse_number(value))
        else {
            return Ok(Outcome::refused(NOT_A_NUMBER));
        };
        match old.checked_add(command.number) {
            Some(sum) if (-NUMBER_MAX..=NUMBER_MAX).contains(&sum) => {
                let text = sum.to_string();
                let overlay = &mut self.open.overlay;
                let expires = current.expires(overlay);
                overlay.put(command.key, revision, text.as_bytes());
                match expires {
                    NEVER => self.let_expire(command.key, self.after(command.ttl_ms())),
                    _ => overlay.last().expires = expires,
                }
                Ok(Outcome::number(sum))
            }
            _ => Ok(Outcome::refused(OVER_LIMIT)),
        }
    }
}

//! Locks. One that is held is a key that expires: its value is the holder's, its revision the token. Who holds it and who waits stands
//! in its timer, so that no split parts them:
//!
//! ```text
//! | holder's claim, 16 bytes | token u64 | then for each waiter: claim, 16 bytes | log time at which its place is lost, u64 |
//! ```
//! SAFETY: a lock has one holder, and each later one has a higher token.
//! Claim:   it is given only while its key is absent; renewed and released only by the claim that it was given to.
//! Why:     a claim holds it as long as the key lives with the revision that the claim got. Revisions of a key only rise.
//! Rests:   a part of a split counts on from the revisions of the whole; a restored cluster from far behind its backup.
//! Checked: tests/store/locks.rs

use super::StoreError;
use super::burst::Burst;
use super::history::change;
use super::keys::{NEVER, take_u64};
use super::rows::Outcome;
use crate::command::{CLAIM_BYTES, Command, kind};

/// Of one lock. Each of them has the whole queue written when it renews its place.
const WAITERS_MAX: usize = 1_024;

/// Drawn by whoever asks for a lock: a request that is repeated finds its place by it.
type Claim = [u8; CLAIM_BYTES];

/// A lock as of this record.
pub(super) struct Queue {
    /// Revision and end of its key; None: it is free.
    key: Option<(u64, u64)>,
    /// None with a key: that was written like any other one.
    holder: Option<Claim>,
    /// In order, each with the end of its place.
    waiters: Vec<(Claim, u64)>,
}

impl Burst<'_> {
    /// lock, renew and unlock.
    pub(super) fn lock(&mut self, command: &Command<'_>, revision: u64) -> Result<(), StoreError> {
        if let Some(refused) = self.work.refusal() {
            self.rows.outcome(refused);
            return Ok(());
        }
        let (name, expires) = (command.key, self.after(command.ttl_ms()));
        let (&claim, value) = command.value.split_first_chunk().expect("verified");
        let mut queue = self.queue(name, revision)?;
        let held = queue.key.filter(|_| queue.holder == Some(claim));
        let is_next = queue
            .waiters
            .first()
            .is_none_or(|(first, _)| *first == claim);
        match (command.kind, held) {
            (kind::UNLOCK, _) => {
                if held.is_some() {
                    self.open.overlay.delete(name, revision);
                    (queue.key, queue.holder) = (None, None);
                }
                queue.waiters.retain(|(waiter, _)| *waiter != claim);
                self.rows.outcome(Outcome::number(held.is_some().into()));
            }
            (_, Some((token, _))) => {
                self.prolong(name, expires)?;
                queue.key = Some((token, expires));
                self.rows.outcome(Outcome::number(token as i64));
            }
            (kind::RENEW, None) => self.rows.outcome(Outcome::number(0)),
            _ if queue.key.is_none() && is_next => {
                self.open.overlay.put(name, revision, value);
                self.open.overlay.last().expires = expires;
                (queue.key, queue.holder) = (Some((revision, expires)), Some(claim));
                queue.waiters.retain(|(waiter, _)| *waiter != claim);
                self.rows.outcome(Outcome::number(revision as i64));
            }
            _ => self.wait(&mut queue, claim, expires),
        }
        self.keep_queue(name, &queue);
        Ok(())
    }

    /// Gives the claim a place, or lets it keep the one that it has.
    fn wait(&mut self, queue: &mut Queue, claim: Claim, expires: u64) {
        let count = queue.waiters.len();
        match queue
            .waiters
            .iter_mut()
            .find(|(waiter, _)| *waiter == claim)
        {
            Some((_, end)) => *end = expires,
            None if count < WAITERS_MAX => queue.waiters.push((claim, expires)),
            None => {} // it asks again like the others
        }
        self.tell_position();
    }

    /// Without whoever's time is over.
    pub(super) fn queue(&mut self, name: &[u8], revision: u64) -> Result<Queue, StoreError> {
        let key = self.reap(name, revision)?;
        let timer = self.timer(name)?;
        let (_, bytes) = timer.entry(&self.open.timers).unwrap_or_default();
        self.work.found(bytes.len());
        let mut places = bytes.chunks(CLAIM_BYTES + 8).filter_map(|place| {
            let (&claim, number) = place.split_first_chunk()?;
            Some((claim, take_u64(number)?.0))
        });
        let holder = places
            .next()
            .filter(|(_, token)| key.is_some_and(|(revision, _)| revision == *token));
        Ok(Queue {
            key,
            holder: holder.map(|(claim, _)| claim),
            waiters: places.filter(|(_, end)| *end > self.time).collect(),
        })
    }

    /// Sets the timer to when the key ends, or else the place of the first waiter. Calls that one if the lock is free.
    pub(super) fn keep_queue(&mut self, name: &[u8], queue: &Queue) {
        let first = queue.waiters.first();
        if let (None, Some((claim, _))) = (queue.key, first) {
            self.announce(change::TURN, 0, claim, &[]);
        }
        let (token, expires) = queue.key.unwrap_or((0, NEVER));
        let due = first.map_or(expires, |(_, end)| expires.min(*end));
        if due == NEVER {
            return self.open.timers.delete(name, NEVER);
        }
        let mut bytes = Vec::new();
        if queue.holder.is_some() || first.is_some() {
            let holder = queue.holder.map(|claim| (claim, token)).unwrap_or_default();
            for (claim, number) in std::iter::once(&holder).chain(&queue.waiters) {
                bytes.extend_from_slice(claim);
                bytes.extend_from_slice(&number.to_le_bytes());
            }
        }
        self.open.timers.put(name, due, &bytes);
    }
}

//! The client-facing distributed locks. A held lock is a key with a TTL: the holder chooses its
//! value, and its revision is the fencing token. The holder and the wait queue are stored in the
//! key's timer row, so a split keeps them with the key:
//!
//! ```text
//! | holder's request id, 16 bytes | token u64 | then for each waiter: request id, 16 bytes | expiry log time u64 |
//! ```
//! SAFETY: a lock has at most one holder, and each later holder has a higher token.
//! Claim:   a lock is granted only while its key is absent. Only the request that acquired it can
//!          renew or release it.
//! Why:     a request holds the lock exactly while the key is live with the revision that the
//!          request received. The revisions of a key only increase.
//! Assumes: a split child continues from its parent's revision, and a restored cluster starts far
//!          above the revision of its backup.
//! Tested:  tests/store/locks.rs

use super::StoreError;
use super::burst::Burst;
use super::history::change;
use super::keys::{NEVER, take_u64};
use super::rows::Outcome;
use crate::command::{CLAIM_BYTES, Command, kind};

/// The limit on waiters for one lock. Each renewal by a waiter rewrites the whole queue.
const WAITERS_MAX: usize = 1_024;

/// A random id that the client chooses. It lets a retried request keep its position in the queue.
type Claim = [u8; CLAIM_BYTES];

/// The state of a lock at the current record.
pub(super) struct Queue {
    /// The revision and expiry time of the lock's key, or `None` if the lock is free.
    key: Option<(u64, u64)>,
    /// `None` if the lock is free, or if an ordinary write created its key.
    holder: Option<Claim>,
    /// The waiters in FIFO order, each with the log time at which its position expires.
    waiters: Vec<(Claim, u64)>,
}

impl Burst<'_> {
    /// Executes a lock, renew or unlock command.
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

    /// Adds the request to the queue, or extends the expiry time of its existing position.
    fn wait(&mut self, queue: &mut Queue, claim: Claim, expires: u64) {
        let count = queue.waiters.len();
        match queue
            .waiters
            .iter_mut()
            .find(|(waiter, _)| *waiter == claim)
        {
            Some((_, end)) => *end = expires,
            None if count < WAITERS_MAX => queue.waiters.push((claim, expires)),
            None => {} // the queue is full; the client will retry
        }
        self.tell_position();
    }

    /// Loads the state of a lock, and drops an expired holder and expired waiters.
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

    /// Stores the lock's state in its timer, which is due when the key or the first waiter expires.
    /// If the lock is free, notifies the first waiter through the change log.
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

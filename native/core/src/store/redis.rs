//! Executes a Redis request as one command. `crate::redis` implements the Redis semantics, and
//! accesses keys through this module.
//!
//! SAFETY: an aborted request has no effects.
//! Claim:   if a request exceeds its cost budget, or uses a key that is in another shard or outside
//!          its ACL scope, no key changes and no message is published.
//! Why:     its writes are rolled back, and its messages are buffered until it succeeds.
//! Assumes: a script cannot catch `Fault::Abort`.
//! Tested:  test/redis/scripts.test.ts

use super::StoreError;
use super::burst::Burst;
use super::history::change;
use super::keys::NEVER;
use crate::command::limits::KEY_BYTES_MAX;
use crate::command::{Command, Commands, flag, kind};
use crate::redis::{Done, Entry, Event, Fault, Keys, Request, TOO_COSTLY};

/// The fixed cost of reading or writing a key, expressed in bytes.
const KEY_COST: usize = 256;
const MESSAGE_COST: usize = 1024;
/// The limit on prefixes in an ACL scope. Further prefixes are ignored.
const PREFIXES_MAX: usize = 64;
const REPLIES_BYTES_MAX: usize = 3 * 1024 * 1024;

const ELSEWHERE: Fault = Fault::Abort(
    "CROSSSLOT KEYS, SCAN, DBSIZE and FLUSHALL reach only one shard within a script or transaction, and these keys are in several; nothing was changed. Send that command by itself",
);

const FORBIDDEN: Fault = Fault::Abort(
    "NOPERM the script or transaction reaches for a key or channel beyond the rights of this user; nothing was changed",
);

/// An encoded list of the key prefixes that a request may use. `None` allows every key.
#[derive(Clone, Copy)]
struct Fence<'c>(Option<&'c [u8]>);

impl Fence<'_> {
    fn demand(self, key: &[u8]) -> Done<()> {
        let is_within = |list| {
            items(list)
                .take(PREFIXES_MAX)
                .any(|prefix| key.starts_with(prefix))
        };
        self.0.is_none_or(is_within).then_some(()).ok_or(FORBIDDEN)
    }
}

/// How the request ended. It is returned in the `revision` field of the result.
enum Ending {
    Done,
    WatchedKeyChanged,
    Undone,
    /// Rolled back, because the request used an undeclared key that is locked or in another shard.
    KeyMissing,
}

impl Burst<'_> {
    /// Executes a Redis command, and consumes its sub-commands (declared and watched keys) from
    /// `parts`.
    pub(super) fn redis(
        &mut self,
        command: &Command<'_>,
        parts: &mut Commands<'_>,
        revision: u64,
    ) -> Result<(), StoreError> {
        let parts = parts.take(command.parts.into());
        let watched: Vec<_> = parts.filter(|part| part.kind == kind::UNCHANGED).collect();
        if let Some(refused) = self.work.refusal() {
            self.rows.outcome(refused);
            return Ok(());
        }
        let mark = self.open.mark_keys();
        let mut list = items(command.value);
        let is_fenced = command.flags & flag::FENCED != 0;
        let mut fence = || Fence(is_fenced.then(|| list.next().unwrap_or_default()));
        let mut keys = BurstKeys {
            burst: self,
            readable: fence(),
            writable: fence(),
            revision,
            messages: Vec::new(),
            message_cost: MESSAGE_COST + command.key.len(),
            missing: None,
            failure: None,
        };
        let done = run(
            Request {
                keys: &mut keys,
                arrived: command.number,
            },
            command,
            list,
            &watched,
        );
        let BurstKeys {
            messages,
            missing,
            failure,
            ..
        } = keys;
        failure.map_or(Ok(()), Err)?;
        let (ending, bytes) = match done {
            Ok(done) => {
                let scope = &self.context.place.scope;
                // Watchers see only events whose key is in this group's range.
                let key = if scope.contains(command.key) {
                    command.key
                } else {
                    scope.start.as_slice().max(&[0])
                };
                for message in messages {
                    self.announce(change::MESSAGE, revision, key, &message);
                }
                done
            }
            Err(why) => {
                self.open.undo_keys(mark);
                missing.map_or((Ending::Undone, why.into()), |key| {
                    (Ending::KeyMissing, key)
                })
            }
        };
        self.rows.previous(Some((ending as u64, &bytes)));
        Ok(())
    }
}

/// Runs the request's Redis commands, and returns their replies as an encoded list.
fn run<'c>(
    mut request: Request<'_>,
    command: &Command<'_>,
    list: impl Iterator<Item = &'c [u8]>,
    watched: &[Command<'_>],
) -> Result<(Ending, Vec<u8>), &'static str> {
    let mut has_changed = false;
    for part in watched {
        has_changed |= !request
            .stamp(part.key)
            .is_ok_and(|stamp| stamp == part.value);
    }
    let ending = if has_changed {
        Ending::WatchedKeyChanged
    } else {
        Ending::Done
    };
    let mut replies = Vec::new();
    if has_changed && command.flags & flag::IF_UNCHANGED != 0 {
        return Ok((ending, replies));
    }
    for words in list {
        let words: Vec<_> = items(words).collect();
        let (name, args) = words.split_first().ok_or("ERR a command without a name")?;
        let reply = request.run(name, args)?;
        let at = replies.len();
        replies.extend_from_slice(&[0; 4]);
        reply.encode(command.flags & flag::RESP3 != 0, &mut replies);
        if replies.len() > REPLIES_BYTES_MAX {
            return Err(
                "ERR the reply would be larger than 3 MiB; nothing was changed. Ask for less",
            );
        }
        let length = (replies.len() - at - 4) as u32;
        replies[at..at + 4].copy_from_slice(&length.to_le_bytes());
    }
    Ok((ending, replies))
}

/// Iterates over an encoded list, in which each item has a u32 length prefix. Stops at a truncated
/// item.
fn items(mut list: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = list.split_first_chunk()?;
        let (item, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        list = rest;
        Some(item)
    })
}

struct BurstKeys<'b, 'a> {
    burst: &'b mut Burst<'a>,
    readable: Fence<'b>,
    writable: Fence<'b>,
    revision: u64,
    messages: Vec<Vec<u8>>,
    /// The fixed cost of a message. It includes the command's key, which the change log stores with
    /// each message.
    message_cost: usize,
    missing: Option<Vec<u8>>,
    /// A local error, which must not become the command's result (safety rule 6). Execution of the
    /// record is retried or stops.
    failure: Option<StoreError>,
}

impl<'a> BurstKeys<'_, 'a> {
    fn ask<T>(
        &mut self,
        question: impl FnOnce(&mut Burst<'a>) -> Result<T, StoreError>,
    ) -> Done<T> {
        question(self.burst).map_err(|error| {
            self.failure = Some(error);
            Fault::Abort("")
        })
    }

    fn demand_here(&mut self, key: &[u8]) -> Done<()> {
        if self.burst.reaches(key) {
            return Ok(());
        }
        self.missing = Some(key.to_vec());
        Err(Fault::Abort(""))
    }

    fn caused_by(&mut self, event: Event) {
        self.burst.open.overlay.last().cause = event as u8;
    }
}

impl Keys for BurstKeys<'_, '_> {
    fn now(&self) -> u64 {
        self.burst.time
    }

    fn owners_time(&self, key: &[u8], time: u64) -> u64 {
        self.burst.owners_time(key, time)
    }

    fn get(&mut self, key: &[u8]) -> Done<Option<Entry>> {
        self.spend(KEY_COST)?;
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Ok(None);
        }
        self.readable.demand(key)?;
        self.demand_here(key)?;
        let current = self.ask(|burst| burst.current(key))?;
        let entry = current
            .stored(&self.burst.open.overlay)
            .map(|stored| Entry {
                value: stored.bytes.to_vec(),
                revision: stored.revision,
                expires: (stored.expires != NEVER).then_some(stored.expires),
            });
        self.burst
            .work
            .found(entry.as_ref().map_or(0, |entry| entry.value.len()));
        Ok(entry)
    }

    fn list(&mut self, prefix: &[u8]) -> Done<Vec<Vec<u8>>> {
        self.readable.demand(prefix)?;
        let last = prefix.iter().rposition(|&byte| byte < u8::MAX);
        let end = last.map_or(Vec::new(), |at| [&prefix[..at], &[prefix[at] + 1]].concat());
        let scope = &self.burst.context.place.scope;
        if scope.system || !scope.covers(prefix, &end) {
            let is_elsewhere = (1..=KEY_BYTES_MAX).contains(&prefix.len()) && !scope.serves(prefix);
            // the request is retried in that shard
            self.missing = is_elsewhere.then(|| prefix.to_vec());
            return Err(ELSEWHERE);
        }
        if self.burst.open.loans.may_change_in(prefix, &end, u64::MAX) {
            return Err(Fault::Abort(
                "TRYAGAIN another transaction holds some of the keys to be listed; nothing was changed",
            ));
        }
        if self.burst.work.refusal_of_range().is_some() {
            return Err(Fault::Abort(
                "TRYAGAIN keys were listed too often at once; nothing was changed",
            ));
        }
        self.ask(|burst| burst.keys_in(prefix, &end, None, false))?
            .ok_or(TOO_COSTLY)
    }

    fn put(&mut self, key: &[u8], value: &[u8], expires: Option<u64>, event: Event) -> Done<()> {
        self.writable.demand(key)?;
        self.demand_here(key)?;
        self.spend(KEY_COST + key.len() + value.len())?;
        self.burst.open.overlay.put(key, self.revision, value);
        self.burst.let_expire(key, expires.unwrap_or(NEVER));
        self.caused_by(event);
        Ok(())
    }

    fn delete(&mut self, key: &[u8], event: Event) -> Done<()> {
        self.writable.demand(key)?;
        self.burst.open.overlay.delete(key, self.revision);
        self.caused_by(event);
        Ok(())
    }

    fn prolong(&mut self, key: &[u8], expires: Option<u64>, event: Event) -> Done<()> {
        self.writable.demand(key)?;
        if self.ask(|burst| burst.prolong(key, expires.unwrap_or(NEVER)))? {
            self.caused_by(event);
        }
        Ok(())
    }

    fn publish(&mut self, channel: &[u8], message: &[u8]) -> Done<()> {
        self.writable.demand(channel)?;
        self.spend(self.message_cost + channel.len() + message.len())?;
        self.messages
            .push([&(channel.len() as u32).to_le_bytes(), channel, message].concat());
        Ok(())
    }

    fn spend(&mut self, bytes: usize) -> Done<()> {
        self.burst.work.found(bytes);
        if self.burst.context.mode.no_slowdown {
            self.ask(|burst| burst.work.check_inline_redis())?;
        }
        self.burst
            .work
            .refusal()
            .map_or(Ok(()), |_| Err(TOO_COSTLY))
    }
}

//! The range descriptor of a group: the keys that it serves, and the keyspaces that hold its rows.
//!
//! A group has two keyspace ids. The data keyspace may be shared with other groups, because a split
//! leaves both halves in place and only their key ranges separate them. The session keyspace
//! belongs to this group alone.

use std::sync::Arc;

use super::keys::{Rows, keyed_rows, session_rows};
use super::loans::Loans;
use super::spaces::Space;
use crate::command::limits::KEY_BYTES_MAX;
use crate::command::{BatchView, Command, kind};

/// The keys that a group serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// The inclusive start. Empty means unbounded.
    pub start: Vec<u8>,
    /// The exclusive end. Empty means unbounded.
    pub end: Vec<u8>,
    /// True if the group holds system keys instead of client keys.
    pub system: bool,
}

impl Scope {
    pub fn has_all_keys(&self) -> bool {
        self.start.is_empty() && self.end.is_empty()
    }

    /// Returns true if the range is not empty and its bounds are within the key size limit.
    pub fn is_possible(&self) -> bool {
        let is_short = self.start.len().max(self.end.len()) <= KEY_BYTES_MAX;
        is_short && (self.end.is_empty() || self.start < self.end)
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && (self.end.is_empty() || key < &self.end[..])
    }

    pub(super) fn serves(&self, key: &[u8]) -> bool {
        !self.system && self.contains(key)
    }

    /// Returns true if all of `[first, end)` is within this range. An empty bound is unbounded.
    pub fn covers(&self, first: &[u8], end: &[u8]) -> bool {
        let ends = self.end.is_empty() || (!end.is_empty() && end <= &self.end[..]);
        first >= &self.start[..] && ends
    }

    fn names(&self, command: &Command<'_>) -> bool {
        match command.kind {
            kind::TRANSACT | kind::REGISTER => true, // these have no key
            kind::EXPIRE if command.key.is_empty() => true,
            kind::DELETE_RANGE => self.covers(command.key, command.value),
            _ => self.contains(command.key),
        }
    }

    /// Returns the ranges of the parent and the child after a split at `key`, or `None` if that
    /// split is invalid. An empty `key` moves all client keys to the child, and the parent then
    /// holds the system keys.
    pub(super) fn split(&self, key: &[u8]) -> Option<(Scope, Scope)> {
        if key.is_empty() {
            let rest = Scope {
                system: true,
                ..Scope::default()
            };
            return (*self == Scope::default()).then(|| (rest, Scope::default()));
        }
        let (mut rest, mut off) = (self.clone(), self.clone());
        (rest.end, off.start) = (key.to_vec(), key.to_vec());
        (self.contains(key) && key > &self.start[..]).then_some((rest, off))
    }
}

/// Readers hold the descriptor, or a clone of its keyspaces, to keep those keyspaces from being
/// deleted.
#[derive(Clone, Default)]
pub(super) struct Place {
    pub(super) data: Space,
    /// Holds the sessions, the change log, the transaction locks and the users row.
    pub(super) home: Space,
    pub(super) scope: Scope,
    /// The locks on this group's keys, and the keys imported from other groups.
    pub(super) loans: Arc<Loans>,
    has_all_keys: bool,
}

impl Place {
    pub(super) fn new(data: Space, home: Space, scope: Scope) -> Place {
        Place {
            has_all_keys: scope.has_all_keys(),
            data,
            home,
            scope,
            loans: Arc::default(),
        }
    }

    pub(super) fn with(self, loans: impl Into<Arc<Loans>>) -> Arc<Place> {
        Arc::new(Place {
            loans: loans.into(),
            ..self
        })
    }

    /// Returns true if the batch was routed to the right group.
    pub(super) fn is_meant(&self, batch: &BatchView<'_>) -> bool {
        let is_for_any = |command: Command<'_>| {
            matches!(
                command.kind,
                kind::USERS | kind::BORROW | kind::RELEASE | kind::FORGET
            )
        };
        if batch.wide || batch.commands().all(is_for_any) {
            return true;
        }
        batch.system == self.scope.system
            && (self.has_all_keys || batch.commands().all(|command| self.scope.names(&command)))
    }

    /// Returns true if a read of `keys` was routed to the right group.
    pub(super) fn has_keys<'k>(
        &self,
        system: bool,
        mut keys: impl Iterator<Item = &'k [u8]>,
    ) -> bool {
        system == self.scope.system
            && (self.has_all_keys || keys.all(|key| self.scope.contains(key)))
    }

    pub(super) fn uses(&self, space: &Space) -> bool {
        [&self.data, &self.home].contains(&space)
    }

    /// Returns the ranges of RocksDB keys that hold the group's rows: the session keyspace, the
    /// data and the timers.
    pub(super) fn rows(&self) -> [Rows; 3] {
        let [data, timers] = keyed_rows(self.data.number(), &self.scope);
        [session_rows(self.home.number()), data, timers]
    }
}

#[cfg(test)]
mod tests {
    use super::Scope;

    #[test]
    fn bounds_include_the_first_key_and_not_the_last() {
        let scope = |start: &str, end: &str| Scope {
            start: start.into(),
            end: end.into(),
            system: false,
        };
        let half = scope("b", "m");
        assert!(half.contains(b"b") && half.contains(b"lz"));
        assert!(!half.contains(b"az") && !half.contains(b"m"));
        assert!(half.covers(b"b", b"m") && !half.covers(b"", b"m") && !half.covers(b"b", b""));
        assert!(scope("", "m").covers(b"", b"c") && !scope("", "m").covers(b"", b""));
        assert!(scope("m", "").covers(b"m", b"") && Scope::default().covers(b"", b""));

        assert_eq!(half.split(b"c"), Some((scope("b", "c"), scope("c", "m"))));
        for key in ["", "b", "a", "m", "z"] {
            assert_eq!(half.split(key.as_bytes()), None, "{key:?}");
        }
        let (rest, off) = Scope::default().split(b"").unwrap();
        assert!(rest.system && rest.has_all_keys() && off == Scope::default());
        assert_eq!(rest.split(b""), None);
    }
}

//! What a group has: which keys, and where in RocksDB its rows stand.
//!
//! A split leaves both halves in one space, told apart by their keys. So a group has two spaces: the one of its data, which it may
//! share, and its home, where its sessions are.

use std::sync::Arc;

use super::keys::{Rows, keyed_rows, session_rows};
use super::loans::Loans;
use super::spaces::Space;
use crate::command::limits::KEY_BYTES_MAX;
use crate::command::{BatchView, Command, kind};

/// Which keys a group serves, and whose they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// The first key; empty: from the first of all.
    pub start: Vec<u8>,
    /// The key behind the last; empty: to the last of all.
    pub end: Vec<u8>,
    /// The rows are the cluster's own, and not those of clients.
    pub system: bool,
}

impl Scope {
    pub fn has_all_keys(&self) -> bool {
        self.start.is_empty() && self.end.is_empty()
    }

    /// Could a group have it?
    pub fn is_possible(&self) -> bool {
        let is_short = self.start.len().max(self.end.len()) <= KEY_BYTES_MAX;
        is_short && (self.end.is_empty() || self.start < self.end)
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && (self.end.is_empty() || key < &self.end[..])
    }

    /// Is this key of a client one of its own?
    pub(super) fn serves(&self, key: &[u8]) -> bool {
        !self.system && self.contains(key)
    }

    /// Is the whole range within it? Empty bounds mean the very first and the very last key.
    pub fn covers(&self, first: &[u8], end: &[u8]) -> bool {
        let ends = self.end.is_empty() || (!end.is_empty() && end <= &self.end[..]);
        first >= &self.start[..] && ends
    }

    fn names(&self, command: &Command<'_>) -> bool {
        match command.kind {
            kind::TRANSACT | kind::REGISTER => true, // without a key
            kind::EXPIRE if command.key.is_empty() => true,
            kind::DELETE_RANGE => self.covers(command.key, command.value),
            _ => self.contains(command.key),
        }
    }

    /// What stays, and what is split off at `key`; at an empty one that is everything. None: it cannot be done.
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

/// Whoever reads there holds one, or a clone of its spaces.
#[derive(Clone, Default)]
pub(super) struct Place {
    pub(super) data: Space,
    /// Of the sessions.
    pub(super) home: Space,
    pub(super) scope: Scope,
    /// Which of its keys are elsewhere for a moment, and which of others are here.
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

    /// Is the group the one that this batch is for?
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

    /// The same for a read.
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

    /// The ranges of RocksDB's keys in which the group's rows stand: sessions and history, data, timers.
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

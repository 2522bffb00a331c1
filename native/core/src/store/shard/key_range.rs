//! The range of keys that a Raft group serves, how a split divides it, and the arithmetic of range
//! bounds. Throughout this file, an empty end is unbounded.

use crate::command::limits::KEY_BYTES_MAX;
use crate::command::{Action, Command};

/// The keys that a group serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    /// The inclusive start. Empty means unbounded.
    pub start: Vec<u8>,
    /// The exclusive end. Empty means unbounded.
    pub end: Vec<u8>,
    /// True if the group holds system keys instead of client keys.
    pub system: bool,
}

impl KeyRange {
    /// Returns true if the range is unbounded at both ends.
    pub fn has_all_keys(&self) -> bool {
        self.start.is_empty() && self.end.is_empty()
    }

    /// Returns true if the range is not empty and its bounds are within the key size limit.
    pub fn is_valid(&self) -> bool {
        let are_bounds_within_limit = self.start.len().max(self.end.len()) <= KEY_BYTES_MAX;
        are_bounds_within_limit && is_before_end(&self.start, &self.end)
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && (self.end.is_empty() || key < &self.end[..])
    }

    pub(in crate::store) fn contains_client_key(&self, key: &[u8]) -> bool {
        !self.system && self.contains(key)
    }

    /// Returns true if all of `[first, end)` is within this range. An empty bound is unbounded.
    pub fn covers(&self, first: &[u8], end: &[u8]) -> bool {
        first >= &self.start[..] && ends_within(end, &self.end)
    }

    /// Returns the part of `[first, end)` that is within this range, unless it is empty.
    pub(in crate::store) fn clip<'k>(
        &'k self,
        first: &'k [u8],
        end: &'k [u8],
    ) -> Option<(&'k [u8], &'k [u8])> {
        let first = first.max(&self.start[..]);
        let end = if ends_within(end, &self.end) {
            end
        } else {
            &self.end
        };
        is_before_end(first, end).then_some((first, end))
    }

    pub(super) fn contains_keys_of(&self, command: &Command<'_>) -> bool {
        match (command.action, command.range_end()) {
            // These commands begin a transaction and open a client session. They have no key.
            (Action::Transact { .. } | Action::Register { .. }, _) => true,
            // Without a key, this command only advances the group's log time.
            (Action::Expire, _) if command.key.is_empty() => true,
            (_, Some(end)) => self.covers(command.key, end),
            _ => self.contains(command.key),
        }
    }

    /// Returns the ranges of the parent and the child after a split at `key`, or `None` if that
    /// split is invalid. The parent is the existing group, and keeps the lower keys.
    ///
    /// A new cluster has one group for both client keys and system keys. Its first split, marked by
    /// an empty `key`, separates the two: the child gets all client keys, and the parent keeps the
    /// system keys.
    pub(crate) fn split(&self, key: &[u8]) -> Option<(KeyRange, KeyRange)> {
        if key.is_empty() {
            let parent = KeyRange {
                system: true,
                ..KeyRange::default()
            };
            return (*self == KeyRange::default()).then(|| (parent, KeyRange::default()));
        }
        let (mut parent, mut child) = (self.clone(), self.clone());
        (parent.end, child.start) = (key.to_vec(), key.to_vec());
        (self.contains(key) && key > &self.start[..]).then_some((parent, child))
    }
}

/// Returns true if `key` is below the exclusive `end`, which is unbounded if it is empty.
pub(in crate::store) fn is_before_end(key: &[u8], end: &[u8]) -> bool {
    end.is_empty() || key < end
}

/// Returns true if `end` is not beyond `outer_end`. An empty end is unbounded.
pub(in crate::store) fn ends_within(end: &[u8], outer_end: &[u8]) -> bool {
    outer_end.is_empty() || (!end.is_empty() && end <= outer_end)
}

/// Returns the end of the range that contains only `key`, which is the next valid key.
pub(in crate::store) fn key_after(key: &[u8]) -> Vec<u8> {
    if key.len() < KEY_BYTES_MAX {
        return [key, &[0]].concat();
    }
    prefix_end(key)
}

/// Returns the end of the range of all keys that start with `key`.
pub(in crate::store) fn prefix_end(key: &[u8]) -> Vec<u8> {
    match key.iter().rposition(|&byte| byte != u8::MAX) {
        Some(last) => [&key[..last], &[key[last] + 1]].concat(),
        None => Vec::new(),
    }
}

/// Returns the greatest valid key before `end`.
pub(in crate::store) fn key_before(end: &[u8]) -> Vec<u8> {
    let mut key = match end {
        [prefix @ .., 0] => return prefix.to_vec(),
        [prefix @ .., last] => [prefix, &[last - 1]].concat(),
        [] => Vec::new(),
    };
    key.resize(KEY_BYTES_MAX, u8::MAX);
    key
}

#[cfg(test)]
mod tests {
    use super::KeyRange;

    fn key_range(start: &str, end: &str) -> KeyRange {
        KeyRange {
            start: start.into(),
            end: end.into(),
            system: false,
        }
    }

    #[test]
    fn a_key_range_includes_its_start_and_excludes_its_end() {
        let middle = key_range("b", "m");
        assert!(middle.contains(b"b") && middle.contains(b"lz"));
        assert!(!middle.contains(b"az") && !middle.contains(b"m"));
        assert!(
            middle.covers(b"b", b"m") && !middle.covers(b"", b"m") && !middle.covers(b"b", b"")
        );
        assert!(key_range("", "m").covers(b"", b"c") && !key_range("", "m").covers(b"", b""));
        assert!(key_range("m", "").covers(b"m", b"") && KeyRange::default().covers(b"", b""));
    }

    #[test]
    fn a_bounded_range_splits_only_at_a_key_strictly_between_its_bounds() {
        let middle = key_range("b", "m");
        assert_eq!(
            middle.split(b"c"),
            Some((key_range("b", "c"), key_range("c", "m")))
        );
        for key in ["", "b", "a", "m", "z"] {
            assert_eq!(middle.split(key.as_bytes()), None, "{key:?}");
        }
    }

    #[test]
    fn a_split_at_the_empty_key_separates_system_keys_from_client_keys_once() {
        let (parent, child) = KeyRange::default().split(b"").unwrap();
        assert!(parent.system && parent.has_all_keys() && child == KeyRange::default());
        assert_eq!(parent.split(b""), None);
    }
}

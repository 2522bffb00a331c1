//! Merges all shards into one group. This runs offline, during a restore from backup or an unsafe
//! recovery.
//!
//! The keys of all shards are written into one keyspace from the start, so the final step copies
//! nothing. Session ids are unique only within a group, so only the sessions of the surviving group
//! are kept. A client that retries a write from another group's session is told that the session
//! has expired. Its write is never treated as new, or as having the wrong secret.

use super::keys::{
    METADATA, PREFIX_BYTES, Stored, data_prefix, installed_key, keyed_rows, state_key,
};
use super::representation::Representation;
use super::{Applied, Scope, Store, StoreError, Successor};

const BATCH_BYTES: usize = 1024 * 1024;

impl Applied {
    /// Returns the field-wise maximum of two positions, so that no index, term or revision of
    /// either is reused after it.
    pub fn with(self, other: Applied) -> Applied {
        Applied {
            index: self.index.max(other.index),
            term: self.term.max(other.term),
            time: self.time.max(other.time),
            revision: self.revision.max(other.revision),
            cluster: self.cluster,
        }
    }
}

impl Store {
    /// Returns the staged state into which one shard is loaded. Its client keys go into `merged`,
    /// and so do its sessions and users if `keeps_sessions` is set.
    ///
    /// Rows that other shards have already written in `key_range` are deleted. Those shards are
    /// stale: they have not applied the split that took these keys from them.
    pub fn successor_in(
        &self,
        whole: &Successor,
        scope: &Scope,
        goes_on: bool,
    ) -> Result<Successor, StoreError> {
        let _writing = self.writing.lock();
        let home = match goes_on {
            true => whole.home.clone(),
            false => self.published.lock().spaces.draw(),
        };
        let data = match scope.system {
            // system keys (placement) are dropped in the merge
            true => self.published.lock().spaces.draw(),
            false => whole.data.clone(),
        };
        for (from, end) in keyed_rows(data.number(), scope) {
            if self.database.has_rows(&from, &end)? {
                self.database.clear_rows(&from, &end)?;
            }
        }
        Ok(Successor { data, home })
    }

    /// Moves the expiry times of the group's keys from its own log time to `time`, preserving the
    /// remaining TTLs. Only keys for which `owns_key` is true are changed.
    fn carry_over(
        &self,
        group: u32,
        time: u64,
        keeps: impl Fn(&[u8]) -> bool,
    ) -> Result<(), StoreError> {
        let view = self.view(group).ok_or(StoreError::NotHere)?;
        let later = time - view.applied().time;
        let space = view.place().data.number();
        let [.., timers] = view.place().rows();
        let mut timers = view.rows(timers);
        timers.seek_to_first();
        let mut batch = Representation::default();
        while later > 0 && timers.valid() {
            batch.clear();
            while let Some(key) = timers.key().filter(|_| batch.bytes() < BATCH_BYTES) {
                let key = &key[PREFIX_BYTES..];
                // The timer is left unchanged. A timer that fires early is rescheduled.
                if let Some(row) = view.get(&data_prefix(space), key)?.filter(|_| keeps(key)) {
                    let stored = Stored::open(&row)?;
                    let expires = stored.expires.saturating_add(later);
                    batch.put_value(&data_prefix(space), key, Stored { expires, ..stored });
                }
                timers.next();
            }
            self.database.write(batch.finish(), false)?;
        }
        Ok(timers.status()?)
    }

    /// Returns the shards ordered by start key, and then by group id, which puts older shards
    /// first.
    fn shards_in_order(&self) -> Vec<(u32, Scope)> {
        let scoped = |group| Some((group, self.place(group)?.0));
        let mut shards: Vec<_> = self.groups().into_iter().filter_map(scoped).collect();
        shards.sort_by_key(|(group, scope)| (scope.start.clone(), *group));
        shards
    }

    /// Makes `merged` the state of `group`, which then serves all keys, and deletes the state of
    /// all other groups. Close the store afterwards.
    pub fn unite(&self, group: u32, whole: &Successor) -> Result<(), StoreError> {
        let groups = self.groups();
        let applied = groups.iter().map(|group| self.applied(*group));
        let applied = applied.reduce(Applied::with).unwrap_or_default();
        let shards = self.shards_in_order();
        for (place, (shard, scope)) in shards.iter().enumerate() {
            // A stale shard still has locks and timers for keys that a split has moved to a
            // descendant.
            let heirs = shards[place + 1..].iter().map(|(_, heir)| heir);
            let heirs: Vec<_> = heirs.filter(|heir| scope.contains(&heir.start)).collect();
            let keeps = |key: &[u8]| !heirs.iter().any(|heir| heir.serves(key));
            self.end_loans(*shard, keeps)?;
            self.carry_over(*shard, applied.time, keeps)?;
        }
        let mut batch = Representation::default();
        batch.clear();
        for other in groups.into_iter().filter(|other| *other != group) {
            batch.delete(&METADATA, &state_key(other));
            batch.delete(&METADATA, &installed_key(other));
        }
        self.database.write(batch.finish(), false)?;
        self.succeed(group, whole, Scope::default(), applied, &[])
    }
}

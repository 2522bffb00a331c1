//! Shards become one group: in a store that nobody serves yet, made of a backup or of what is left of a cluster.
//!
//! Their keys are written into one space from the start, so that the last step copies nothing. Sessions belong to the group that they
//! were opened in, and other groups have given out the same numbers. So only those stay whose group goes on under its number: whoever
//! repeats a write of another one hears that its session has expired, and never that it is somebody else's, or that the write is new.

use super::keys::{
    METADATA, PREFIX_BYTES, Stored, data_prefix, installed_key, keyed_rows, state_key,
};
use super::representation::Representation;
use super::{Applied, Scope, Store, StoreError, Successor};

const BATCH_BYTES: usize = 1024 * 1024;

impl Applied {
    /// As far as both: no index, term or revision of either comes again behind it.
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
    /// For the state of one shard: its keys are to stand among those of `whole`, and its sessions and users if it `goes_on`. What other shards have
    /// put there in its `scope` goes: they do not know yet that these keys have left them.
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
            true => self.published.lock().spaces.draw(), // where shards have lived is of no use there
            false => whole.data.clone(),
        };
        for (from, end) in keyed_rows(data.number(), scope) {
            if self.database.has_rows(&from, &end)? {
                self.database.clear_rows(&from, &end)?;
            }
        }
        Ok(Successor { data, home })
    }

    /// Each shard has a log time of its own. Gives the keys that this one `keeps` as long to live from `time` on as they have now.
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
                // Its timer stays: one that is early is set anew when it is due.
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

    /// By their first keys; of two with the same one, the older one first.
    fn shards_in_order(&self) -> Vec<(u32, Scope)> {
        let scoped = |group| Some((group, self.place(group)?.0));
        let mut shards: Vec<_> = self.groups().into_iter().filter_map(scoped).collect();
        shards.sort_by_key(|(group, scope)| (scope.start.clone(), *group));
        shards
    }

    /// From here on `group` has all that stands in `whole`, and there is no other group, nor was there ever one. Close the store then.
    pub fn unite(&self, group: u32, whole: &Successor) -> Result<(), StoreError> {
        let groups = self.groups();
        let applied = groups.iter().map(|group| self.applied(*group));
        let applied = applied.reduce(Applied::with).unwrap_or_default();
        let shards = self.shards_in_order();
        for (place, (shard, scope)) in shards.iter().enumerate() {
            // One that lags still has loans and timers for keys that a split has given to a later one.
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

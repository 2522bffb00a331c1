//! Execution reads through the row cache, so a stale row would make replicas diverge. These tests
//! apply the same log to a replica with that cache and to one without.

use eraft_core::store::{StoreLimits, StoreOptions};
use proptest::prelude::*;

use crate::support::batches::{Batch, GROUP};
use crate::support::seeds;
use crate::support::shards::{ShardedStore, StoreHelpers};

const KEY_COUNT: u8 = 6;
/// The size 1 is repeated, so that cached rows are often updated in place. The other sizes give
/// rows that are about as long as a large row's reference, too long for the cache, or large rows.
const VALUE_SIZES: [usize; 7] = [1, 1, 1, 20, 21, 2_000, 20_000];

#[derive(Clone, Debug)]
enum Command {
    Put { digit: u8, size: usize },
    Increment,
    Append,
    Delete,
    DeleteRestOfShard,
}

/// Each step concerns one key, or the shard that has it.
#[derive(Clone, Debug)]
enum Step {
    Write(Vec<Command>),
    Read,
    Split,
    /// The replica misses the commands, and receives a snapshot.
    Snapshot(Vec<Command>),
    /// The same, after its state was deleted.
    Rebuild(Vec<Command>),
    Flush,
}

fn commands() -> impl Strategy<Value = Vec<Command>> {
    let put = (b'1'..=b'9', prop::sample::select(&VALUE_SIZES[..]));
    let command = prop_oneof![
        5 => put.prop_map(|(digit, size)| Command::Put { digit, size }),
        8 => Just(Command::Increment),
        1 => Just(Command::Append),
        1 => Just(Command::Delete),
        1 => Just(Command::DeleteRestOfShard),
    ];
    prop::collection::vec(command, 1..3)
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        60 => commands().prop_map(Step::Write),
        10 => Just(Step::Read),
        1 => Just(Step::Split),
        2 => commands().prop_map(Step::Snapshot),
        1 => commands().prop_map(Step::Rebuild),
        1 => Just(Step::Flush),
    ]
}

struct Replicas {
    cached: ShardedStore,
    uncached: ShardedStore,
}

impl Replicas {
    fn new() -> Replicas {
        let [cached, uncached] = [1 << 20, 0].map(|cache_bytes| {
            let limits = StoreLimits {
                range_tombstone_keys_min: 2,
                ..StoreLimits::default()
            };
            let mut store = ShardedStore::with_options(StoreOptions {
                cache_bytes,
                limits,
                ..StoreOptions::default()
            });
            store.apply(GROUP, Batch::new().put(&[0], b"0"));
            store
        });
        Replicas { cached, uncached }
    }

    fn group_of(&self, key: &[u8]) -> u32 {
        let mut groups = self.uncached.logs.keys().copied();
        groups
            .find(|group| self.uncached.key_range_of(*group).unwrap().contains(key))
            .unwrap()
    }

    fn batch(&self, key: &[u8], commands: &[Command]) -> Batch {
        let end = self.uncached.key_range_of(self.group_of(key)).unwrap().end;
        Batch::each(commands, |batch, command| match *command {
            Command::Put { digit, size } => batch.put(key, &vec![digit; size]),
            Command::Increment => batch.increment(key, 1),
            Command::Append => batch.append_to_value(key, b"0"),
            Command::Delete => batch.delete_returning_previous(key),
            Command::DeleteRestOfShard => batch.delete_range(key, &end),
        })
    }

    fn run(&mut self, key: &[u8], step: &Step) {
        let group = self.group_of(key);
        match step {
            Step::Write(commands) => {
                let batch = self.batch(key, commands);
                assert_eq!(
                    self.cached.apply(group, batch.clone()),
                    self.uncached.apply(group, batch)
                );
            }
            Step::Read => {
                _ = self
                    .cached
                    .store()
                    .reader
                    .get_cached_if(group, key, Default::default(), &mut Vec::new())
                    .unwrap()
            }
            Step::Split => {
                let child = GROUP + self.uncached.logs.len() as u32;
                self.cached.split(group, child, key);
                self.uncached.split(group, child, key);
            }
            Step::Snapshot(commands) | Step::Rebuild(commands) => {
                let batch = self.batch(key, commands);
                self.cached.log(group).append(std::slice::from_ref(&batch));
                self.uncached.apply(group, batch);
                if matches!(step, Step::Rebuild(_)) {
                    self.cached
                        .store()
                        .remove(group, /* replica_id */ 1)
                        .unwrap();
                    self.cached.store().finish_removal(group).unwrap();
                }
                self.cached.install_snapshot_from(&self.uncached, group);
                self.cached.store().collect_garbage().unwrap();
            }
            Step::Flush => self.cached.flush(),
        }
        assert_eq!(
            self.cached.checksum_of(group),
            self.uncached.checksum_of(group)
        );
    }
}

proptest! {
    #![proptest_config(seeds::config(/* cases */ 40))]

    #[test]
    fn results_and_state_are_the_same_with_and_without_the_row_cache(
        steps in prop::collection::vec((0..KEY_COUNT, step()), 1..300),
    ) {
        let mut replicas = Replicas::new();
        for (key, step) in &steps {
            replicas.run(&[*key], step);
        }
    }
}

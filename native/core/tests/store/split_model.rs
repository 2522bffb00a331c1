//! Checks splits and removals of Raft groups (shards) against a reference model. A *record* is a
//! log entry, and here holds one client `Batch` or one split. Records of several groups are applied
//! any number at a time, with crashes in between.

use std::collections::BTreeMap;

use eraft_core::command::Split;
use eraft_core::record::KIND_SPLIT;
use proptest::prelude::*;

use crate::support::batches::{Batch, GROUP};
use crate::support::seeds;
use crate::support::shards::ShardedStore;

type Key = Vec<u8>;
/// Picks one of the groups or sessions that exist when a step runs, modulo their number.
type Selector = usize;

// The statuses of a reply.
const APPLIED: u8 = 0;
const UNKNOWN_SESSION: u8 = 1;
const SEQUENCE_GAP: u8 = 2;
const WRONG_SHARD: u8 = 5;

#[derive(Clone, Debug)]
enum Operation {
    Put(Key),
    Delete(Key),
    DeleteRange(Key, Key),
}

#[derive(Clone, Debug)]
enum Step {
    Write {
        group: Selector,
        /// A client session, which numbers batches to detect retries, and an offset from its next
        /// sequence number: 0 is the next batch, -1 a duplicate, and 1 leaves a gap.
        session: Option<(Selector, i64)>,
        operations: Vec<Operation>,
        /// Sends client keys to a group that holds cluster metadata, or the reverse.
        misrouted: bool,
    },
    /// Registers a client session in the selected group.
    Register(Selector),
    /// The parent's selector, the child's group id, and the split key.
    Split(Selector, u32, Key),
    /// Applies all pending records of the selected group.
    Apply(Selector),
    /// Deletes the selected group's replica. The store remembers its id, to refuse it in future.
    Remove(Selector),
    Flush,
    /// Deletes the RocksDB rows that no group owns any more.
    CollectGarbage,
    Crash,
}

/// The expected state of one group.
#[derive(Clone, Debug, Default)]
struct Model {
    /// The group owns the keys in `start..end`. An empty bound means no limit on that side.
    start: Key,
    end: Key,
    /// True once the group has handed all client keys to a child, and keeps only cluster metadata.
    /// It then accepts only batches with the `system` flag.
    system: bool,
    /// Maps each key to its revision.
    entries: BTreeMap<Key, u64>,
    /// The first revision of each applied batch, by session id.
    sessions: BTreeMap<u64, Vec<u64>>,
    /// Each command takes the next revision, even if its batch is rejected.
    next_revision: u64,
    /// The expected reply to each record that is not applied yet: its status, its first revision,
    /// and the last sequence number that its session has applied.
    expected: Vec<(u8, u64, u64)>,
}

impl Model {
    fn contains(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && (self.end.is_empty() || key < &self.end[..])
    }

    fn contains_range(&self, first: &[u8], end: &[u8]) -> bool {
        let reaches_end = self.end.is_empty() || (!end.is_empty() && end <= &self.end[..]);
        (self.start.is_empty() || first >= &self.start[..]) && reaches_end
    }

    fn is_routed_correctly(&self, operations: &[Operation], system: bool) -> bool {
        system == self.system
            && operations.iter().all(|operation| match operation {
                Operation::Put(key) | Operation::Delete(key) => self.contains(key),
                Operation::DeleteRange(first, end) => self.contains_range(first, end),
            })
    }

    /// Applies `batch` as the next record of the log, and queues its expected reply.
    fn write(&mut self, batch: &Batch, operations: &[Operation]) {
        let first = self.next_revision;
        self.next_revision += operations.len() as u64;
        let routed_correctly = self.is_routed_correctly(operations, batch.system);
        if batch.session > 0 {
            let Some(first_revisions) = self.sessions.get_mut(&batch.session) else {
                return self.expected.push((UNKNOWN_SESSION, 0, 0));
            };
            let (last, next) = (first_revisions.len() as u64, batch.sequence);
            match next.cmp(&(last + 1)) {
                std::cmp::Ordering::Less => {
                    let original_revision = first_revisions[next as usize - 1];
                    return self.expected.push((APPLIED, original_revision, last));
                }
                std::cmp::Ordering::Greater => return self.expected.push((SEQUENCE_GAP, 0, last)),
                std::cmp::Ordering::Equal if !routed_correctly => {
                    return self.expected.push((WRONG_SHARD, 0, last));
                }
                std::cmp::Ordering::Equal => first_revisions.push(first),
            }
        } else if !routed_correctly {
            return self.expected.push((WRONG_SHARD, 0, 0));
        }
        self.expected.push((APPLIED, first, batch.sequence));
        for (revision, operation) in (first..).zip(operations) {
            match operation {
                Operation::Put(key) => _ = self.entries.insert(key.clone(), revision),
                Operation::Delete(key) => _ = self.entries.remove(key),
                Operation::DeleteRange(first, end) => self
                    .entries
                    .retain(|key, _| key < first || (!end.is_empty() && key >= end)),
            }
        }
    }

    /// Splits at `key` and returns the child, or `None` if the split is invalid. An empty `key` is
    /// valid only for the first split, which hands all client keys to the child and sets the
    /// parent's `system` flag.
    fn split(&mut self, key: &Key) -> Option<Model> {
        let owns_all_keys = self.start.is_empty() && self.end.is_empty() && !self.system;
        let is_inside = !key.is_empty() && self.contains(key) && *key > self.start;
        if !(is_inside || key.is_empty() && owns_all_keys) {
            return None;
        }
        let split_off = Model {
            start: key.clone(),
            end: self.end.clone(),
            system: self.system,
            entries: self.entries.split_off(key),
            next_revision: self.next_revision,
            ..Model::default()
        };
        (self.end, self.system) = (key.clone(), self.system || key.is_empty());
        Some(split_off)
    }
}

struct Harness {
    shards: ShardedStore,
    models: BTreeMap<u32, Model>,
    sessions: Vec<u64>,
    /// All group ids that were ever assigned, including those of removed groups.
    used_group_ids: Vec<u32>,
}

impl Harness {
    fn group(&self, selector: Selector) -> u32 {
        *self
            .models
            .keys()
            .nth(selector % self.models.len())
            .unwrap()
    }

    /// Appends a record to the group's log without applying it.
    fn append_record(&mut self, group: u32, batch: &Batch) {
        let group_log = self.shards.logs.get_mut(&group).unwrap();
        let record = group_log.builder.record(std::slice::from_ref(batch));
        group_log.records.push(record);
    }

    fn apply(&mut self, group: u32) {
        let model = self.models.get_mut(&group).unwrap();
        let expected = std::mem::take(&mut model.expected);
        // `catch_up` applies the pending records, and returns each one's log index and replies.
        let actual = self.shards.catch_up(group).into_iter();
        let actual = actual.flat_map(|(_, replies)| replies);
        let actual: Vec<_> = actual
            .map(|reply| (reply.status, reply.first_revision, reply.last_sequence))
            .collect();
        assert_eq!(actual, expected, "group {group}");
        self.check(group);
    }

    fn check(&self, group: u32) {
        let model = &self.models[&group];
        if self.shards.store().applied(group).index == 0 {
            return assert!(model.entries.is_empty());
        }
        let found = self.shards.entries(group).into_iter();
        let found: BTreeMap<_, _> = found.map(|(key, revision, _)| (key, revision)).collect();
        assert_eq!(found, model.entries, "group {group}");
        let (key_range, _) = self.shards.store().key_range_and_size(group).unwrap();
        let bounds = (key_range.start, key_range.end, key_range.system);
        let expected = (model.start.clone(), model.end.clone(), model.system);
        assert_eq!(bounds, expected, "group {group}");
    }

    fn group_ids(&self) -> Vec<u32> {
        self.models.keys().copied().collect()
    }

    fn run_step(&mut self, step: &Step) {
        match step {
            Step::Write {
                group,
                session,
                operations,
                misrouted,
            } => {
                let group = self.group(*group);
                let model = self.models.get_mut(&group).unwrap();
                let mut batch = Batch::new();
                if let Some((selector, sequence_offset)) =
                    session.filter(|_| !self.sessions.is_empty())
                {
                    let id = self.sessions[selector % self.sessions.len()];
                    let last = model.sessions.get(&id).map_or(0, Vec::len) as i64;
                    batch = Batch::in_session(
                        id,
                        (last + 1 + sequence_offset).max(1) as u64,
                        /* acknowledged */ 0,
                    );
                }
                batch.system = *misrouted ^ model.system;
                let batch = operations
                    .iter()
                    .fold(batch, |batch, operation| match operation {
                        Operation::Put(key) => batch.put(key, b"value"),
                        Operation::Delete(key) => batch.delete(key),
                        Operation::DeleteRange(first, end) => {
                            batch.delete_range(
                                first, end, /* no limit */ -1, /* from_end */ false,
                            )
                        }
                    });
                model.write(&batch, operations);
                self.append_record(group, &batch);
            }
            Step::Register(selector) => {
                let group = self.group(*selector);
                let model = self.models.get_mut(&group).unwrap();
                // A session's id is the revision of its registration.
                let id = model.next_revision;
                model.next_revision += 1;
                model.sessions.insert(id, Vec::new());
                model.expected.push((APPLIED, id, 0));
                let system = model.system;
                self.sessions.push(id);
                let batch = Batch {
                    system,
                    ..Batch::register()
                };
                self.append_record(group, &batch);
            }
            Step::Split(selector, child_id, key) => {
                self.split(self.group(*selector), *child_id, key)
            }
            Step::Apply(selector) => self.apply(self.group(*selector)),
            Step::Remove(selector) => {
                let group = self.group(*selector);
                if group != GROUP {
                    self.apply(group);
                    self.shards
                        .store()
                        .remove(group, /* replica_id */ 1)
                        .unwrap();
                    // Tells the store that the group's Raft log is deleted too.
                    self.shards.store().finish_removal(group).unwrap();
                    self.shards.logs.remove(&group);
                    self.models.remove(&group);
                }
            }
            Step::Flush => self.shards.store().flush().unwrap(),
            Step::CollectGarbage => self.shards.store().collect_garbage().unwrap(),
            Step::Crash => {
                self.group_ids()
                    .into_iter()
                    .for_each(|group| self.apply(group));
                self.shards.crash();
                self.group_ids()
                    .into_iter()
                    .for_each(|group| self.check(group));
            }
        }
    }

    /// Splits `group` at `key`. If `child_id` belongs to a removed group, this simulates a split
    /// that is applied after its child was removed, which must not create the child again.
    fn split(&mut self, group: u32, child_id: u32, key: &Key) {
        // Two splits never create the same group, so the id of another live group is replaced.
        let is_taken = child_id != group && self.models.contains_key(&child_id);
        let child_id = match is_taken {
            // Generated child ids are below 10, so this one is unused.
            true => 10 + self.used_group_ids.len() as u32,
            false => child_id,
        };
        let payload = Split {
            group: child_id,
            key: key.clone(),
            conf: Vec::new(),
        };
        let model = self.models.get_mut(&group).unwrap();
        let split_off = (child_id != group).then(|| model.split(key)).flatten();
        let child_model = split_off.filter(|_| !self.used_group_ids.contains(&child_id));
        let group_log = self.shards.logs.get_mut(&group).unwrap();
        let record =
            group_log
                .builder
                .raw_record(KIND_SPLIT, &payload.encode(), /* commands */ 0);
        group_log.records.push(record);
        self.apply(group);
        // `adopt_children` returns the groups that the split created, and gives each a test log.
        let children = self.shards.adopt_children();
        assert_eq!(children.len(), usize::from(child_model.is_some()));
        if let Some(child_model) = child_model {
            self.used_group_ids.push(child_id);
            self.models.insert(child_id, child_model);
            self.check(child_id);
        }
    }
}

fn key() -> impl Strategy<Value = Key> {
    prop::collection::vec(prop::sample::select(&b"bdfh"[..]), 1..3)
}

/// A range bound or split key. It is either empty or a letter that no key uses.
fn bound() -> impl Strategy<Value = Key> {
    prop::collection::vec(prop::sample::select(&b"acegi"[..]), 0..2)
}

fn operation() -> impl Strategy<Value = Operation> {
    prop_oneof![
        5 => key().prop_map(Operation::Put),
        2 => key().prop_map(Operation::Delete),
        1 => (bound(), bound()).prop_map(|(first, end)| Operation::DeleteRange(first, end)),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let session = prop::option::weighted(0.5, (0usize..4, -1i64..2));
    let write = (
        0usize..6,
        session,
        prop::collection::vec(operation(), 1..3),
        prop::bool::weighted(0.05),
    );
    prop_oneof![
        20 => write.prop_map(|(group, session, operations, misrouted)| Step::Write { group, session, operations, misrouted }),
        2 => (0usize..6).prop_map(Step::Register),
        3 => (0usize..6, 1u32..7, bound()).prop_map(|(selector, child_id, key)| Step::Split(selector, child_id, key)),
        4 => (0usize..6).prop_map(Step::Apply),
        1 => (0usize..6).prop_map(Step::Remove),
        1 => Just(Step::Flush),
        1 => Just(Step::CollectGarbage),
        1 => Just(Step::Crash),
    ]
}

proptest! {
    #![proptest_config(seeds::config(/* cases */ 250))]

    #[test]
    fn random_splits_removals_and_crashes_match_the_model(steps in prop::collection::vec(step(), 1..60)) {
        let model = Model {
            next_revision: 1,
            ..Model::default()
        };
        let mut harness = Harness {
            shards: ShardedStore::new(),
            models: BTreeMap::from([(GROUP, model)]),
            sessions: Vec::new(),
            used_group_ids: vec![GROUP],
        };
        for step in &steps {
            harness.run_step(step);
        }
        harness.run_step(&Step::Crash);
    }
}

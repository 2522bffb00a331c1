//! Checks splits and removals of Raft groups against a reference model, with crashes. Each command
//! takes the next revision of its group, even if it is rejected.
//!
//! A group holds either client keys or the cluster's metadata, which is a separate key space. The
//! initial group starts with all client keys. If it splits at the empty key, it hands them all to
//! the child, and holds the metadata from then on.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use eraft_core::record::KIND_SPLIT;
use proptest::prelude::*;

use crate::support::batches::batch_status::{APPLIED, SEQUENCE_GAP, UNKNOWN_SESSION, WRONG_SHARD};
use crate::support::batches::{Batch, GROUP as INITIAL_GROUP, split_at};
use crate::support::seeds;
use crate::support::shards::{ShardedStore, StoreHelpers};

type Key = Vec<u8>;
/// Picks one of the groups or sessions that exist when a step runs, modulo their number.
type Selector = usize;

/// The group ids that random splits give to their children. They are few, so that a split often
/// names its own parent or a removed group.
const CHILD_IDS: std::ops::Range<u32> = 1..7;

#[derive(Clone, Debug)]
enum Command {
    Put(Key),
    Delete(Key),
    DeleteRange(Key, Key),
}

/// Whether a batch repeats its session's last sequence number, takes the next one, or skips one.
#[derive(Clone, Copy, Debug)]
enum Sequence {
    Duplicate,
    Next,
    Gap,
}

#[derive(Clone, Debug)]
struct Write {
    group: Selector,
    session: Option<(Selector, Sequence)>,
    commands: Vec<Command>,
    /// Sends a batch for the metadata to a group that holds client keys, or the reverse.
    is_for_wrong_kind_of_keys: bool,
}

#[derive(Clone, Debug)]
enum Step {
    /// Appends a batch to a group's log, without applying it.
    Write(Write),
    OpenSession {
        group: Selector,
    },
    Split {
        parent: Selector,
        child_id: u32,
        key: Key,
    },
    ApplyLog {
        group: Selector,
    },
    Remove {
        group: Selector,
    },
    Flush,
    /// Deletes the RocksDB rows that no group owns any more.
    DeleteUnownedRows,
    Crash,
}

#[derive(Clone, Debug, PartialEq)]
struct ReplySummary {
    status: u8,
    /// 0 if the batch was rejected.
    first_revision: u64,
    /// The last sequence number that the session has applied, or 0 without a session.
    last_sequence: u64,
}

fn applied(first_revision: u64, last_sequence: u64) -> ReplySummary {
    ReplySummary {
        status: APPLIED,
        first_revision,
        last_sequence,
    }
}

fn rejected(status: u8, last_sequence: u64) -> ReplySummary {
    ReplySummary {
        status,
        first_revision: 0,
        last_sequence,
    }
}

/// The expected state of one group.
#[derive(Clone, Debug, Default)]
struct GroupModel {
    /// The group owns the keys in `start..end`. An empty bound means no limit on that side.
    start: Key,
    end: Key,
    /// Whether the group's keys are metadata instead of client keys.
    holds_cluster_metadata: bool,
    /// The revision of each key's last write.
    revisions_by_key: BTreeMap<Key, u64>,
    /// For each session id, the first revision of each batch that the session has applied.
    sessions: BTreeMap<u64, Vec<u64>>,

    next_revision: u64,
    /// The replies to the batches that are in the log, but not applied yet.
    expected_replies: Vec<ReplySummary>,
}

impl GroupModel {
    fn contains(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && (self.end.is_empty() || key < &self.end[..])
    }

    fn contains_range(&self, start: &[u8], end: &[u8]) -> bool {
        let ends_inside = self.end.is_empty() || (!end.is_empty() && end <= &self.end[..]);
        (self.start.is_empty() || start >= &self.start[..]) && ends_inside
    }

    fn is_routed_correctly(&self, commands: &[Command], is_for_cluster_metadata: bool) -> bool {
        is_for_cluster_metadata == self.holds_cluster_metadata
            && commands.iter().all(|command| match command {
                Command::Put(key) | Command::Delete(key) => self.contains(key),
                Command::DeleteRange(start, end) => self.contains_range(start, end),
            })
    }

    /// Applies `batch`, which consists of `commands`, and returns the expected reply.
    fn write(&mut self, batch: &Batch, commands: &[Command]) -> ReplySummary {
        let first_revision = self.next_revision;
        self.next_revision += commands.len() as u64;
        let routed_correctly = self.is_routed_correctly(commands, batch.is_for_cluster_metadata);
        let has_session = batch.session != 0;
        if has_session {
            let Some(first_revisions) = self.sessions.get_mut(&batch.session) else {
                return rejected(UNKNOWN_SESSION, 0);
            };
            let last_sequence = first_revisions.len() as u64;
            match batch.sequence.cmp(&(last_sequence + 1)) {
                Ordering::Less => {
                    // A duplicate changes nothing, and gets the revision of the original batch.
                    return applied(first_revisions[batch.sequence as usize - 1], last_sequence);
                }
                Ordering::Greater => return rejected(SEQUENCE_GAP, last_sequence),
                Ordering::Equal if !routed_correctly => {
                    return rejected(WRONG_SHARD, last_sequence);
                }
                Ordering::Equal => first_revisions.push(first_revision),
            }
        } else if !routed_correctly {
            return rejected(WRONG_SHARD, 0);
        }
        for (revision, command) in (first_revision..).zip(commands) {
            match command {
                Command::Put(key) => _ = self.revisions_by_key.insert(key.clone(), revision),
                Command::Delete(key) => _ = self.revisions_by_key.remove(key),
                Command::DeleteRange(start, end) => self
                    .revisions_by_key
                    .retain(|key, _| key < start || (!end.is_empty() && key >= end)),
            }
        }
        applied(first_revision, batch.sequence)
    }

    /// Splits at `key` and returns the child, or `None` if the split is invalid. An empty `key` is
    /// valid only for the first split, and hands all client keys to the child.
    fn split(&mut self, key: &Key) -> Option<GroupModel> {
        let owns_all_keys =
            self.start.is_empty() && self.end.is_empty() && !self.holds_cluster_metadata;
        let is_inside = !key.is_empty() && self.contains(key) && *key > self.start;
        let hands_over_all_keys = key.is_empty() && owns_all_keys;
        if !is_inside && !hands_over_all_keys {
            return None;
        }
        let split_off = GroupModel {
            start: key.clone(),
            end: self.end.clone(),
            holds_cluster_metadata: self.holds_cluster_metadata,
            revisions_by_key: self.revisions_by_key.split_off(key),
            next_revision: self.next_revision,
            ..GroupModel::default()
        };
        if hands_over_all_keys {
            self.holds_cluster_metadata = true;
        } else {
            self.end = key.clone();
        }
        Some(split_off)
    }
}

struct Harness {
    shards: ShardedStore,
    models: BTreeMap<u32, GroupModel>,
    /// The session ids of all groups, so a batch may name a session that its group does not know.
    sessions: Vec<u64>,
    /// All group ids that were ever assigned, including those of removed groups.
    used_group_ids: Vec<u32>,
}

impl Harness {
    fn select_group(&self, selector: Selector) -> u32 {
        *self
            .models
            .keys()
            .nth(selector % self.models.len())
            .unwrap()
    }

    fn apply_and_check(&mut self, group: u32) {
        let model = self.models.get_mut(&group).unwrap();
        let expected = std::mem::take(&mut model.expected_replies);
        let replies = self.shards.apply_pending_records(group).into_iter();
        let actual: Vec<_> = replies
            .map(|reply| ReplySummary {
                status: reply.status,
                first_revision: reply.first_revision,
                last_sequence: reply.last_sequence,
            })
            .collect();
        assert_eq!(actual, expected, "group {group}");
        self.check_state(group);
    }

    fn check_state(&self, group: u32) {
        let model = &self.models[&group];
        if self.shards.store().applied(group).index == 0 {
            // The store has no state for a group that has applied nothing.
            return assert!(model.revisions_by_key.is_empty());
        }
        let found = self.shards.entries(group).into_iter();
        let found: BTreeMap<_, _> = found.map(|entry| (entry.key, entry.revision)).collect();
        assert_eq!(found, model.revisions_by_key, "group {group}");
        let key_range = self.shards.key_range_of(group).unwrap();
        let holds_cluster_metadata = key_range.system;
        let bounds = (key_range.start, key_range.end, holds_cluster_metadata);
        let expected = (
            model.start.clone(),
            model.end.clone(),
            model.holds_cluster_metadata,
        );
        assert_eq!(bounds, expected, "group {group}");
    }

    fn group_ids(&self) -> Vec<u32> {
        self.models.keys().copied().collect()
    }

    fn run_step(&mut self, step: &Step) {
        match step {
            Step::Write(write) => self.write(write),
            Step::OpenSession { group } => self.open_session(self.select_group(*group)),
            Step::Split {
                parent,
                child_id,
                key,
            } => self.split(self.select_group(*parent), *child_id, key),
            Step::ApplyLog { group } => self.apply_and_check(self.select_group(*group)),
            Step::Remove { group } => self.remove(self.select_group(*group)),
            Step::Flush => self.shards.flush(),
            Step::DeleteUnownedRows => self.shards.delete_unowned_rows(),
            Step::Crash => self.crash(),
        }
    }

    fn write(&mut self, write: &Write) {
        let group = self.select_group(write.group);
        let model = self.models.get_mut(&group).unwrap();
        let mut batch = Batch::new();
        if let Some((selector, sequence)) = write.session
            && !self.sessions.is_empty()
        {
            let id = self.sessions[selector % self.sessions.len()];
            let last_sequence = model.sessions.get(&id).map_or(0, Vec::len) as u64;
            batch = Batch::in_session(id).sequence(match sequence {
                // A new session has no batch to repeat, so it sends its first one instead.
                Sequence::Duplicate => last_sequence.max(1),
                Sequence::Next => last_sequence + 1,
                Sequence::Gap => last_sequence + 2,
            });
        }
        batch.is_for_cluster_metadata = if write.is_for_wrong_kind_of_keys {
            !model.holds_cluster_metadata
        } else {
            model.holds_cluster_metadata
        };
        for command in &write.commands {
            batch = match command {
                Command::Put(key) => batch.put(key, b"value"),
                Command::Delete(key) => batch.delete(key),
                Command::DeleteRange(start, end) => batch.delete_range(start, end),
            };
        }
        let reply = model.write(&batch, &write.commands);
        model.expected_replies.push(reply);
        self.shards.log(group).append(&[batch]);
    }

    fn open_session(&mut self, group: u32) {
        let model = self.models.get_mut(&group).unwrap();
        // A session's id is the revision of the command that opens it.
        let id = model.next_revision;
        model.next_revision += 1;
        model.sessions.insert(id, Vec::new());
        model.expected_replies.push(applied(id, 0));
        self.sessions.push(id);
        let batch = Batch {
            is_for_cluster_metadata: model.holds_cluster_metadata,
            ..Batch::open_session()
        };
        self.shards.log(group).append(&[batch]);
    }

    fn remove(&mut self, group: u32) {
        // The initial group stays, so that later steps always have a group to select.
        if group == INITIAL_GROUP {
            return;
        }
        self.apply_and_check(group);
        let store = self.shards.store();
        let arbitrary_replica_id = 1;
        store.remove(group, arbitrary_replica_id).unwrap();
        store.finish_removal(group).unwrap(); // Records that the group's Raft log is deleted too.
        self.shards.logs.remove(&group);
        self.models.remove(&group);
    }

    fn crash(&mut self) {
        // Checks the outstanding replies first, because the replay discards replies. The crash
        // still loses all changes since the last flush.
        for group in self.group_ids() {
            self.apply_and_check(group);
        }
        self.shards.crash_and_replay();
        for group in self.group_ids() {
            self.check_state(group);
        }
    }

    /// An invalid split changes nothing. If `child_id` belongs to a removed group, the parent gives
    /// up the keys, but no child is created.
    fn split(&mut self, parent: u32, mut child_id: u32, key: &Key) {
        // A real cluster never reuses the id of another live group, so the test picks a fresh one.
        // The parent's own id is kept, to test an invalid split.
        if child_id != parent && self.models.contains_key(&child_id) {
            let id_above_all_used = CHILD_IDS.end + self.used_group_ids.len() as u32;
            child_id = id_above_all_used;
        }
        let model = self.models.get_mut(&parent).unwrap();
        let split_off = if child_id == parent {
            None
        } else {
            model.split(key)
        };
        let was_removed =
            self.used_group_ids.contains(&child_id) && !self.models.contains_key(&child_id);
        let expected_child = split_off.filter(|_| !was_removed);

        let payload = split_at(key, child_id).encode();
        self.shards
            .log(parent)
            .append_without_commands(KIND_SPLIT, &payload);
        self.apply_and_check(parent);
        let store_created_child = self.shards.create_log_for_new_child().is_some();
        assert_eq!(store_created_child, expected_child.is_some());
        if let Some(model) = expected_child {
            self.used_group_ids.push(child_id);
            self.models.insert(child_id, model);
            self.check_state(child_id);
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

fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        5 => key().prop_map(Command::Put),
        2 => key().prop_map(Command::Delete),
        1 => (bound(), bound()).prop_map(|(start, end)| Command::DeleteRange(start, end)),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let group = || 0usize..6;
    let sequence = prop::sample::select(&[Sequence::Duplicate, Sequence::Next, Sequence::Gap][..]);
    let session = prop::option::weighted(0.5, (0usize..4, sequence));
    let commands = prop::collection::vec(command(), 1..3);
    let is_for_wrong_kind_of_keys = prop::bool::weighted(0.05);
    let write = (group(), session, commands, is_for_wrong_kind_of_keys).prop_map(
        |(group, session, commands, is_for_wrong_kind_of_keys)| Write {
            group,
            session,
            commands,
            is_for_wrong_kind_of_keys,
        },
    );
    let split = (group(), CHILD_IDS, bound()).prop_map(|(parent, child_id, key)| Step::Split {
        parent,
        child_id,
        key,
    });
    prop_oneof![
        20 => write.prop_map(Step::Write),
        2 => group().prop_map(|group| Step::OpenSession { group }),
        3 => split,
        4 => group().prop_map(|group| Step::ApplyLog { group }),
        1 => group().prop_map(|group| Step::Remove { group }),
        1 => Just(Step::Flush),
        1 => Just(Step::DeleteUnownedRows),
        1 => Just(Step::Crash),
    ]
}

proptest! {
    #![proptest_config(seeds::config(/* cases */ 250))]

    #[test]
    fn random_splits_removals_and_crashes_match_the_model(
        steps in prop::collection::vec(step(), 1..60),
    ) {
        let model = GroupModel {
            next_revision: 1,
            ..GroupModel::default()
        };
        let mut harness = Harness {
            shards: ShardedStore::new(),
            models: BTreeMap::from([(INITIAL_GROUP, model)]),
            sessions: Vec::new(),
            used_group_ids: vec![INITIAL_GROUP],
        };
        for step in &steps {
            harness.run_step(step);
        }
        harness.run_step(&Step::Crash);
    }
}

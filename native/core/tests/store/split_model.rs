//! Checks splits and removals of groups against a reference model. Random records of several groups
//! are applied in batches of any length, with crashes between apply batches.

use std::collections::BTreeMap;

use eraft_core::command::Split;
use eraft_core::record::KIND_SPLIT;
use proptest::prelude::*;

use crate::support::batches::{Batch, GROUP};
use crate::support::seeds;
use crate::support::shards::Shards;

type Key = Vec<u8>;

#[derive(Clone, Debug)]
enum Piece {
    Put(Key),
    Delete(Key),
    Range(Key, Key),
}

#[derive(Clone, Debug)]
enum Step {
    /// `session` is `None` for a batch without a session. Otherwise it selects a registered session
    /// and an offset from its next sequence number: 0 is the next batch, -1 a duplicate, 1 a gap.
    Write {
        group: usize,
        of: Option<(usize, i64)>,
        pieces: Vec<Piece>,
        system: bool,
    },
    Register(usize),
    Split(usize, u32, Key),
    /// Applies all pending records of the selected group.
    Apply(usize),
    Remove(usize),
    Flush,
    Clear,
    Crash,
}

/// The expected state of one group.
#[derive(Clone, Debug, Default)]
struct Model {
    start: Key,
    end: Key,
    system: bool,
    /// Maps each key to its revision.
    entries: BTreeMap<Key, u64>,
    /// The first revision of each applied batch, by session id.
    sessions: BTreeMap<u64, Vec<u64>>,
    next_revision: u64,
    /// Status, first revision and last sequence of each record that is not applied yet.
    expected: Vec<(u8, u64, u64)>,
}

impl Model {
    fn has(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && (self.end.is_empty() || key < &self.end[..])
    }

    fn has_range(&self, first: &[u8], end: &[u8]) -> bool {
        let reaches_end = self.end.is_empty() || (!end.is_empty() && end <= &self.end[..]);
        (self.start.is_empty() || first >= &self.start[..]) && reaches_end
    }

    fn is_meant(&self, pieces: &[Piece], system: bool) -> bool {
        system == self.system
            && pieces.iter().all(|piece| match piece {
                Piece::Put(key) | Piece::Delete(key) => self.has(key),
                Piece::Range(first, end) => self.has_range(first, end),
            })
    }

    /// Applies `batch` as the next record of the log, and queues its expected reply.
    fn write(&mut self, batch: &Batch, pieces: &[Piece]) {
        let first = self.next_revision;
        self.next_revision += pieces.len() as u64;
        let here = self.is_meant(pieces, batch.system);
        if batch.session > 0 {
            let Some(answers) = self.sessions.get_mut(&batch.session) else {
                return self.expected.push((1, 0, 0));
            };
            let (last, next) = (answers.len() as u64, batch.sequence);
            match next.cmp(&(last + 1)) {
                std::cmp::Ordering::Less => {
                    let known = answers[next as usize - 1];
                    return self.expected.push((0, known, last));
                }
                std::cmp::Ordering::Greater => return self.expected.push((2, 0, last)),
                std::cmp::Ordering::Equal if !here => return self.expected.push((5, 0, last)),
                std::cmp::Ordering::Equal => answers.push(first),
            }
        } else if !here {
            return self.expected.push((5, 0, 0));
        }
        self.expected.push((0, first, batch.sequence));
        for (revision, piece) in (first..).zip(pieces) {
            match piece {
                Piece::Put(key) => _ = self.entries.insert(key.clone(), revision),
                Piece::Delete(key) => _ = self.entries.remove(key),
                Piece::Range(first, end) => self
                    .entries
                    .retain(|key, _| key < first || (!end.is_empty() && key >= end)),
            }
        }
    }

    /// Splits at `key` and returns the child, or `None` if the split is invalid.
    fn split(&mut self, key: &Key) -> Option<Model> {
        let whole = self.start.is_empty() && self.end.is_empty() && !self.system;
        let inside = !key.is_empty() && self.has(key) && *key > self.start;
        if !(inside || key.is_empty() && whole) {
            return None;
        }
        let off = Model {
            start: key.clone(),
            end: self.end.clone(),
            system: self.system,
            entries: self.entries.split_off(key),
            next_revision: self.next_revision,
            ..Model::default()
        };
        (self.end, self.system) = (key.clone(), self.system || key.is_empty());
        Some(off)
    }
}

struct World {
    shards: Shards,
    models: BTreeMap<u32, Model>,
    sessions: Vec<u64>,
    /// All group ids that were ever assigned, including those of removed groups.
    used: Vec<u32>,
}

impl World {
    fn group(&self, at: usize) -> u32 {
        *self.models.keys().nth(at % self.models.len()).unwrap()
    }

    /// Appends a record to the group's log without applying it.
    fn record(&mut self, group: u32, batch: &Batch) {
        let journal = self.shards.journals.get_mut(&group).unwrap();
        let record = journal.log.record(std::slice::from_ref(batch));
        journal.records.push(record);
    }

    fn apply(&mut self, group: u32) {
        let model = self.models.get_mut(&group).unwrap();
        let expected = std::mem::take(&mut model.expected);
        let told = self.shards.catch_up(group).into_iter();
        let told = told.flat_map(|(_, replies)| replies);
        let told: Vec<_> = told
            .map(|reply| (reply.status, reply.first_revision, reply.last_sequence))
            .collect();
        assert_eq!(told, expected, "group {group}");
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
        let (scope, _) = self.shards.store().place(group).unwrap();
        let bounds = (scope.start, scope.end, scope.system);
        let wanted = (model.start.clone(), model.end.clone(), model.system);
        assert_eq!(bounds, wanted, "group {group}");
    }

    fn all(&self) -> Vec<u32> {
        self.models.keys().copied().collect()
    }

    fn act(&mut self, step: &Step) {
        match step {
            Step::Write {
                group,
                of,
                pieces,
                system,
            } => {
                let group = self.group(*group);
                let model = self.models.get_mut(&group).unwrap();
                let mut batch = Batch::new();
                if let Some((at, ahead)) = of.filter(|_| !self.sessions.is_empty()) {
                    let id = self.sessions[at % self.sessions.len()];
                    let last = model.sessions.get(&id).map_or(0, Vec::len) as i64;
                    batch = Batch::of(id, (last + 1 + ahead).max(1) as u64, 0);
                }
                batch.system = *system ^ model.system;
                let batch = pieces.iter().fold(batch, |batch, piece| match piece {
                    Piece::Put(key) => batch.put(key, b"value"),
                    Piece::Delete(key) => batch.delete(key),
                    Piece::Range(first, end) => batch.delete_range(first, end, -1, false),
                });
                model.write(&batch, pieces);
                self.record(group, &batch);
            }
            Step::Register(at) => {
                let group = self.group(*at);
                let model = self.models.get_mut(&group).unwrap();
                let id = model.next_revision;
                model.next_revision += 1;
                model.sessions.insert(id, Vec::new());
                model.expected.push((0, id, 0));
                let system = model.system;
                self.sessions.push(id);
                let batch = Batch {
                    system,
                    ..Batch::register()
                };
                self.record(group, &batch);
            }
            Step::Split(at, other, key) => self.split(self.group(*at), *other, key),
            Step::Apply(at) => self.apply(self.group(*at)),
            Step::Remove(at) => {
                let group = self.group(*at);
                if group != GROUP {
                    self.apply(group);
                    self.shards.store().remove(group, 1).unwrap();
                    self.shards.store().finish_removal(group).unwrap();
                    self.shards.journals.remove(&group);
                    self.models.remove(&group);
                }
            }
            Step::Flush => self.shards.store().flush().unwrap(),
            Step::Clear => self.shards.store().clear_left().unwrap(),
            Step::Crash => {
                self.all().into_iter().for_each(|group| self.apply(group));
                self.shards.crash();
                self.all().into_iter().for_each(|group| self.check(group));
            }
        }
    }

    /// Splits `group` at `key`. A child id that belongs to another live group is replaced by a
    /// fresh one, because two splits never create the same group. The id of a removed group is
    /// kept: it simulates a split that is applied after its child was removed.
    fn split(&mut self, group: u32, other: u32, key: &Key) {
        let is_taken = other != group && self.models.contains_key(&other);
        let other = match is_taken {
            true => 10 + self.used.len() as u32,
            false => other,
        };
        let payload = Split {
            group: other,
            key: key.clone(),
            conf: Vec::new(),
        };
        let model = self.models.get_mut(&group).unwrap();
        let off = (other != group).then(|| model.split(key)).flatten();
        let born = off.filter(|_| !self.used.contains(&other));
        let journal = self.shards.journals.get_mut(&group).unwrap();
        let record = journal.log.seal(KIND_SPLIT, &payload.encode(), 0);
        journal.records.push(record);
        self.apply(group);
        let births = self.shards.adopt();
        assert_eq!(births.len(), usize::from(born.is_some()));
        if let Some(born) = born {
            self.used.push(other);
            self.models.insert(other, born);
            self.check(other);
        }
    }
}

fn key() -> impl Strategy<Value = Key> {
    prop::collection::vec(prop::sample::select(&b"bdfh"[..]), 1..3)
}

fn bound() -> impl Strategy<Value = Key> {
    prop::collection::vec(prop::sample::select(&b"acegi"[..]), 0..2)
}

fn piece() -> impl Strategy<Value = Piece> {
    prop_oneof![
        5 => key().prop_map(Piece::Put),
        2 => key().prop_map(Piece::Delete),
        1 => (bound(), bound()).prop_map(|(first, end)| Piece::Range(first, end)),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let of = prop::option::weighted(0.5, (0usize..4, -1i64..2));
    let write = (
        0usize..6,
        of,
        prop::collection::vec(piece(), 1..3),
        prop::bool::weighted(0.05),
    );
    prop_oneof![
        20 => write.prop_map(|(group, of, pieces, system)| Step::Write { group, of, pieces, system }),
        2 => (0usize..6).prop_map(Step::Register),
        3 => (0usize..6, 1u32..7, bound()).prop_map(|(at, other, key)| Step::Split(at, other, key)),
        4 => (0usize..6).prop_map(Step::Apply),
        1 => (0usize..6).prop_map(Step::Remove),
        1 => Just(Step::Flush),
        1 => Just(Step::Clear),
        1 => Just(Step::Crash),
    ]
}

proptest! {
    #![proptest_config(seeds::config(250))]

    #[test]
    fn any_history_of_groups(steps in prop::collection::vec(step(), 1..60)) {
        let model = Model {
            next_revision: 1,
            ..Model::default()
        };
        let mut world = World {
            shards: Shards::new(),
            models: BTreeMap::from([(GROUP, model)]),
            sessions: Vec::new(),
            used: vec![GROUP],
        };
        for step in &steps {
            world.act(step);
        }
        world.act(&Step::Crash);
    }
}

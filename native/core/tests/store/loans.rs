//! The steps of a cross-shard transaction in the store: prepare, import, decide, resolve and
//! forget.

use eraft_core::command::flag::WIDE;
use eraft_core::command::kind::{APPEND, BORROW, FORGET, INCREMENT, LEND, PUT, RELEASE, RETURN};
use eraft_core::store::{Store, StoreError};

use crate::support::batches::{Batch, GROUP as PARTICIPANT, Scan};
use crate::support::lasting::Watcher;
use crate::support::shards::Shards;

const HOME: u32 = 2;
const HELD_UP: u8 = 6;

fn two() -> Shards {
    let mut shards = Shards::new();
    shards.one(PARTICIPANT, Batch::new().put(b"a", b"1").put(b"c", b"1"));
    shards.split(PARTICIPANT, HOME, b"m");
    shards
}

impl Shards {
    /// Applies one transaction step and returns its payload, or `None` if the step was rejected.
    fn step(
        &mut self,
        group: u32,
        kind: u8,
        key: &[u8],
        value: &[u8],
        number: i64,
    ) -> Option<Vec<u8>> {
        self.one(group, Batch::new().command(kind, 0, 0, key, value, number))
            .rows
            .remove(0)
            .entry?
            .value
    }

    /// Raises the group's next revision to the highest of all groups, as a leader does before an
    /// import or a resolve.
    fn raise(&mut self, group: u32) {
        let highest = self
            .journals
            .values()
            .map(|it| it.log.next_revision)
            .max()
            .unwrap();
        self.journals.get_mut(&group).unwrap().log.next_revision = highest;
    }

    /// Locks keys on the participant and returns the read set. Each byte of `keys` is one key.
    fn lend(&mut self, keys: &[u8]) -> Option<Vec<u8>> {
        let wishes: Vec<u8> = keys.iter().flat_map(|key| [1, 1, 0, *key]).collect();
        self.step(PARTICIPANT, LEND, &keys[..1], &wishes, HOME.into())
    }

    /// Prepares the keys and imports them on the coordinator. Returns the lock id.
    fn fetch(&mut self, keys: &[u8]) -> Vec<u8> {
        let parcel = self.lend(keys).unwrap();
        self.raise(HOME);
        self.step(HOME, BORROW, b"", &parcel, 1).unwrap();
        parcel[..16].to_vec()
    }

    fn wide(&mut self, kind: u8, key: &[u8], value: &[u8], number: i64) -> u8 {
        self.one(
            HOME,
            Batch::new().command(kind, WIDE, 0, key, value, number),
        )
        .status
    }

    fn bring(&mut self, name: &[u8], number: i64, group: u32, key: &[u8]) -> Option<Vec<u8>> {
        let parcel = self.step(HOME, RELEASE, b"", name, number)?;
        self.raise(group);
        self.step(group, RETURN, key, &parcel, 0)
    }

    /// Checks that every row is valid in a snapshot, then flushes and restarts, so that the state
    /// is reloaded from the rows.
    fn reopen(&mut self) {
        for group in self.store().groups() {
            let mut export = self.store().export(group).unwrap();
            assert!(
                export
                    .rows(&mut |key, value| !Store::is_row(key, value))
                    .unwrap()
            );
        }
        self.store().flush().unwrap();
        self.crash();
    }
}

#[test]
fn a_key_is_in_one_place_whatever_restarts_or_splits() {
    let shards = &mut two();
    assert_eq!(shards.wide(INCREMENT, b"a", b"", 1), HELD_UP);
    let name = &shards.fetch(b"ac");
    shards.reopen();
    assert_eq!(shards.lend(b"bc"), None);
    for batch in [
        Batch::new().put(b"a", b"x"),
        Batch::new().delete_range(b"b", b"d", -1, false),
    ] {
        assert_eq!(shards.one(PARTICIPANT, batch).status, HELD_UP);
    }
    let scan = |end: &[u8]| Scan {
        first: b"b".into(),
        end: end.into(),
        ..Scan::default()
    };
    assert_eq!(
        [b"c", b"d"].map(|end| shards.scan(PARTICIPANT, &scan(end)).err()),
        [None, Some(StoreError::Lent)]
    );
    for key in [b"a", b"c", b"c"] {
        assert_eq!(shards.wide(INCREMENT, key, b"", 1), 0);
        shards.reopen();
    }
    shards.split(PARTICIPANT, 3, b"b");
    assert_eq!(shards.bring(name, 0, PARTICIPANT, b"a").unwrap(), b"b");
    shards.reopen();
    assert_eq!(shards.wide(INCREMENT, b"c", b"", 1), HELD_UP);
    assert_eq!(shards.read(3, &[b"c"]), Err(StoreError::Lent));
    shards.bring(name, 0, 3, b"b");
    shards.step(HOME, FORGET, b"", name, 0);
    shards.reopen();
    assert_eq!(
        [
            shards.value(PARTICIPANT, b"a").unwrap(),
            shards.value(3, b"c").unwrap()
        ],
        [b"2", b"3"]
    );
    assert!((1..=3).all(|group| shards.store().loans(group).is_empty()));
}

#[test]
fn a_loan_is_borrowed_only_in_its_term_and_behind_its_revisions() {
    let shards = &mut two();
    let parcel = &shards.lend(b"a").unwrap();
    assert_eq!(shards.step(HOME, BORROW, b"", parcel, 1), None);
    shards.journals.get_mut(&HOME).unwrap().log.term = 2;
    assert_eq!(
        [1, 2].map(|term| shards.step(HOME, BORROW, b"", parcel, term).is_some()),
        [false, true]
    );
}

#[test]
fn watchers_get_each_change_once_however_its_parcels_come() {
    let shards = &mut two();
    let mut watcher = Watcher {
        position: shards.keep(PARTICIPANT, b"a"),
        ..Watcher::default()
    };
    let name = &shards.fetch(b"a");
    shards.wide(PUT, b"a", &[b'x'; 600_000], 0);
    shards.wide(APPEND, b"a", b"y", 0);
    assert_eq!(
        [1, 0, 0, 1, 0].map(|number| shards.bring(name, number, PARTICIPANT, b"a").is_some()),
        [false, true, true, true, true]
    );
    let told = watcher.next(shards.store(), PARTICIPANT, 3_000_000).unwrap();
    assert_eq!(
        told.iter().map(String::len).collect::<Vec<_>>(),
        [600_006, 600_007]
    );
}

#[test]
fn keys_expire_by_the_time_of_their_owner_and_not_while_they_are_lent() {
    let shards = &mut two();
    shards.pass(HOME, 1_000);
    shards.one(
        PARTICIPANT,
        Batch::new()
            .put_for(b"a", b"1", 100)
            .put_for(b"b", b"1", 10),
    );
    let mut watcher = Watcher {
        position: shards.keep(PARTICIPANT, b"a"),
        ..Watcher::default()
    };
    let name = &shards.fetch(b"abc");
    shards.wide(INCREMENT, b"a", b"", 1);
    shards.wide(PUT, b"c", b"new", 200);
    shards.pass(PARTICIPANT, 50);
    shards.sweep(PARTICIPANT);
    shards.bring(name, 0, PARTICIPANT, b"a");
    let after = |ms| {
        shards.pass(PARTICIPANT, ms);
        shards.sweep(PARTICIPANT);
        watcher
            .next(shards.store(), PARTICIPANT, 1_000)
            .unwrap()
            .join(", ")
    };
    assert_eq!(
        [30, 30, 100, 100].map(after),
        ["put a=2, put c=new", "delete a=", "delete c=", "delete b="]
    );
}

/// Merges groups, each taken from the given store, into one. `groups` must be in key order.
fn unite(groups: &[(u32, &Shards)]) -> Shards {
    let united = Shards::new();
    let (store, whole) = (united.store(), united.store().successor());
    for &(group, shards) in groups {
        let mut export = shards.store().export(group).unwrap();
        let own = store
            .successor_in(&whole, export.scope(), group == PARTICIPANT)
            .unwrap();
        export
            .rows(&mut |key, value| {
                store
                    .add_rows(&own, &mut [(key, value)].into_iter())
                    .is_err()
            })
            .unwrap();
        store
            .succeed(group, &own, export.scope().clone(), export.applied(), &[])
            .unwrap();
    }
    store.unite(PARTICIPANT, &whole).unwrap();
    united
}

#[test]
fn groups_that_become_one_keep_the_changes_that_were_on_their_way() {
    let shards = &mut two();
    shards.fetch(b"a");
    shards.wide(INCREMENT, b"a", b"", 1);
    let united = unite(&[(PARTICIPANT, shards), (HOME, shards)]);
    assert_eq!(united.value(PARTICIPANT, b"a").unwrap(), b"2");
}

#[test]
fn a_group_that_lags_changes_no_key_that_a_split_has_taken_from_it() {
    let [(lagging, _), (mut ahead, name)] = [two(), two()].map(|mut shards| {
        let name = shards.fetch(b"ac");
        shards.wide(INCREMENT, b"a", b"", 1);
        shards.wide(INCREMENT, b"c", b"", 1);
        (shards, name)
    });
    ahead.split(PARTICIPANT, 3, b"b");
    ahead.bring(&name, 0, PARTICIPANT, b"a");
    ahead.bring(&name, 0, 3, b"b");
    ahead.one(3, Batch::new().put(b"c", b"newer").put_for(b"d", b"1", 100));
    ahead.pass(3, 200);
    let united = unite(&[(PARTICIPANT, &lagging), (3, &ahead), (HOME, &lagging)]);
    assert_eq!(united.value(PARTICIPANT, b"a").unwrap(), b"2");
    assert_eq!(united.value(PARTICIPANT, b"c").unwrap(), b"newer");
    assert_eq!(united.value(PARTICIPANT, b"d"), None);
}

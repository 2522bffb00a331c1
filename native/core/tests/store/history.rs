//! A group's change log: its contents, its retention, and that a gap is always reported.

use eraft_core::command::kind;
use eraft_core::command::limits::HISTORY_MS;
use eraft_core::generated::command::eraft::command::ChangeHeader;
use eraft_core::store::StoreError::HistoryLost;

use crate::support::batches::{Batch, GROUP};
use crate::support::lasting::Watcher;
use crate::support::shards::Shards;

const MIB: u32 = 1 << 20;

fn watch(shards: &mut Shards) -> Watcher {
    Watcher {
        position: shards.keep(GROUP, b"a"),
        ..Watcher::default()
    }
}

fn rows(shards: &Shards) -> usize {
    let mut count = 0;
    let mut take = |_: &[u8], _: &[u8]| {
        count += 1;
        false
    };
    shards
        .store()
        .export(GROUP)
        .unwrap()
        .rows(&mut take)
        .unwrap();
    count
}

#[test]
fn it_tells_what_commands_did_and_each_command_in_one_page() {
    let mut shards = Shards::new();
    shards.one(GROUP, Batch::new().put(b"a", b"x"));
    assert_eq!(rows(&shards), 1, "a group without watchers stores no change log");
    let mut watcher = watch(&mut shards);
    let batch = Batch::new()
        .append(b"a", b"y")
        .transact(2)
        .put(b"undone", b"")
        .increment(b"a", 1);
    let batch = batch
        .transact(2)
        .increment(b"n", 2)
        .put(b"b", b"z")
        .on(kind::TOUCH, b"a", 9);
    shards.one(GROUP, batch.delete_range(b"b", b"", -1, false));
    shards.split(GROUP, 2, b"m");
    shards.one(2, Batch::new().put(b"z", b"1"));
    let pages = [0; 6].map(|_| watcher.next(shards.store(), GROUP, 0).unwrap().join(", "));
    assert_eq!(
        pages,
        [
            "put a=xy",
            "put n=2, put b=z",
            "touch a=",
            "delete b=, delete n=",
            "split m=",
            ""
        ]
    );
    assert_eq!(
        Watcher::default().next(shards.store(), 2, 0).unwrap(),
        ["put z=1"]
    );
    watcher.position = 1;
    assert_eq!(watcher.next(shards.store(), GROUP, 0), Err(HistoryLost));
}

#[test]
fn changes_to_what_was_told_come_between_the_keys_that_are_there() {
    let mut shards = Shards::new();
    let all = |value| Batch::new().put(b"a", value).put(b"b", value);
    shards.one(GROUP, all(b"1"));
    let mut watcher = Watcher {
        unsent: vec![0],
        ..watch(&mut shards)
    };
    assert_eq!(watcher.next(shards.store(), GROUP, 0).unwrap(), ["put a=1"]);
    shards.one(GROUP, all(b"2"));
    assert_eq!(
        watcher.next(shards.store(), GROUP, MIB).unwrap(),
        ["put a=2", "put b=2"]
    );
    assert!(watcher.unsent.is_empty());
}

#[test]
fn a_cursor_is_good_until_a_change_is_not_kept() {
    let mut shards = Shards::new();
    let mut watcher = watch(&mut shards);
    shards.one(GROUP, Batch::new().put(b"a", &[1; 10_000]));
    shards.pass(GROUP, HISTORY_MS);
    assert_eq!(watcher.next(shards.store(), GROUP, MIB).unwrap().len(), 1);
    shards.one(GROUP, Batch::new().put(b"a", b"nobody has asked for long"));
    assert_eq!(rows(&shards), 2, "all change log pages are deleted");
    let mut later = watch(&mut shards);
    shards.one(GROUP, Batch::new().put(b"a", b"2"));
    assert_eq!(watcher.next(shards.store(), GROUP, MIB), Err(HistoryLost));
    assert_eq!(later.next(shards.store(), GROUP, MIB).unwrap(), ["put a=2"]);
}

#[test]
fn it_is_bounded_and_the_same_however_the_log_is_cut_into_bursts() {
    let mut shards = Shards::new();
    let mut first = watch(&mut shards);
    shards.one(GROUP, Batch::new().put(b"a", &[b'x'; 1_000_000]));
    shards.store().flush().unwrap();
    let appends = |count| (0..count).fold(Batch::new(), |batch, _| batch.append(b"a", b"y"));
    for _ in 0..14 {
        shards.one(GROUP, appends(10));
    }
    assert_eq!(first.next(shards.store(), GROUP, MIB), Err(HistoryLost));
    assert!(rows(&shards) <= 32 * 1024 + 3);
    let mut second = watch(&mut shards);
    shards.one(GROUP, appends(10_000)); // This would be 10 GB of changes.
    assert_eq!(second.next(shards.store(), GROUP, MIB), Err(HistoryLost));
    watch(&mut shards);
    shards.one(GROUP, appends(1));
    let mut other = Shards::new();
    other.journals = std::mem::take(&mut shards.journals);
    other.catch_up(GROUP);
    assert_eq!(other.store().digest(GROUP), shards.store().digest(GROUP));
}

#[test]
fn a_value_that_looks_like_a_change_is_none() {
    let mut shards = Shards::new();
    let mut watcher = watch(&mut shards);
    watcher.position += 25;
    let forged = ChangeHeader::new(1, 0, 0, 30, 1, watcher.position);
    shards.one(GROUP, Batch::new().put(b"a", &forged.0).put(b"b", b"other"));
    assert_eq!(watcher.next(shards.store(), GROUP, 0), Err(HistoryLost));
}

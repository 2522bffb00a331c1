//! Splits in the store: key ownership, requests for keys of another shard, and crashes.
//!
//! Each shard is a key range with its own Raft group. `GROUP` initially has all keys, and
//! `shards.split(parent, child, key)` applies a split and returns the groups that it created.

use eraft_core::command::Split;
use eraft_core::record::CONF_BYTES_MAX;
use eraft_core::store::{AppliedPosition, CachedRead, KeyRange, StoreError};

use crate::support::batches::{Batch, GROUP, ScanRequest};
use crate::support::shards::ShardedStore;

const STATUS_APPLIED: u8 = 0;
const STATUS_UNKNOWN_SESSION: u8 = 1;
const STATUS_SEQUENCE_GAP: u8 = 2;
const STATUS_WRONG_SECRET: u8 = 4;
const STATUS_WRONG_SHARD: u8 = 5;

/// As the `snapshot` of a scan request, reads the current state.
const NO_SNAPSHOT: u64 = 0;
/// As the `snapshot` of a scan request, pins a new snapshot. The response has its id.
const PIN_NEW_SNAPSHOT: u64 = 1;

fn put(keys: &[&str]) -> Batch {
    let batch = Batch::new();
    keys.iter()
        .fold(batch, |batch, key| batch.put(key.as_bytes(), b"1"))
}

fn keys(shards: &ShardedStore, group: u32) -> Vec<String> {
    let entries = shards.entries(group).into_iter();
    entries
        .map(|(key, ..)| String::from_utf8(key).unwrap())
        .collect()
}

/// An empty `end` means no upper bound.
fn key_range(start: &str, end: &str) -> KeyRange {
    KeyRange {
        start: start.into(),
        end: end.into(),
        system: false,
    }
}

fn range_of(shards: &ShardedStore, group: u32) -> Option<KeyRange> {
    shards
        .store()
        .key_range_and_size(group)
        .map(|(key_range, _)| key_range)
}

#[test]
fn a_split_moves_the_keys_from_the_split_key_upwards_to_the_child() {
    let mut shards = ShardedStore::new();
    shards.apply_one(GROUP, put(&["a", "m", "z"]));
    let children = shards.split(GROUP, 2, b"m");
    let applied = shards.store().applied(GROUP);
    assert_eq!((children[0].group, children[0].parent), (2, GROUP));
    assert_eq!(
        // `conf` is the child's Raft configuration, for which the test helper uses a placeholder.
        (children[0].applied, &children[0].conf[..]),
        (applied, &b"members"[..])
    );
    assert_eq!(shards.store().applied(2), applied);
    for crashed in [false, true] {
        assert_eq!(range_of(&shards, GROUP), Some(key_range("", "m")));
        assert_eq!(range_of(&shards, 2), Some(key_range("m", "")));
        assert_eq!(range_of(&shards, 3), None);
        assert_eq!(
            (keys(&shards, GROUP), keys(&shards, 2)),
            (vec!["a".into()], vec!["m".into(), "z".into()])
        );
        if !crashed {
            shards.store().flush().unwrap();
            shards.crash();
        }
    }
    // Each command receives the next revision. Both groups continue from revision 4, each in its
    // own log.
    assert_eq!(shards.apply_one(GROUP, put(&["b"])).first_revision, 4);
    assert_eq!(shards.apply_one(2, put(&["n", "o"])).first_revision, 4);
    assert_eq!(
        shards.read(2, &[b"o"]).unwrap()[0]
            .as_ref()
            .unwrap()
            .revision,
        5
    );
}

#[test]
fn a_batch_with_any_key_of_another_shard_is_rejected_entirely() {
    let mut shards = ShardedStore::new();
    shards.apply_one(GROUP, put(&["a", "z"]));
    shards.split(GROUP, 2, b"m");
    let delete_range = |first: &[u8], end: &[u8]| {
        Batch::new().delete_range(
            first, end, /* no limit */ -1, /* from_end */ false,
        )
    };
    let transaction = |key: &[u8]| Batch::new().transact(2).exists(b"a").put(key, b"2");
    let rejected = [
        put(&["a", "m"]),
        put(&["z"]),
        Batch::new().delete(b"z"),
        Batch::new().increment(b"z", 1),
        transaction(b"m"),
        Batch::new().transact(2).exists(b"z").put(b"a", b"2"),
        delete_range(b"", b""),
        delete_range(b"a", b"ma"),
        // A `system` batch addresses cluster metadata, which this shard does not hold.
        Batch {
            system: true,
            ..put(&["a"])
        },
    ];
    for batch in rejected {
        let reply = shards.apply_one(GROUP, batch.clone());
        assert_eq!(
            (reply.status, reply.first_revision),
            (STATUS_WRONG_SHARD, 0),
            "{batch:?}"
        );
        assert!(reply.results.is_empty());
    }
    assert_eq!(shards.value(GROUP, b"a").unwrap(), b"1");
    assert_eq!(shards.value(2, b"z").unwrap(), b"1");
    for batch in [
        transaction(b"lz"),
        delete_range(b"", b"m"),
        delete_range(b"b", b"c"),
    ] {
        assert_eq!(
            shards.apply_one(GROUP, batch.clone()).status,
            STATUS_APPLIED,
            "{batch:?}"
        );
    }
    for (batch, status) in [
        (delete_range(b"m", b""), STATUS_APPLIED),
        (delete_range(b"", b""), STATUS_WRONG_SHARD),
    ] {
        assert_eq!(shards.apply_one(2, batch).status, status);
    }
}

/// A session numbers a client's batches to detect retries. Only a client that knows the session's
/// secret can use it.
#[test]
fn a_duplicate_of_a_batch_applied_before_the_split_gets_its_original_reply() {
    let mut shards = ShardedStore::new();
    let session = shards.apply_one(GROUP, Batch::register()).first_revision;
    let batch = |sequence, key: &[u8]| {
        Batch::in_session(session, sequence, /* acknowledged */ 0).append(key, b"x")
    };
    let first = shards.apply_one(GROUP, batch(1, b"z"));
    shards.split(GROUP, 2, b"m");
    // The second round runs after a crash.
    for _ in 0..2 {
        assert_eq!(
            shards.apply_one(GROUP, batch(1, b"z")),
            first,
            "a duplicate"
        );
        let rejected = shards.apply_one(GROUP, batch(2, b"z"));
        assert_eq!(
            (rejected.status, rejected.last_sequence),
            (STATUS_WRONG_SHARD, 1)
        );
        let after_gap = shards.apply_one(GROUP, batch(3, b"a"));
        assert_eq!(
            (after_gap.status, after_gap.last_sequence),
            (STATUS_SEQUENCE_GAP, 1)
        );
        let wrong_secret = batch(2, b"z").with_secret(9);
        assert_eq!(
            shards.apply_one(GROUP, wrong_secret).status,
            STATUS_WRONG_SECRET,
            "the secret is checked before the key range"
        );
        assert_eq!(
            shards.apply_one(2, batch(1, b"z")).status,
            STATUS_UNKNOWN_SESSION,
            "sessions stay with the parent"
        );
        shards.crash();
    }
    let next = shards.apply_one(GROUP, batch(2, b"a"));
    assert_eq!(
        (next.status, next.last_sequence),
        (STATUS_APPLIED, 2),
        "the rejected batch used no sequence number"
    );
}

#[test]
fn reads_are_checked_against_the_key_range_of_their_read_snapshot() {
    let mut shards = ShardedStore::new();
    shards.apply_one(GROUP, put(&["a", "z"]));
    let page = |snapshot| ScanRequest {
        limit: 1,
        snapshot,
        ..ScanRequest::default()
    };
    let pinned = shards
        .scan(GROUP, &page(PIN_NEW_SNAPSHOT))
        .unwrap()
        .snapshot;
    shards.split(GROUP, 2, b"m");
    let is_wrong_shard =
        |found: Result<_, StoreError>| matches!(found, Err(StoreError::WrongShard));
    assert!(is_wrong_shard(shards.read(GROUP, &[b"a", b"z"]).map(drop)));
    assert!(is_wrong_shard(
        shards.scan(GROUP, &page(NO_SNAPSHOT)).map(drop)
    ));
    let system = ScanRequest {
        end: b"m".to_vec(),
        system: true,
        ..ScanRequest::default()
    };
    assert!(is_wrong_shard(shards.scan(GROUP, &system).map(drop)));
    let pinned_page = shards.scan(GROUP, &page(pinned)).unwrap();
    assert_eq!(
        pinned_page.entries.len(),
        1,
        "the pinned snapshot predates the split"
    );
    let mut out = Vec::new();
    let mut get_cached = |group, key| shards.store().get_cached(group, key, &mut out).unwrap();
    // `get_cached` reads one key from memory only. It reports a key of another shard as a miss.
    assert_eq!(get_cached(GROUP, b"z"), CachedRead::NotInMemory);
    assert_eq!(
        (get_cached(GROUP, b"a"), get_cached(2, b"z")),
        (CachedRead::Found, CachedRead::Found)
    );
}

/// This split gives all client keys to the child. `GROUP` remains as the *meta group*, which holds
/// only system keys (cluster metadata).
#[test]
fn a_split_at_the_empty_key_leaves_only_system_keys_in_the_meta_group() {
    let mut shards = ShardedStore::new();
    let session = shards.apply_one(GROUP, Batch::register()).first_revision;
    shards.apply_one(GROUP, put(&["a", "z"]));
    assert_eq!(shards.split(GROUP, 2, b"").len(), 1);
    let system = |batch: Batch| Batch {
        system: true,
        ..batch
    };
    assert_eq!(
        shards.apply_one(GROUP, put(&["b"])).status,
        STATUS_WRONG_SHARD
    );
    assert_eq!(
        shards.apply_one(GROUP, system(put(&["a"]))).status,
        STATUS_APPLIED
    );
    let batch = system(Batch::in_session(session, 1, /* acknowledged */ 0).put(b"s", b"1"));
    assert_eq!(
        shards.apply_one(GROUP, batch).status,
        STATUS_APPLIED,
        "sessions stay with the meta group"
    );
    for flush in [true, false, true] {
        assert_eq!(keys(&shards, GROUP), ["a", "s"]);
        assert_eq!(keys(&shards, 2), ["a", "z"]);
        let whole = key_range("", "");
        assert_eq!(
            range_of(&shards, GROUP),
            Some(KeyRange {
                system: true,
                ..whole.clone()
            })
        );
        assert_eq!(range_of(&shards, 2), Some(whole));
        if flush {
            shards.store().flush().unwrap();
        }
        // Deletes the rows that no group owns, which must not affect either group.
        shards.store().collect_garbage().unwrap();
        shards.crash();
    }
    assert!(
        shards.split(GROUP, 3, b"").is_empty(),
        "the empty key can be split off only once"
    );
    assert_eq!(shards.split(2, 3, b"b").len(), 1);
}

#[test]
fn an_invalid_split_changes_nothing() {
    let mut shards = ShardedStore::new();
    shards.apply_one(GROUP, put(&["a", "z"]));
    shards.split(GROUP, 2, b"m");
    let split = |group: u32, key: &[u8]| Split {
        group,
        key: key.to_vec(),
        conf: b"members".to_vec(),
    };
    let good = split(3, b"c").encode();
    let oversized_conf = Split {
        conf: vec![0; CONF_BYTES_MAX + 1],
        ..split(3, b"c")
    };
    let mut unknown_version = good.clone();
    // Byte 0 is the format version.
    unknown_version[0] = 2;
    let bad = [
        // The child's id is the parent's, or 0.
        split(GROUP, b"c").encode(),
        split(0, b"c").encode(),
        // The key is not inside the parent's range.
        split(3, b"m").encode(),
        split(3, b"x").encode(),
        split(3, b"").encode(),
        // One byte over the maximum key length.
        split(3, &[b'c'; 4097]).encode(),
        oversized_conf.encode(),
        unknown_version,
        // Truncated, with a trailing byte, and empty.
        good[..good.len() - 1].to_vec(),
        [&good[..], &[0]].concat(),
        Vec::new(),
    ];
    for (case, payload) in bad.into_iter().enumerate() {
        assert!(
            shards.split_with_payload(GROUP, &payload).is_empty(),
            "case {case}"
        );
        assert_eq!(
            range_of(&shards, GROUP),
            Some(key_range("", "m")),
            "case {case}"
        );
    }
    assert_eq!(shards.split_with_payload(GROUP, &good).len(), 1);
}

/// On a lagging node, a snapshot may create the child before the parent applies the split. The
/// split then only drops the parent's own copy of the keys that moved.
#[test]
fn a_late_split_does_not_change_an_existing_child() {
    let mut shards = ShardedStore::new();
    shards.apply_one(GROUP, put(&["a", "m", "z"]));
    let store = shards.store();
    // Installs group 2 as a Raft snapshot would: adds its rows to a *staged state*, which readers
    // cannot see, and then makes that the group's state.
    let staged = store.create_staged_state();
    let applied = AppliedPosition {
        index: 90,
        term: 1,
        revision: 90,
        ..AppliedPosition::default()
    };
    // A raw RocksDB row. The value is a format byte (1: no TTL), the revision and the data. The key
    // is a kind byte (3: data) and the client's key.
    let value = [&[1][..], &90u64.to_le_bytes(), b"newer"].concat();
    let row = (&b"\x03m"[..], &value[..]);
    store.add_rows(&staged, &mut [row].into_iter()).unwrap();
    store
        .install_state(
            2,
            &staged,
            key_range("m", ""),
            applied,
            /* Raft log metadata, unused here */ b"note",
        )
        .unwrap();
    assert!(shards.split(GROUP, 2, b"m").is_empty());
    // The second round runs after a crash.
    for _ in 0..2 {
        assert_eq!(shards.store().applied(2), applied);
        assert_eq!(shards.value(2, b"m").unwrap(), b"newer");
        assert_eq!(
            (keys(&shards, GROUP), keys(&shards, 2)),
            (vec!["a".into()], vec!["m".into()])
        );
        shards.store().collect_garbage().unwrap();
        shards.store().flush().unwrap();
        shards.crash();
    }
}

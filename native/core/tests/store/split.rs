//! Splits in the store: key ownership, requests for keys of another shard, and crashes.
//! `shards.split(parent, child, key)` applies a split and returns the groups that it created.
//! `GROUP` is the meta group, which initially has all keys. Splitting it at the empty key gives all
//! client keys to the child, and leaves it with system keys (cluster metadata). An empty `end` of a
//! key range means no upper bound.

use eraft_core::command::Split;
use eraft_core::record::CONF_BYTES_MAX;
use eraft_core::store::{AppliedPosition, CachedRead, KeyRange, StoreError};

use crate::support::batches::{Batch, GROUP, ScanRequest};
use crate::support::shards::ShardedStore;

/// The reply status for a key of another shard. The other statuses are 0 applied, 1 unknown
/// session, 2 gap in the sequence numbers, and 4 wrong session secret.
const STATUS_WRONG_SHARD: u8 = 5;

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
            0,
            "{batch:?}"
        );
    }
    for (batch, status) in [
        (delete_range(b"m", b""), 0),
        (delete_range(b"", b""), STATUS_WRONG_SHARD),
    ] {
        assert_eq!(shards.apply_one(2, batch).status, status);
    }
}

#[test]
fn a_duplicate_of_a_batch_applied_before_the_split_gets_its_original_reply() {
    let mut shards = ShardedStore::new();
    let session = shards.apply_one(GROUP, Batch::register()).first_revision;
    let batch = |sequence, key: &[u8]| {
        Batch::in_session(session, sequence, /* acknowledged */ 0).append(key, b"x")
    };
    let first = shards.apply_one(GROUP, batch(1, b"z"));
    shards.split(GROUP, 2, b"m");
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
        assert_eq!((after_gap.status, after_gap.last_sequence), (2, 1), "a gap");
        let wrong_secret = batch(2, b"z").with_secret(9);
        assert_eq!(
            shards.apply_one(GROUP, wrong_secret).status,
            4,
            "the secret is checked before the key range"
        );
        assert_eq!(
            shards.apply_one(2, batch(1, b"z")).status,
            1,
            "sessions stay with the parent"
        );
        shards.crash();
    }
    let next = shards.apply_one(GROUP, batch(2, b"a"));
    assert_eq!(
        (next.status, next.last_sequence),
        (0, 2),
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
    // `snapshot` is 0 to read the current state, 1 to pin a new snapshot, or a pinned one's id.
    let pinned = shards.scan(GROUP, &page(1)).unwrap().snapshot;
    shards.split(GROUP, 2, b"m");
    let is_wrong_shard =
        |found: Result<_, StoreError>| matches!(found, Err(StoreError::WrongShard));
    assert!(is_wrong_shard(shards.read(GROUP, &[b"a", b"z"]).map(drop)));
    assert!(is_wrong_shard(shards.scan(GROUP, &page(0)).map(drop)));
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
    // A key of another shard is reported as a cache miss.
    assert_eq!(get_cached(GROUP, b"z"), CachedRead::NotInMemory);
    assert_eq!(
        (get_cached(GROUP, b"a"), get_cached(2, b"z")),
        (CachedRead::Found, CachedRead::Found)
    );
}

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
    assert_eq!(shards.apply_one(GROUP, system(put(&["a"]))).status, 0);
    let batch = system(Batch::in_session(session, 1, /* acknowledged */ 0).put(b"s", b"1"));
    assert_eq!(
        shards.apply_one(GROUP, batch).status,
        0,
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
    let large = Split {
        conf: vec![0; CONF_BYTES_MAX + 1],
        ..split(3, b"c")
    };
    let mut newer = good.clone();
    // Byte 0 is the format version.
    newer[0] = 2;
    let bad = [
        split(GROUP, b"c").encode(),
        split(0, b"c").encode(),
        split(3, b"m").encode(),
        split(3, b"x").encode(),
        split(3, b"").encode(),
        // One byte over the maximum key length.
        split(3, &[b'c'; 4097]).encode(),
        large.encode(),
        newer,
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
    // Installs group 2 as a Raft snapshot would: stages its rows, and then makes them its state.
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
            /* log_base, a placeholder */ b"note",
        )
        .unwrap();
    assert!(shards.split(GROUP, 2, b"m").is_empty());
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

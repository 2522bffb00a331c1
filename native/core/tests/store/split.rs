//! Tests shard splits in the store: key ownership, requests for another shard's keys, and crashes.
//!
//! `PARENT` initially owns all keys. The cluster's metadata has separate keys: the system key "a"
//! is unrelated to the client key "a". A group holds either client keys or metadata.

use eraft_core::command::Split;
use eraft_core::command::limits::KEY_BYTES_MAX;
use eraft_core::record::CONF_BYTES_MAX;
use eraft_core::store::StoreError::WrongShard;
use eraft_core::store::{AppliedPosition, KeyRange};

use crate::support::batches::batch_status::{
    APPLIED, SEQUENCE_GAP, UNKNOWN_SESSION, WRONG_SECRET, WRONG_SHARD,
};
use crate::support::batches::{
    Batch, CHILD_CONFIGURATION, GROUP as PARENT, SECRET, ScanRequest, UNBOUNDED, split_at,
};
use crate::support::shards::{ShardedStore, StoreHelpers};
use crate::support::stores::{MemoryRead, data_row};

const CHILD: u32 = 2;
const THIRD_GROUP: u32 = 3;

fn put_keys(keys: &[&str]) -> Batch {
    Batch::each(keys, |batch, key| batch.put(key.as_bytes(), b"1"))
}

fn store_with_keys(keys: &[&str]) -> ShardedStore {
    let mut shards = ShardedStore::new();
    shards.apply(PARENT, put_keys(keys));
    shards
}

fn range(start: &[u8], end: &[u8]) -> KeyRange {
    KeyRange {
        start: start.into(),
        end: end.into(),
        ..KeyRange::default()
    }
}

/// A split can leave rows behind that no group owns. Deletes them, flushes, and restarts.
fn delete_unowned_rows_and_restart(shards: &mut ShardedStore) {
    shards.delete_unowned_rows();
    shards.flush();
    shards.crash_and_replay();
}

#[test]
fn a_split_moves_the_keys_from_the_split_key_upwards_to_the_child() {
    let mut shards = store_with_keys(&["a", "m", "z"]);
    let child = shards.split(PARENT, CHILD, b"m").unwrap();
    assert_eq!((child.group, child.parent), (CHILD, PARENT));
    let raft_configuration = child.conf;
    assert_eq!(
        raft_configuration, CHILD_CONFIGURATION,
        "the `split` helper puts this configuration into the log entry"
    );
    // The child's log continues from the position of the split entry.
    assert_eq!(child.applied, shards.store().applied(PARENT));
    assert_eq!(child.applied, shards.store().applied(CHILD));

    let check_ownership = |shards: &ShardedStore| {
        assert_eq!(shards.key_range_of(PARENT), Some(range(UNBOUNDED, b"m")));
        assert_eq!(shards.key_range_of(CHILD), Some(range(b"m", UNBOUNDED)));
        assert_eq!(shards.key_range_of(THIRD_GROUP), None);
        assert_eq!(shards.keys(PARENT), ["a"]);
        assert_eq!(shards.keys(CHILD), ["m", "z"]);
    };
    check_ownership(&shards);
    shards.flush();
    shards.crash_and_replay();
    check_ownership(&shards);

    // The three puts took revisions 1 to 3. Both groups continue from there.
    assert_eq!(shards.apply(PARENT, put_keys(&["b"])).first_revision, 4);
    assert_eq!(shards.apply(CHILD, put_keys(&["n", "o"])).first_revision, 4);
    let key_o = shards.read(CHILD, &[b"o"]).unwrap().remove(0);
    assert_eq!(key_o.unwrap().revision, 5);
}

#[test]
fn a_batch_with_any_key_of_another_shard_is_rejected_entirely() {
    let mut shards = store_with_keys(&["a", "z"]);
    shards.split(PARENT, CHILD, b"m");
    for batch in [
        put_keys(&["a", "m"]),
        put_keys(&["z"]),
        Batch::new().delete(b"z"),
        Batch::new().increment(b"z", 1),
        Batch::new().transaction(|t| t.if_exists(b"a").put(b"m", b"2")),
        Batch::new().transaction(|t| t.if_exists(b"z").put(b"a", b"2")),
        Batch::new().delete_all(),
        Batch::new().delete_range(b"a", b"ma"),
        put_keys(&["a"]).for_cluster_metadata(),
    ] {
        let reply = shards.apply(PARENT, batch.clone());
        assert_eq!(reply.status, WRONG_SHARD, "{batch:?}");
        assert_eq!(reply.first_revision, 0, "no revision was assigned");
        assert!(reply.results.is_empty(), "{batch:?}");
    }
    assert_eq!(
        shards.apply(CHILD, Batch::new().delete_all()).status,
        WRONG_SHARD
    );
    assert_eq!(shards.value(PARENT, b"a").unwrap(), b"1");
    assert_eq!(shards.value(CHILD, b"z").unwrap(), b"1");
}

#[test]
fn a_batch_may_reach_up_to_the_bounds_of_its_shard() {
    let mut shards = store_with_keys(&["a", "z"]);
    shards.split(PARENT, CHILD, b"m");
    for (group, batch) in [
        (
            PARENT,
            Batch::new().transaction(|t| t.if_exists(b"a").put(b"lz", b"2")),
        ),
        (PARENT, Batch::new().delete_range(UNBOUNDED, b"m")),
        (PARENT, Batch::new().delete_range(b"b", b"c")),
        (CHILD, Batch::new().delete_range(b"m", UNBOUNDED)),
    ] {
        assert_eq!(
            shards.apply(group, batch.clone()).status,
            APPLIED,
            "{batch:?}"
        );
    }
}

/// A reply's `last_sequence` is the number of the session's last applied batch.
#[test]
fn a_duplicate_of_a_batch_applied_before_the_split_gets_its_original_reply() {
    let mut shards = ShardedStore::new();
    let session = shards.apply(PARENT, Batch::open_session()).session_id();
    let request = |sequence, key: &[u8]| {
        Batch::in_session(session)
            .sequence(sequence)
            .append_to_value(key, b"x")
    };
    let original = shards.apply(PARENT, request(1, b"z"));
    shards.split(PARENT, CHILD, b"m");

    let check_replies = |shards: &mut ShardedStore| {
        assert_eq!(shards.apply(PARENT, request(1, b"z")), original);
        let moved_key = shards.apply(PARENT, request(2, b"z"));
        assert_eq!(
            (moved_key.status, moved_key.last_sequence),
            (WRONG_SHARD, 1)
        );
        // The rejected batch has not used its sequence number.
        let third = shards.apply(PARENT, request(3, b"a"));
        assert_eq!((third.status, third.last_sequence), (SEQUENCE_GAP, 1));
        // The secret is checked before the key range.
        let forged = shards.apply(PARENT, request(2, b"z").with_secret(SECRET + 1));
        assert_eq!(forged.status, WRONG_SECRET);
        // Sessions stay with the parent.
        assert_eq!(
            shards.apply(CHILD, request(1, b"z")).status,
            UNKNOWN_SESSION
        );
    };
    check_replies(&mut shards);
    shards.crash_and_replay();
    check_replies(&mut shards);
    shards.crash_and_replay();
    let second = shards.apply(PARENT, request(2, b"a"));
    assert_eq!((second.status, second.last_sequence), (APPLIED, 2));
}

#[test]
fn reads_of_another_shards_keys_are_rejected() {
    let mut shards = store_with_keys(&["a", "z"]);
    shards.split(PARENT, CHILD, b"m");
    assert_eq!(shards.read(PARENT, &[b"a", b"z"]), Err(WrongShard));
    // This scan stays below the split key, but asks for metadata, which the parent does not hold.
    let cluster_metadata = ScanRequest {
        end: b"m".to_vec(),
        is_for_cluster_metadata: true,
        ..ScanRequest::default()
    };
    for scan in [ScanRequest::all_keys().limit(1), cluster_metadata] {
        assert_eq!(shards.scan_group(PARENT, &scan).err(), Some(WrongShard));
    }

    // `get_from_memory` only tries the caches and memtables. It reports another shard's key as a
    // miss instead of an error.
    let found = MemoryRead::Found(b"1".to_vec());
    assert_eq!(
        shards.get_from_memory(PARENT, b"z"),
        MemoryRead::NotInMemory
    );
    assert_eq!(shards.get_from_memory(PARENT, b"a"), found);
    assert_eq!(shards.get_from_memory(CHILD, b"z"), found);
}

#[test]
fn a_scan_whose_snapshot_predates_the_split_can_continue() {
    let mut shards = store_with_keys(&["a", "z"]);
    let one_key = || ScanRequest::all_keys().limit(1);
    // Pinning keeps the scan's RocksDB snapshot open for later requests.
    let first_page = shards
        .scan_group(PARENT, &one_key().pinning_snapshot())
        .unwrap();
    shards.split(PARENT, CHILD, b"m");
    // The request still spans all keys, which the parent owned when the snapshot was taken.
    let page = shards.scan_group(PARENT, &one_key().in_snapshot(first_page.snapshot_id));
    assert_eq!(page.unwrap().keys(), [b"a"]);
    // The next page has the key that has since moved to the child.
    let rest = ScanRequest {
        first: b"b".to_vec(),
        ..one_key().in_snapshot(first_page.snapshot_id)
    };
    assert_eq!(shards.scan_group(PARENT, &rest).unwrap().keys(), [b"z"]);
}

/// A split at the empty key gives all client keys to the child. The parent then holds the cluster's
/// metadata.
#[test]
fn a_split_at_the_empty_key_leaves_only_cluster_metadata_in_the_parent() {
    let mut shards = ShardedStore::new();
    let session = shards.apply(PARENT, Batch::open_session()).session_id();
    shards.apply(PARENT, put_keys(&["a", "z"]));
    shards.split(PARENT, CHILD, b"").unwrap();

    let mut status_of = |batch| shards.apply(PARENT, batch).status;
    assert_eq!(status_of(put_keys(&["b"])), WRONG_SHARD);
    assert_eq!(status_of(put_keys(&["a"]).for_cluster_metadata()), APPLIED);
    // The parent keeps the sessions that were opened before the split.
    let in_old_session = Batch::in_session(session).sequence(1).put(b"s", b"1");
    assert_eq!(status_of(in_old_session.for_cluster_metadata()), APPLIED);

    let check_ownership = |shards: &ShardedStore| {
        let all_client_keys = range(UNBOUNDED, UNBOUNDED);
        let all_metadata = KeyRange {
            system: true, // Selects the keys of the cluster metadata.
            ..all_client_keys.clone()
        };
        assert_eq!(shards.key_range_of(PARENT), Some(all_metadata));
        assert_eq!(shards.key_range_of(CHILD), Some(all_client_keys));
        assert_eq!(shards.keys(PARENT), ["a", "s"], "metadata keys");
        assert_eq!(shards.keys(CHILD), ["a", "z"], "client keys");
    };
    check_ownership(&shards);

    // Deleting unowned rows harms neither group if a crash undoes the deletion.
    shards.flush();
    shards.delete_unowned_rows();
    shards.crash_and_replay();
    check_ownership(&shards);

    // Nor does it harm them if the deletion is flushed.
    delete_unowned_rows_and_restart(&mut shards);
    check_ownership(&shards);

    assert!(
        shards.split(PARENT, THIRD_GROUP, b"").is_none(),
        "a split at the empty key is allowed only once"
    );
    assert!(shards.split(CHILD, THIRD_GROUP, b"b").is_some());
}

#[test]
fn an_invalid_split_changes_nothing() {
    let mut shards = store_with_keys(&["a", "z"]);
    shards.split(PARENT, CHILD, b"m");
    let at_key = |key: &[u8]| split_at(key, THIRD_GROUP).encode();
    let valid = at_key(b"c");
    let oversized = Split {
        conf: vec![0; CONF_BYTES_MAX + 1],
        ..split_at(b"c", THIRD_GROUP)
    };
    let with_version_byte = |version: u8| [&[version], &valid[1..]].concat();
    for (name, payload) in [
        ("the child is the parent", split_at(b"c", PARENT).encode()),
        ("the child's id is 0", split_at(b"c", 0).encode()),
        ("at the end of the range", at_key(b"m")),
        ("beyond the range", at_key(b"x")),
        // The empty key is valid only in a group that owns all client keys.
        ("at the start of the range", at_key(b"")),
        ("key too long", at_key(&[b'c'; KEY_BYTES_MAX + 1])),
        ("Raft configuration too large", oversized.encode()),
        ("unknown format version", with_version_byte(2)),
        ("truncated", valid[..valid.len() - 1].to_vec()),
        ("trailing byte", [&valid[..], &[0]].concat()),
        ("empty", Vec::new()),
    ] {
        assert!(
            shards.apply_encoded_split(PARENT, &payload).is_none(),
            "{name}"
        );
        assert_eq!(
            shards.key_range_of(PARENT),
            Some(range(UNBOUNDED, b"m")),
            "{name}"
        );
    }
    assert!(shards.apply_encoded_split(PARENT, &valid).is_some());
}

/// Creates the child from a Raft snapshot that holds only the key "m".
fn install_child_snapshot(shards: &ShardedStore, value: &[u8], position: AppliedPosition) {
    // The snapshot's rows are first *staged*: written, but hidden from readers until installed.
    let snapshot = shards.store().create_staged_state();
    shards
        .stage_rows(&snapshot, &[data_row(b"m", value, position.revision)])
        .unwrap();
    shards.install_staged_state(CHILD, &snapshot, range(b"m", UNBOUNDED), position);
}

/// On a lagging node, a Raft snapshot may create the child before the parent applies the split. The
/// split then only drops the parent's own copy of the keys that moved.
#[test]
fn a_late_split_does_not_change_an_existing_child() {
    let mut shards = store_with_keys(&["a", "m", "z"]);
    // Any position after the split will do.
    let position = AppliedPosition {
        index: 90,
        term: 1,
        revision: 90,
        ..AppliedPosition::default()
    };
    install_child_snapshot(&shards, b"newer", position);
    let created_group = shards.split(PARENT, CHILD, b"m");
    assert!(created_group.is_none());

    let check_state = |shards: &ShardedStore| {
        assert_eq!(shards.store().applied(CHILD), position);
        assert_eq!(shards.value(CHILD, b"m").unwrap(), b"newer");
        assert_eq!(shards.keys(PARENT), ["a"]);
        assert_eq!(shards.keys(CHILD), ["m"]);
    };
    check_state(&shards);
    delete_unowned_rows_and_restart(&mut shards);
    check_state(&shards);
}

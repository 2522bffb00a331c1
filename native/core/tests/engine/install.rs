//! Installing a received snapshot on a running replica: the resulting state, and reads during the
//! installation.
//!
//! `leader` has applied 20 entries of term 3, which write keys 0 to 16 and use a client session.
//! `follower` is in term 4, and has applied other entries, which write keys from 100.
//!
//! An asynchronous call takes an arbitrary *tag*, which identifies its response. Unless a test
//! starts threads, the engine works only when `step` is called, directly or by a helper.
//!
//! The `conf override` of `install_snapshot`, if given, replaces the Raft configuration that the
//! snapshot contains.

use eraft_core::engine::{EngineHandle, ErrorCode, Options, inject_bit_rot};

use crate::support::batches::{self, Batch, GROUP, ScanRequest};
use crate::support::engines::*;
use crate::support::install_fixtures::*;
use crate::support::snapshots::*;

/// The status of a successful response.
const SUCCESS: u32 = 0;
/// As a scan's `snapshot`, asks the engine to pin the current state for later pages.
const NEW_READ_SNAPSHOT: u64 = 1;

#[test]
fn an_install_replaces_keys_sessions_and_log() {
    let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
    let (leader, log) = leader(&leader_disk);
    let (handle, _) = follower(&follower_disk, /* entries */ 6, /* of term */ 2);
    // Reading the key first puts it into the row cache, which the installation must invalidate.
    assert_eq!(value(&handle, 101), Some(b"value-1".to_vec()));
    // Creates a snapshot on the leader and sends it to the follower, without installing it.
    let info = transfer_snapshot(&leader, &handle);
    install_snapshot(&handle, &info);
    // A digest is the applied index and a hash of the state.
    assert_eq!(digest(&handle), digest(&leader));
    assert_eq!(
        value(&handle, 101),
        None,
        "keys that are not in the snapshot are gone"
    );
    assert_eq!(value(&handle, 16), Some(b"value-16".to_vec()));
    assert_eq!(
        (
            handle.applied(GROUP).unwrap(),
            handle.flushed(GROUP).unwrap()
        ),
        (20, 20)
    );
    assert_eq!(handle.revision(GROUP).unwrap(), 20);
    assert_eq!(handle.compacted_index(GROUP).unwrap(), 20);
    assert_eq!(
        handle.latest_snapshot(GROUP).unwrap(),
        Some(info),
        "the installed snapshot can be sent to other replicas"
    );

    // The log continues after the snapshot. The leader's session has incremented `counter` twice,
    // and the follower now knows that: a duplicate has no effect, and the next batch is applied.
    //
    // The session's id is the revision of the command that registered it. `sequence` numbers its
    // batches, and `acknowledged` is the last one whose reply the client has received.
    let session = 18;
    let duplicate =
        Batch::in_session(session, /* sequence */ 2, /* acknowledged */ 0).increment(b"counter", 1);
    let next =
        Batch::in_session(session, /* sequence */ 3, /* acknowledged */ 2).increment(b"counter", 1);
    for handle in [&leader, &handle] {
        let mut log = log;
        let replies = submit_and_apply(handle, &mut log, &[duplicate.clone(), next.clone()]);
        let numbers: Vec<i64> = replies
            .iter()
            .map(|reply| reply.results[0].number)
            .collect();
        assert_eq!(numbers, [2, 3]);
    }
    assert_eq!(digest(&handle), digest(&leader));
    close(handle);
    let reopened = open(follower_options(&follower_disk)).unwrap();
    // `recovered` lists the Raft groups that were found on disk at startup.
    let group = &reopened.recovered()[0];
    assert_eq!(
        (
            group.log.compacted_index,
            group.log.compacted_term,
            group.log.last_index
        ),
        (20, 3, 21)
    );
    assert_eq!(
        (group.log.hard_state.term, group.log.hard_state.commit),
        (4, 20),
        "the term is unchanged"
    );
    // The leader's Raft configuration, as its log index and opaque bytes.
    assert_eq!(group.log.conf, Some((5, b"members".to_vec())));
    assert_eq!(digest(&reopened), digest(&leader));
}

/// Each log entry carries a revision, which counts commands, and a time, which decides expiry. If
/// corruption destroys the entries after the snapshot, the leader sends them again, so both must
/// return to the snapshot's values. They must stay so after the repair and a restart.
#[test]
fn a_corrupted_log_restarts_at_the_revision_and_time_of_the_snapshot() {
    let mut empty_log_cases = 0;
    for seed in 0..40 {
        let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
        let (leader, mut log) = leader(&leader_disk);
        let handle = open(follower_options(&follower_disk)).unwrap();
        let info = transfer_snapshot(&leader, &handle);
        install_snapshot(&handle, &info);
        let mut handle = handle;
        for n in 0..6 {
            submit(&handle, &mut log, &[put(n, n)]).unwrap();
            run_until_idle(&handle);
            if n % 2 == 1 {
                handle.engine().crash(seed).unwrap();
                handle = open(follower_options(&follower_disk)).unwrap();
            }
        }
        handle.engine().crash(seed).unwrap();
        // Corrupts the WAL at a position that the seed chooses.
        inject_bit_rot(&follower_disk, seed).unwrap();
        let repairing = Options {
            // Together, these two options make the engine open a corrupted log and mark it as
            // damaged, instead of failing.
            track_incarnations: true,
            repair: true,
            ..follower_options(&follower_disk)
        };
        let handle = open(repairing).unwrap();
        let group = &handle.recovered()[0];
        assert!(group.log.damage.is_some());
        assert_eq!((group.applied.index, group.applied.revision), (20, 20));
        let entries_after_snapshot = group.log.last_index - 20;
        assert_eq!(
            group.log.next_revision,
            21 + entries_after_snapshot,
            "seed {seed}: {group:?}"
        );
        // The remaining checks need a log that ends exactly at the snapshot. With `store_ahead`,
        // the corruption reached further back, and the log was restarted at the store's index.
        if entries_after_snapshot > 0 || group.store_ahead {
            continue;
        }
        empty_log_cases += 1;
        assert_eq!(group.log.last_time, info.time, "seed {seed}");
        // Declares the log repaired, which clears its `damage` mark.
        handle.set_repaired(GROUP).unwrap();
        close(handle);
        let handle = open(follower_options(&follower_disk)).unwrap();
        let log = &handle.recovered()[0].log;
        assert_eq!((&log.damage, log.last_index), (&None, 20), "seed {seed}");
        let position = (log.last_time, log.next_revision);
        assert_eq!(position, (info.time, 21), "seed {seed}: after the repair");
    }
    assert!(empty_log_cases > 0);
}

#[test]
fn an_install_on_an_empty_replica_copies_the_whole_state() {
    let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
    let (leader, log) = leader(&leader_disk);
    let handle = open(follower_options(&follower_disk)).unwrap();
    let info = transfer_snapshot(&leader, &handle);
    // The caller supplies a configuration that overrides the snapshot's.
    handle
        .install_snapshot(
            GROUP,
            info.index,
            info.term,
            Some((/* config index */ 7, b"merged".to_vec())),
            /* tag */ 8,
        )
        .unwrap();
    expect_ok(&handle, 8);
    assert_eq!(digest(&handle), digest(&leader));
    assert_eq!(
        submit_and_apply(&handle, &mut log.clone(), &[put(1, 1)]).len(),
        1
    );
    close(handle);
    let reopened = open(follower_options(&follower_disk)).unwrap();
    let group = &reopened.recovered()[0];
    assert_eq!(
        (
            group.log.next_revision,
            group.applied.revision,
            group.flushed
        ),
        (22, 21, 21)
    );
    assert_eq!(group.log.conf, Some((7, b"merged".to_vec())));
}

#[test]
fn an_install_keeps_the_log_suffix_after_a_matching_entry() {
    let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
    let (leader, mut log) = leader(&leader_disk);
    let info = create_snapshot(&leader);
    let handle = open(follower_options(&follower_disk)).unwrap();
    handle
        .submit(&[], hard_state(/* term */ 3, /* vote */ 0, /* commit */ 0))
        .unwrap();
    // The follower has the leader's log plus three more entries, and has applied the first four.
    let mut bytes = vec![0; MIB];
    // `read_tail` copies encoded entries from the leader's in-memory log.
    let read = leader
        .read_tail(
            GROUP, /* from */ 1, /* to */ 20, /* bytes_max */ MIB, &mut bytes,
        )
        .unwrap();
    handle.submit(&bytes[..read as usize], Vec::new()).unwrap();
    for n in 0..3 {
        submit(&handle, &mut log, &[put(50 + n, n)]).unwrap();
    }
    run_until_idle(&handle);
    handle.apply(GROUP, 4, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    send_snapshot(&read_parts(&leader, &info), &info, &handle);
    install_snapshot(&handle, &info);
    assert_eq!(digest(&handle), digest(&leader));
    handle.apply(GROUP, 23, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    assert_eq!(value(&handle, 52), Some(b"value-2".to_vec()));
}

#[test]
fn reads_during_an_install_see_the_old_or_the_new_state() {
    let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&leader_disk);
    let (handle, _) = follower(&follower_disk, /* entries */ 6, /* of term */ 2);
    let info = transfer_snapshot(&leader, &handle);
    let scan = |snapshot: u64| {
        ScanRequest {
            limit: 2,
            snapshot,
            ..ScanRequest::default()
        }
        .encode()
    };
    // A *read snapshot* is a fixed view for a scan, unrelated to Raft snapshots. The first page
    // returns its id.
    handle
        .scan(GROUP, /* tag */ 30, &scan(NEW_READ_SNAPSHOT))
        .unwrap();
    let page = batches::decode_scan_page(&expect_ok(&handle, 30));
    assert_eq!(page.entries[0].key, b"key-0100");
    handle
        .install_snapshot(
            GROUP, info.index, info.term, /* conf override */ None, /* tag */ 31,
        )
        .unwrap();
    let (mut old, mut new) = (0, 0);
    while handle.poll().responses_bytes == 0 {
        assert!(handle.step().unwrap());
        let mut buffer = vec![0; 4096];
        let keys =
            batches::encode_read_batch(&[b"key-0100", b"key-0016"], /* keys only */ false);
        handle
            .read(GROUP, &frame(/* tag */ 9, &keys), &mut buffer)
            .unwrap();
        // The response follows an 8-byte header that starts with its length.
        let length = u32::from_le_bytes(buffer[..4].try_into().unwrap()) as usize;
        let (_, entries) = batches::decode_read_result(&buffer[8..8 + length]);
        match (&entries[0], &entries[1]) {
            (Some(_), None) => old += 1,
            (None, Some(_)) => new += 1,
            mixed => panic!("neither the old state nor the new one: {mixed:?}"),
        }
    }
    // The reads have covered several steps before the switch, and at least one after it.
    assert!(old > 2 && new > 0, "old {old}, new {new}");
    expect_ok(&handle, 31);
    handle
        .scan(GROUP, /* tag */ 32, &scan(page.snapshot))
        .unwrap();
    let second = batches::decode_scan_page(&expect_ok(&handle, 32));
    assert_eq!(
        second.entries[0].key, b"key-0100",
        "a pinned scan still sees the old state"
    );
    assert_eq!(value(&handle, 16), Some(b"value-16".to_vec()));
}

#[test]
fn an_install_rejects_other_snapshot_requests_and_supersedes_apply() {
    let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&leader_disk);
    let (handle, _) = follower(&follower_disk, /* entries */ 6, /* of term */ 2);
    let info = transfer_snapshot(&leader, &handle);
    handle.create_snapshot(GROUP, /* tag */ 40).unwrap();
    handle.step().unwrap();
    handle
        .install_snapshot(
            GROUP, info.index, info.term, /* conf override */ None, /* tag */ 41,
        )
        .unwrap();
    handle.create_snapshot(GROUP, /* tag */ 42).unwrap();
    handle
        .install_snapshot(
            GROUP, info.index, info.term, /* conf override */ None, /* tag */ 43,
        )
        .unwrap();
    // Run the installation far enough that it supersedes the entries which the `apply` below asks
    // for.
    for _ in 0..8 {
        handle.step().unwrap();
    }
    handle.apply(GROUP, 6, /* want_results */ true).unwrap();
    run_until_idle(&handle);
    let responses: Vec<(u32, u32)> = take_responses(&handle)
        .into_iter()
        .map(|(tag, status, _)| (tag, status))
        .collect();
    // Only the first installation (tag 41) succeeds. It also cancels the earlier request 40.
    let overloaded = u32::from(ErrorCode::Overloaded.wire_code());
    assert_eq!(
        responses,
        [
            (40, overloaded),
            (42, overloaded),
            (43, overloaded),
            (41, SUCCESS)
        ]
    );
    assert_eq!(digest(&handle), digest(&leader));
}

#[test]
fn an_install_works_with_background_threads() {
    let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
    let (leader, mut log) = leader(&leader_disk);
    let info = create_snapshot(&leader);
    let parts = read_parts(&leader, &info);
    let (notify, notifications) = notify_channel();
    let engine = eraft_core::engine::Engine::open(Options {
        node_id: 2,
        ..threaded_options(&follower_disk)
    })
    .unwrap();
    let handle = EngineHandle::new(engine, Some(notify)).unwrap();
    let await_ok = |tag: u32| {
        wait_notified(&handle, &notifications, || {
            handle.poll().responses_bytes > 0
        });
        let (response_tag, status, bytes) = take_responses(&handle).pop().unwrap();
        assert_eq!(
            (response_tag, status),
            (tag, SUCCESS),
            "{}",
            String::from_utf8_lossy(&bytes)
        );
        bytes
    };
    handle
        .receive_snapshot(GROUP, announcement(&info), /* tag */ 1)
        .unwrap();
    // Each response is the number of the next part (chunk) to send.
    assert_eq!(decode_u32(&await_ok(1)), 0);
    for (part_number, part) in parts.iter().enumerate() {
        handle
            .receive_part(GROUP, part_number as u32, part, /* tag */ 2)
            .unwrap();
        assert_eq!(decode_u32(&await_ok(2)), part_number as u32 + 1);
    }
    handle
        .install_snapshot(
            GROUP, info.index, info.term, /* conf override */ None, /* tag */ 3,
        )
        .unwrap();
    await_ok(3);
    assert_eq!(digest(&handle), digest(&leader));
    let (seq, index) = submit(&handle, &mut log, &[put(1, 5)]).unwrap();
    // `submit` only queues the entry. This wakes the WAL thread to write it.
    handle.start_wal_write().unwrap();
    wait_notified(&handle, &notifications, || handle.poll().durable_seq >= seq);
    handle.apply(GROUP, index, /* want_results */ true).unwrap();
    wait_notified(&handle, &notifications, || {
        handle.applied(GROUP).unwrap() == index
    });
    handle.engine().close(/* flush */ true);
}

//! Snapshot transfers and installations that are rejected, are delayed, or put the storage engine
//! into its failed state. None of them may lose data.
//!
//! `leader` has applied 20 entries of term 3, and `follower` has applied other entries, which write
//! keys from 100. An asynchronous call takes an arbitrary *tag*. `expect_ok` and `expect_error` run
//! the engine until it is idle, and return the response with that tag.
//!
//! The `conf override` of `install_snapshot`, if given, replaces the Raft configuration that the
//! snapshot contains.

use std::path::Path;

use eraft_core::engine::{Cause, ErrorCode, Options, memory_files};
use eraft_core::snapshot::Announcement;
use eraft_core::sys::{self, FileSystem};

use crate::support::batches::GROUP;
use crate::support::engines::*;
use crate::support::install_fixtures::*;
use crate::support::snapshots::*;

#[test]
fn a_snapshot_not_newer_than_the_applied_index_is_rejected() {
    let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&leader_disk);
    let info = create_snapshot(&leader);
    for entries in [20, 21] {
        let (handle, _) = follower(&follower_disk, entries, /* of term */ 3);
        // The digest is the applied index and a hash of the state.
        let before = digest(&handle);
        // A transfer starts with an announcement of the snapshot's index, term and size.
        handle
            .receive_snapshot(GROUP, announcement(&info), /* tag */ 1)
            .unwrap();
        assert_eq!(expect_error(&handle, 1), ErrorCode::BadRequest);
        drop(handle);
        eraft_core::engine::delete_memory_disk(&follower_disk);
        // The snapshot is newer than the state when it is received, but no longer when it is
        // installed.
        let (handle, mut log) =
            follower(&follower_disk, /* entries */ 6, /* of term */ 3);
        send_snapshot(&read_parts(&leader, &info), &info, &handle);
        // Brings this follower to the same state as the deleted one, whose digest is `before`.
        for n in 6..entries {
            submit_and_apply(&handle, &mut log, &[put(100 + n, n)]);
        }
        handle
            .install_snapshot(
                GROUP, info.index, info.term, /* conf override */ None, /* tag */ 2,
            )
            .unwrap();
        assert_eq!(expect_error(&handle, 2), ErrorCode::BadRequest);
        assert_eq!(digest(&handle), before);
        submit_and_apply(&handle, &mut log, &[put(1, 1)]);
        drop(handle);
        eraft_core::engine::delete_memory_disk(&follower_disk);
    }
}

#[test]
fn a_snapshot_overtaken_by_apply_during_verification_is_rejected() {
    let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&leader_disk);
    let (handle, mut log) = follower(&follower_disk, /* entries */ 6, /* of term */ 3);
    // Creates a snapshot on the leader and sends it to the follower, without installing it.
    let info = transfer_snapshot(&leader, &handle);
    for n in 6..20 {
        submit(&handle, &mut log, &[put(100 + n, n)]).unwrap();
    }
    run_until_idle(&handle);
    handle
        .install_snapshot(
            GROUP, info.index, info.term, /* conf override */ None, /* tag */ 2,
        )
        .unwrap();
    // Runs one unit of work, so that the install has started but not finished.
    handle.step().unwrap();
    handle.apply(GROUP, 20, /* want_results */ false).unwrap();
    assert_eq!(expect_error(&handle, 2), ErrorCode::BadRequest);
    assert_eq!(handle.applied(GROUP).unwrap(), 20);
    // The result of the last `put(100 + n, n)` above is still there.
    assert_eq!(value(&handle, 119), Some(b"value-19".to_vec()));
    submit_and_apply(&handle, &mut log, &[put(1, 1)]);
}

#[test]
fn a_corrupted_or_foreign_snapshot_is_rejected_without_changing_state() {
    let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&leader_disk);
    let (handle, _) = follower(&follower_disk, /* entries */ 6, /* of term */ 2);
    let before = digest(&handle);
    handle
        .install_snapshot(
            GROUP, /* index */ 20, /* term */ 3, /* conf override */ None,
            /* tag */ 1,
        )
        .unwrap();
    assert_eq!(
        expect_error(&handle, 1),
        ErrorCode::Io,
        "no snapshot was received"
    );
    let info = transfer_snapshot(&leader, &handle);
    let fs = memory_files(&follower_disk).unwrap();
    // The received snapshot's file, named `<group>-<index>-<term>` in hex.
    let path = Path::new("/data/snapshots/00000001-0000000000000014-0000000000000003.snap");
    let good_bytes = sys::read_file(&*fs, path).unwrap();
    // Offsets near the start and near the end of the file.
    for offset in [30, 200, good_bytes.len() - 60, good_bytes.len() - 1] {
        if handle.latest_snapshot(GROUP).unwrap().is_none() {
            // The corrupted file was deleted, so send it again.
            send_snapshot(&read_parts(&leader, &info), &info, &handle);
        }
        let mut bad = good_bytes.clone();
        bad[offset] ^= 4;
        let file = fs.open(path, sys::OpenMode::Write).unwrap();
        sys::write_all_at(&*file, 0, &mut [std::io::IoSlice::new(&bad)]).unwrap();
        handle
            .install_snapshot(
                GROUP, /* index */ 20, /* term */ 3, /* conf override */ None,
                /* tag */ 2,
            )
            .unwrap();
        assert_eq!(
            expect_error(&handle, 2),
            ErrorCode::DataDamaged,
            "byte {offset}"
        );
        assert_eq!(digest(&handle), before);
    }
    assert!(handle.failure().is_none());
    drop(handle);
    eraft_core::engine::delete_memory_disk(&follower_disk);
    // A node of another cluster: its bootstrap id differs from the leader's.
    let foreign_node = open(Options {
        bootstrap_id: Some([9; 16]),
        ..follower_options(&follower_disk)
    })
    .unwrap();
    send_snapshot(&read_parts(&leader, &info), &info, &foreign_node);
    foreign_node
        .install_snapshot(
            GROUP, /* index */ 20, /* term */ 3, /* conf override */ None,
            /* tag */ 3,
        )
        .unwrap();
    assert_eq!(expect_error(&foreign_node, 3), ErrorCode::DataMismatch);
    assert_eq!(foreign_node.applied(GROUP).unwrap(), 0);
}

#[test]
fn an_out_of_order_or_unannounced_part_is_rejected() {
    let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&leader_disk);
    let (handle, _) = follower(&follower_disk, /* entries */ 6, /* of term */ 2);
    let info = create_snapshot(&leader);
    let parts = read_parts(&leader, &info);
    // `receive_snapshot` announces a snapshot, and `receive_part` delivers one numbered part of its
    // file. Both respond with the number of the next part to send.
    handle
        .receive_part(GROUP, /* part number */ 0, &parts[0], /* tag */ 1)
        .unwrap();
    assert_eq!(
        expect_error(&handle, 1),
        ErrorCode::BadRequest,
        "nothing was announced"
    );
    handle
        .receive_snapshot(GROUP, announcement(&info), /* tag */ 2)
        .unwrap();
    assert_eq!(decode_u32(&expect_ok(&handle, 2)), 0);
    handle
        .receive_part(GROUP, /* part number */ 1, &parts[1], /* tag */ 3)
        .unwrap();
    assert_eq!(expect_error(&handle, 3), ErrorCode::BadRequest);
    handle
        .receive_part(GROUP, /* part number */ 0, &parts[0], /* tag */ 4)
        .unwrap();
    assert_eq!(decode_u32(&expect_ok(&handle, 4)), 1);
    // After a restart, the receiver resumes at the same part.
    close(handle);
    let handle = open(follower_options(&follower_disk)).unwrap();
    handle
        .receive_snapshot(GROUP, announcement(&info), /* tag */ 5)
        .unwrap();
    assert_eq!(decode_u32(&expect_ok(&handle, 5)), 1);
    // Announcing another snapshot discards the partial file.
    let other = Announcement {
        id: [1; 16],
        index: 21,
        ..announcement(&info)
    };
    handle.receive_snapshot(GROUP, other, /* tag */ 6).unwrap();
    assert_eq!(decode_u32(&expect_ok(&handle, 6)), 0);
    let names = memory_files(&follower_disk)
        .unwrap()
        .list(Path::new("/data/snapshots"))
        .unwrap();
    assert_eq!(
        names,
        ["00000001-0000000000000015-0000000000000003.snap.part"]
    );
    send_snapshot(&parts, &info, &handle);
    handle
        .receive_snapshot(GROUP, announcement(&info), /* tag */ 7)
        .unwrap();
    assert_eq!(
        decode_u32(&expect_ok(&handle, 7)),
        info.part_count,
        "the snapshot is already complete"
    );
}

#[test]
fn an_install_on_a_full_disk_waits_and_the_old_state_stays_readable() {
    let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&leader_disk);
    let (handle, _) = follower(&follower_disk, /* entries */ 6, /* of term */ 2);
    let info = transfer_snapshot(&leader, &handle);
    let before = digest(&handle);
    // RocksDB has its own in-memory disk, separate from that of the WAL and the snapshots.
    let store = eraft_core::engine::memory_store(&follower_disk).unwrap();
    store.set_capacity(Some(1));
    handle
        .install_snapshot(
            GROUP, info.index, info.term, /* conf override */ None, /* tag */ 2,
        )
        .unwrap();
    run_until_idle(&handle);
    assert!(take_responses(&handle).is_empty() && handle.failure().is_none());
    assert!(handle.poll().disk_full);
    assert_eq!(value(&handle, 101), Some(b"value-1".to_vec()));
    store.set_capacity(None);
    expect_ok(&handle, 2);
    assert!(!handle.poll().disk_full);
    assert_ne!(digest(&handle), before);
    assert_eq!(digest(&handle), digest(&leader));
}

#[test]
fn a_failed_write_aborts_an_install_but_a_failed_flush_fails_the_engine() {
    let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&leader_disk);
    let (handle, mut log) = follower(&follower_disk, /* entries */ 6, /* of term */ 2);
    let info = transfer_snapshot(&leader, &handle);
    let before = digest(&handle);
    let store = eraft_core::engine::memory_store(&follower_disk).unwrap();
    store.fail_next_writes(1);
    handle
        .install_snapshot(
            GROUP, info.index, info.term, /* conf override */ None, /* tag */ 1,
        )
        .unwrap();
    assert_eq!(expect_error(&handle, 1), ErrorCode::Io);
    assert_eq!((digest(&handle), handle.failure()), (before.clone(), None));
    submit_and_apply(&handle, &mut log, &[put(7, 7)]);

    handle
        .install_snapshot(
            GROUP, info.index, info.term, /* conf override */ None, /* tag */ 2,
        )
        .unwrap();
    store.fail_next_flushes(1);
    while handle.failure().is_none() {
        handle.step().unwrap();
    }
    let failure = handle.failure().unwrap();
    assert_error(&failure, ErrorCode::Failed, Cause::SnapshotInstallFailed);
    assert_eq!(handle.poll().failure_code, ErrorCode::Failed.wire_code());
    handle.engine().close(/* flush */ true);
    let reopened = open(follower_options(&follower_disk)).unwrap();
    // The state is either the snapshot or the old one, which had at most 7 entries.
    assert!(digest(&reopened) == digest(&leader) || reopened.applied(GROUP).unwrap() <= 7);
}

#[test]
fn an_install_waits_for_an_apply_that_is_blocked_by_a_full_disk() {
    let (leader_disk, follower_disk) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&leader_disk);
    let (handle, mut log) = follower(&follower_disk, /* entries */ 6, /* of term */ 2);
    let info = transfer_snapshot(&leader, &handle);
    let store = eraft_core::engine::memory_store(&follower_disk).unwrap();
    store.set_capacity(Some(1));
    // After a flush has hit the full disk, RocksDB rejects writes.
    handle.flush().unwrap();
    let (_, index) = submit(&handle, &mut log, &[put(7, 7)]).unwrap();
    run_until_idle(&handle);
    handle
        .apply(GROUP, index, /* want_results */ false)
        .unwrap();
    run_until_idle(&handle);
    assert_eq!(
        handle.applied(GROUP).unwrap(),
        6,
        "the full disk blocks apply"
    );
    handle
        .install_snapshot(
            GROUP, info.index, info.term, /* conf override */ None, /* tag */ 1,
        )
        .unwrap();
    run_until_idle(&handle);
    assert!(take_responses(&handle).is_empty());
    store.set_capacity(None);
    assert!(expect_ok(&handle, 1).is_empty());
    assert_eq!(digest(&handle), digest(&leader));
}

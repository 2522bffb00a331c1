//! Snapshot transfers and installations that are rejected, delayed or fail the engine. None of them
//! may lose data.

use std::path::Path;

use eraft_core::engine::{Cause, ErrorCode, Options, memory_files};
use eraft_core::snapshot::Received;
use eraft_core::sys::{self, FileSystem};

use crate::support::batches::GROUP;
use crate::support::engines::*;
use crate::support::installs::*;
use crate::support::snapshots::*;

#[test]
fn an_older_snapshot_changes_nothing() {
    let (from, to) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&from);
    let info = create(&leader);
    for entries in [20, 21] {
        let (held, _) = follower(&to, entries, 3);
        let before = digest(&held);
        held.receive_snapshot(GROUP, announced(&info), 1).unwrap();
        assert_eq!(refused(&held, 1), ErrorCode::BadRequest);
        drop(held);
        eraft_core::engine::forget_memory(&to);
        // The snapshot is newer than the state when it is received, but no longer when it is
        // installed.
        let (held, mut log) = follower(&to, 6, 3);
        send(&parts(&leader, &info), &info, &held);
        for n in 6..entries {
            write(&held, &mut log, &[put(100 + n, n)]);
        }
        held.install_snapshot(GROUP, info.index, info.term, None, 2)
            .unwrap();
        assert_eq!(refused(&held, 2), ErrorCode::BadRequest);
        assert_eq!(digest(&held), before);
        write(&held, &mut log, &[put(1, 1)]);
        drop(held);
        eraft_core::engine::forget_memory(&to);
    }
}

#[test]
fn one_that_is_overtaken_while_it_is_verified_changes_nothing() {
    let (from, to) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&from);
    let (held, mut log) = follower(&to, 6, 3);
    let info = transfer(&leader, &held);
    for n in 6..20 {
        submit(&held, &mut log, &[put(100 + n, n)]).unwrap();
    }
    settle(&held);
    held.install_snapshot(GROUP, info.index, info.term, None, 2)
        .unwrap();
    held.step().unwrap();
    held.apply(GROUP, 20, false).unwrap();
    assert_eq!(refused(&held, 2), ErrorCode::BadRequest);
    assert_eq!(held.applied(GROUP).unwrap(), 20);
    assert_eq!(value(&held, 119), Some(b"value-19".to_vec()));
    write(&held, &mut log, &[put(1, 1)]);
}

#[test]
fn a_damaged_or_foreign_file_is_refused_before_anything_is_touched() {
    let (from, to) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&from);
    let (held, _) = follower(&to, 6, 2);
    let before = digest(&held);
    held.install_snapshot(GROUP, 20, 3, None, 1).unwrap();
    assert_eq!(refused(&held, 1), ErrorCode::Io, "no snapshot was received");
    let info = transfer(&leader, &held);
    let fs = memory_files(&to).unwrap();
    let path = Path::new("/data/snapshots/00000001-0000000000000014-0000000000000003.snap");
    let good_bytes = sys::read_file(&*fs, path).unwrap();
    for at in [30, 200, good_bytes.len() - 60, good_bytes.len() - 1] {
        if held.latest_snapshot(GROUP).unwrap().is_none() {
            // The corrupted file was deleted, so send it again.
            send(&parts(&leader, &info), &info, &held);
        }
        let mut bad = good_bytes.clone();
        bad[at] ^= 4;
        let file = fs.open(path, sys::Open::Write).unwrap();
        sys::write_all_at(&*file, 0, &mut [std::io::IoSlice::new(&bad)]).unwrap();
        held.install_snapshot(GROUP, 20, 3, None, 2).unwrap();
        assert_eq!(refused(&held, 2), ErrorCode::DataDamaged, "byte {at}");
        assert_eq!(digest(&held), before);
    }
    assert!(held.failure().is_none());
    drop(held);
    eraft_core::engine::forget_memory(&to);
    let stranger = open(Options {
        founders: Some([9; 16]),
        ..second(&to)
    })
    .unwrap();
    send(&parts(&leader, &info), &info, &stranger);
    stranger.install_snapshot(GROUP, 20, 3, None, 3).unwrap();
    assert_eq!(refused(&stranger, 3), ErrorCode::DataMismatch);
    assert_eq!(stranger.applied(GROUP).unwrap(), 0);
}

#[test]
fn a_part_out_of_order_or_of_nothing_is_refused() {
    let (from, to) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&from);
    let (held, _) = follower(&to, 6, 2);
    let info = create(&leader);
    let parts = parts(&leader, &info);
    held.receive_part(GROUP, 0, &parts[0], 1).unwrap();
    assert_eq!(
        refused(&held, 1),
        ErrorCode::BadRequest,
        "nothing was announced"
    );
    held.receive_snapshot(GROUP, announced(&info), 2).unwrap();
    assert_eq!(number(&good(&held, 2)), 0);
    held.receive_part(GROUP, 1, &parts[1], 3).unwrap();
    assert_eq!(refused(&held, 3), ErrorCode::BadRequest);
    held.receive_part(GROUP, 0, &parts[0], 4).unwrap();
    assert_eq!(number(&good(&held, 4)), 1);
    // After a restart, the receiver resumes at the same part.
    close(held);
    let held = open(second(&to)).unwrap();
    held.receive_snapshot(GROUP, announced(&info), 5).unwrap();
    assert_eq!(number(&good(&held, 5)), 1);
    // Announcing another snapshot discards the partial file.
    let other = Received {
        id: [1; 16],
        index: 21,
        ..announced(&info)
    };
    held.receive_snapshot(GROUP, other, 6).unwrap();
    assert_eq!(number(&good(&held, 6)), 0);
    let names = memory_files(&to)
        .unwrap()
        .list(Path::new("/data/snapshots"))
        .unwrap();
    assert_eq!(
        names,
        ["00000001-0000000000000015-0000000000000003.snap.part"]
    );
    send(&parts, &info, &held);
    held.receive_snapshot(GROUP, announced(&info), 7).unwrap();
    assert_eq!(
        number(&good(&held, 7)),
        info.parts,
        "the snapshot is already complete"
    );
}

#[test]
fn a_full_disk_is_waited_for_and_the_old_state_is_served_meanwhile() {
    let (from, to) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&from);
    let (held, _) = follower(&to, 6, 2);
    let info = transfer(&leader, &held);
    let before = digest(&held);
    let store = eraft_core::engine::memory_store(&to).unwrap();
    store.set_capacity(Some(1));
    held.install_snapshot(GROUP, info.index, info.term, None, 2)
        .unwrap();
    settle(&held);
    assert!(take_answers(&held).is_empty() && held.failure().is_none());
    assert!(held.poll().disk_full);
    assert_eq!(value(&held, 101), Some(b"value-1".to_vec()));
    store.set_capacity(None);
    good(&held, 2);
    assert!(!held.poll().disk_full);
    assert_ne!(digest(&held), before);
    assert_eq!(digest(&held), digest(&leader));
}

#[test]
fn a_write_that_fails_changes_nothing_until_the_new_state_is_in_force() {
    let (from, to) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&from);
    let (held, mut log) = follower(&to, 6, 2);
    let info = transfer(&leader, &held);
    let before = digest(&held);
    let store = eraft_core::engine::memory_store(&to).unwrap();
    store.refuse_writes(1);
    held.install_snapshot(GROUP, info.index, info.term, None, 1)
        .unwrap();
    assert_eq!(refused(&held, 1), ErrorCode::Io);
    assert_eq!((digest(&held), held.failure()), (before.clone(), None));
    write(&held, &mut log, &[put(7, 7)]);

    held.install_snapshot(GROUP, info.index, info.term, None, 2)
        .unwrap();
    store.refuse_flushes(1);
    while held.failure().is_none() {
        held.step().unwrap();
    }
    let failure = held.failure().unwrap();
    assert_error(&failure, ErrorCode::Failed, Cause::SnapshotInstallFailed);
    assert_eq!(held.poll().failed, ErrorCode::Failed.wire());
    held.engine().close(true);
    let again = open(second(&to)).unwrap();
    assert!(digest(&again) == digest(&leader) || again.applied(GROUP).unwrap() <= 7);
}

#[test]
fn it_waits_for_an_apply_that_waits() {
    let (from, to) = (disk_name("from"), disk_name("to"));
    let (leader, _) = leader(&from);
    let (held, mut log) = follower(&to, 6, 2);
    let info = transfer(&leader, &held);
    let store = eraft_core::engine::memory_store(&to).unwrap();
    store.set_capacity(Some(1));
    held.flush().unwrap();
    let (_, index) = submit(&held, &mut log, &[put(7, 7)]).unwrap();
    settle(&held);
    held.apply(GROUP, index, false).unwrap();
    settle(&held);
    assert_eq!(held.applied(GROUP).unwrap(), 6, "the full disk blocks apply");
    held.install_snapshot(GROUP, info.index, info.term, None, 1)
        .unwrap();
    settle(&held);
    assert!(take_answers(&held).is_empty());
    store.set_capacity(None);
    assert!(good(&held, 1).is_empty());
    assert_eq!(digest(&held), digest(&leader));
}

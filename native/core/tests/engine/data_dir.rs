//! The data directory as a whole: missing, foreign or removed directories, opening on a full disk,
//! and detecting that the directory was replaced by an older copy.

use std::path::Path;

use eraft_core::engine::{Cause, ErrorCode, INCARNATIONS_FILE, Options, memory_files};
use eraft_core::sys::Fault;

use crate::support::batches::{self, GROUP, LogBuilder};
use crate::support::engines::*;

#[test]
fn must_exist_does_not_create_a_missing_directory() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("not/there");
    let options_with_must_exist = |exists| Options {
        must_exist: exists,
        ..options(&path, /* no memory disk */ None)
    };
    assert_eq!(
        error_code(open(options_with_must_exist(true))),
        ErrorCode::DataMissing
    );
    assert!(!dir.path().join("not").exists());
    close(open(options_with_must_exist(false)).unwrap());
    close(open(options_with_must_exist(true)).unwrap());
}

#[test]
fn a_directory_with_unrelated_files_is_rejected_and_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    // These files belong to someone else, but have names that the engine uses: `log` for its WAL,
    // and `reserve` for a file that sets disk space aside.
    for (name, text) in [("reserve", "unrelated data"), ("log/today", "")] {
        std::fs::create_dir_all(dir.path().join("log")).unwrap();
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    let code = error_code(open(options(dir.path(), /* no memory disk */ None)));
    assert_eq!(code, ErrorCode::DataDamaged);
    let kept = std::fs::read_to_string(dir.path().join("reserve")).unwrap();
    assert_eq!(kept, "unrelated data");
}

#[test]
fn a_removed_or_replaced_directory_fails_the_engine() {
    for replaced in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        let handle = open(options(&path, /* no memory disk */ None)).unwrap();
        // Appends one log entry. The engine has no threads here, so `run_until_idle` does its work.
        submit(&handle, &mut LogBuilder::default(), &[put(1, 1)]).unwrap();
        handle.flush().unwrap();
        run_until_idle(&handle);
        assert_eq!(handle.poll().failure_code, 0);
        std::fs::rename(&path, dir.path().join("elsewhere")).unwrap();
        if replaced {
            std::fs::create_dir(&path).unwrap();
            // As if another node had created and locked a directory at the same path.
            std::fs::write(path.join("LOCK"), "another").unwrap();
        }
        // The engine notices the change when it next flushes.
        handle.flush().unwrap();
        run_until_idle(&handle);
        let error = handle.failure().expect("the engine detects the removal");
        assert_error(&error, ErrorCode::Failed, Cause::FilesRemoved);
    }
}

/// After each restart the node must be able to persist a vote and one entry. A new leader needs
/// both before it can serve reads. The engine keeps disk space in reserve for this.
#[test]
fn a_node_on_a_full_disk_can_restart_and_vote_repeatedly() {
    let name = disk_name("reserve");
    let large_segments = || Options {
        segment_bytes: 4 * MIB as u64,
        ..memory_options(&name)
    };
    let handle = open(large_segments()).unwrap();
    let mut log = LogBuilder::default();
    run_until_idle(&handle);
    let files = memory_files(&name).unwrap();
    files.set_capacity(Some(files.used_bytes()));
    let big = vec![7; 20_000];
    // Writes until the disk is full and some records can no longer be made durable.
    while !handle.poll().disk_full || handle.poll().queued_bytes == 0 {
        submit(
            &handle,
            &mut log,
            &[batches::Batch::new().put(b"key", &big)],
        )
        .unwrap();
        run_until_idle(&handle);
    }
    let durable_index = handle.durable_log(GROUP).unwrap().last_index;
    close(handle);
    for (term, last_index) in (1..20).zip(durable_index..) {
        let handle = open(large_segments()).unwrap();
        // `recovered` lists the Raft groups that were found on disk at startup.
        assert_eq!(handle.recovered()[0].log.last_index, last_index);
        let mut log = LogBuilder {
            index: last_index,
            ..LogBuilder::default()
        };
        let record = log.record(&[put(1, term)]);
        let seq = handle
            .submit(&record, hard_state(term, /* vote */ 1, /* commit */ 0))
            .unwrap();
        run_until_idle(&handle);
        assert!(handle.poll().durable_seq >= seq, "term {term}");
        close(handle);
    }
}

/// An *incarnation* is a random id for one start of the node. The directory lists its past ones and
/// peers remember them, so a restored older copy is recognized by lacking the later ones.
#[test]
fn an_older_copy_of_the_directory_lacks_later_incarnations() {
    let name = disk_name("incarnations");
    // `entropy` seeds the incarnation id. `repair` allows opening a log that is marked as damaged.
    let start_with_entropy = |entropy| {
        open(Options {
            track_incarnations: true,
            repair: true,
            entropy: [entropy; 32],
            ..memory_options(&name)
        })
        .unwrap()
    };
    let handle = start_with_entropy(1);
    let first = handle.incarnation().unwrap();
    // The membership record is what this node knows about its peers, as opaque bytes. It is stored
    // in the incarnations file.
    handle.set_membership_record(b"peer list").unwrap();
    run_until_idle(&handle);
    close(handle);
    // Copies the disk as it is now, with only the first incarnation.
    let old_disk = memory_files(&name).unwrap().clean_copy();
    let handle = start_with_entropy(2);
    let second = handle.incarnation().unwrap();
    assert!(first != second && handle.has_incarnation(first).unwrap());
    assert_eq!(handle.membership_record().unwrap(), b"peer list");
    close(handle);
    // Restores an older copy of the incarnations file, as from a backup.
    let files = memory_files(&name).unwrap();
    let path = Path::new("/data").join(INCARNATIONS_FILE);
    let bytes = eraft_core::sys::read_file(&old_disk, &path).unwrap();
    eraft_core::sys::write_file_durably(&*files, &path, &bytes).unwrap();
    let handle = start_with_entropy(3);
    assert!(handle.has_incarnation(first).unwrap() && !handle.has_incarnation(second).unwrap());
    submit(&handle, &mut LogBuilder::default(), &[put(1, 1)]).unwrap();
    // Records that the directory may have been replaced by an older copy. Every start then reports
    // all logs as damaged, until `set_repaired` is called.
    handle.set_rollback_suspected("it is an old copy").unwrap();
    run_until_idle(&handle);
    // Simulates a power loss. The seed decides which unsynced writes are lost.
    handle.engine().crash(/* seed */ 1).unwrap();
    let handle = start_with_entropy(4);
    // `is_exact` is false because the engine cannot tell how many entries an older copy lacks.
    let damage = handle.recovered()[0]
        .log
        .damage
        .clone()
        .expect("the log is still marked for repair");
    assert_eq!(
        (&damage.description[..], damage.is_exact),
        ("it is an old copy", false)
    );
    // Declares that peers have sent the missing entries again, which clears the damage mark.
    handle.set_repaired(GROUP).unwrap();
    close(handle);
    assert_eq!(start_with_entropy(5).recovered()[0].log.damage, None);
}

/// A peer's handshake calls `set_membership_record`, possibly while a log repair calls
/// `set_repaired`. Two threads then write the incarnations file, which stores the data of both
/// calls.
#[test]
fn concurrent_updates_of_peer_data_and_repair_state_succeed() {
    let dir = tempfile::tempdir().unwrap();
    let handle = open(Options {
        // Use background threads, instead of running the engine step by step from the test.
        stepped: false,
        track_incarnations: true,
        repair: true,
        ..options(dir.path(), /* no memory disk */ None)
    })
    .unwrap();
    for round in 0..50 {
        handle.set_membership_record(&[round; 100]).unwrap();
        handle.set_rollback_suspected("for this test").unwrap();
        handle.set_repaired(GROUP).unwrap();
    }
}

#[test]
fn a_rollback_suspicion_is_written_again_after_a_failed_write() {
    for fault in [Fault::Full, Fault::Error] {
        let name = disk_name("suspicion");
        let start = || {
            let options = Options {
                track_incarnations: true,
                repair: true,
                ..memory_options(&name)
            };
            open(options).unwrap()
        };
        let handle = start();
        submit(&handle, &mut LogBuilder::default(), &[put(1, 1)]).unwrap();
        run_until_idle(&handle);
        handle.engine().fail_operation(1, fault).unwrap();
        handle.set_rollback_suspected("it is an old copy").unwrap();
        run_until_idle(&handle);
        handle.set_now(10_000).unwrap();
        run_until_idle(&handle);
        handle.engine().crash(/* seed */ 1).unwrap();
        assert!(start().recovered()[0].log.damage.is_some(), "{fault:?}");
    }
}

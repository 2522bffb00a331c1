//! Tests the data directory as a whole: directories that are missing, removed or used by another
//! program, opening on a full disk, and detecting a *rollback*, which replaces the directory with
//! an older copy. The directory lists all of its incarnations in a file, so an older copy lacks the
//! latest one.

use std::fs;

use eraft_core::engine::{Cause, ErrorCode, INCARNATIONS_FILE, Progress};
use eraft_core::sys;
use eraft_core::wal::HardState;

use crate::support::batches::GROUP;
use crate::support::data_dirs::DataDir;
use crate::support::engines::{MIB, assert_error};
use crate::support::test_engine::put;

#[test]
fn opening_with_must_exist_does_not_create_a_missing_directory() {
    // Neither `parent` nor `dir` exists yet.
    let parent = DataDir::on_real_disk();
    let dir = parent.with_options(|options| options.dir.push("nested"));
    let must_exist = dir.with_options(|options| options.must_exist = true);

    assert_eq!(must_exist.open_error().code, ErrorCode::DataMissing);
    assert!(!parent.path().exists());

    dir.open().close();
    must_exist.open().close();
}

#[test]
fn a_directory_with_unrelated_files_is_rejected_and_left_unchanged() {
    let dir = DataDir::on_real_disk();
    // The engine uses the names `log` and `reserve` for its own files too.
    fs::create_dir_all(dir.join("log")).unwrap();
    fs::write(dir.join("log/today"), "").unwrap();
    fs::write(dir.join("reserve"), "unrelated data").unwrap();

    assert_eq!(dir.open_error().code, ErrorCode::DataDamaged);
    assert_eq!(
        fs::read_to_string(dir.join("reserve")).unwrap(),
        "unrelated data"
    );
}

#[test]
fn a_removed_or_replaced_directory_fails_the_engine() {
    for is_replaced in [false, true] {
        let dir = DataDir::on_real_disk();
        let mut engine = dir.open();
        engine.submit_entry(put("a", "1"));
        engine.run_store_flush();
        assert!(!engine.has_failed());

        fs::rename(dir.path(), dir.path().with_file_name("elsewhere")).unwrap();
        if is_replaced {
            fs::create_dir(dir.path()).unwrap();
            // A file with the name of the engine's lock file must not be mistaken for the original.
            fs::write(dir.join("LOCK"), "another node").unwrap();
        }
        // The engine notices the change when it next flushes its store, RocksDB.
        engine.run_store_flush();
        assert_error(
            &engine.failure().unwrap(),
            ErrorCode::Failed,
            Cause::FilesRemoved,
        );
    }
}

/// A new leader must persist a vote and one entry before it can serve reads. The engine keeps disk
/// space in reserve for this.
#[test]
fn a_node_on_a_full_disk_can_restart_and_vote_repeatedly() {
    const ARBITRARY_RESTART_COUNT: u64 = 19;
    const CANDIDATE_ID: u64 = 1;
    // The reserve is part of the current WAL file (segment), and is smaller in a small segment.
    let dir = DataDir::in_memory().with_options(|options| options.segment_bytes = 4 * MIB as u64);
    let mut engine = dir.open();
    // Lets the engine finish creating its files, and then leaves no free space.
    engine.run_until_idle();
    dir.file_system()
        .set_capacity(Some(dir.file_system().used_bytes()));
    // Fills the WAL's preallocated files too, until an entry is stuck in the WAL's queue.
    // `poll` only reports the engine's status.
    let is_wal_blocked = |progress: Progress| progress.disk_full && progress.queued_bytes > 0;
    while !is_wal_blocked(engine.poll()) {
        engine.submit_entry(put("key", [7; 20_000]));
        engine.run_until_idle();
    }

    let durable_index = engine.durable_log(GROUP).unwrap().last_index;
    for entries_added in 0..ARBITRARY_RESTART_COUNT {
        let term = 1 + entries_added;
        engine = engine.restart();
        assert_eq!(
            engine.recovered_state().log.last_index,
            durable_index + entries_added
        );
        let vote = HardState {
            term,
            vote: std::num::NonZeroU64::new(CANDIDATE_ID),
            commit: 0,
        };
        let wal_write = engine.submit_entry_with_hard_state(put("a", "1"), vote);
        engine.run_until_idle();
        assert!(engine.is_durable(wal_write), "term {term}");
    }
}

#[test]
fn an_older_copy_of_the_directory_lacks_later_incarnations() {
    let dir = DataDir::in_memory();
    let incarnations_file = dir.join(INCARNATIONS_FILE);
    // Each start needs its own seed, or it would generate the same id.
    let engine = dir.with_random_seed(1).open();
    let first = engine.incarnation().unwrap();
    engine.close();
    let older_copy = sys::read_file(&*dir.file_system(), &incarnations_file).unwrap();

    let engine = dir.with_random_seed(2).open();
    let second = engine.incarnation().unwrap();
    assert_ne!(first, second);
    assert!(engine.has_incarnation(first).unwrap());
    engine.close();

    sys::write_file_durably(&*dir.file_system(), &incarnations_file, &older_copy).unwrap();
    let engine = dir.with_random_seed(3).open();
    assert!(engine.has_incarnation(first).unwrap());
    assert!(!engine.has_incarnation(second).unwrap());
}

/// The membership record holds what the node knows about its peers. The engine stores it in the
/// incarnations file, without interpreting it.
#[test]
fn the_membership_record_survives_a_restart() {
    let engine = DataDir::in_memory().open();
    engine.set_membership_record(b"peer list").unwrap();
    engine.run_until_idle();
    assert_eq!(engine.restart().membership_record().unwrap(), b"peer list");
}

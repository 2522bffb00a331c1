//! The checks made when a data directory is opened: its identity, and whether its WAL and store
//! belong together.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use eraft_core::engine::{
    Attachment, Cause, Engine, EngineError, ErrorCode, IDENTITY_FILE, Options,
};

use crate::support::batches::{self, GROUP, Log};
use crate::support::engines::*;

fn on_disk(dir: &Path) -> Options {
    options(dir, None)
}

/// Writes, applies and flushes ten entries.
fn fill(held: &Attachment) {
    let mut log = Log::default();
    held.set_member_known().unwrap();
    held.submit(&[], hard_state(1, 1, 0)).unwrap();
    for n in 0..10 {
        submit(held, &mut log, &[put(n, n)]).unwrap();
    }
    settle(held);
    held.apply(GROUP, 10, false).unwrap();
    settle(held);
    held.flush().unwrap();
    settle(held);
    assert_eq!(held.flushed(GROUP).unwrap(), 10);
}

fn open_error(options: Options) -> EngineError {
    open(options).err().expect("refused")
}

#[test]
fn a_folder_is_formatted_once_and_found_again() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("new/data");
    let held = open(on_disk(&path)).unwrap();
    let first = held.identity().unwrap();
    assert!(first.blank && held.recovered().is_empty());
    assert_eq!((first.founders, first.replica), ([7; 16], 1));
    fill(&held);
    assert!(!held.identity().unwrap().blank);
    close(held);

    // With other entropy and no bootstrap id, the identity comes from the directory.
    let again = open(Options {
        entropy: [9; 32],
        founders: None,
        ..on_disk(&path)
    })
    .unwrap();
    let second = again.identity().unwrap();
    assert_eq!(second.uid, first.uid);
    assert!(!second.blank);
    let group = &again.recovered()[0];
    assert_eq!((group.log.last_index, group.applied.index), (10, 10));
    assert_eq!(value(&again, 7), Some(b"value-7".to_vec()));
}

#[test]
fn another_cluster_or_replica_is_refused_and_nothing_changes() {
    let dir = tempfile::tempdir().unwrap();
    close(open(on_disk(dir.path())).unwrap());
    let before = fs::read(dir.path().join(IDENTITY_FILE)).unwrap();
    let stranger = Options {
        founders: Some([8; 16]),
        ..on_disk(dir.path())
    };
    assert_eq!(refusal(open(stranger)), ErrorCode::DataMismatch);
    let other = Options {
        replica: 2,
        ..on_disk(dir.path())
    };
    let cause = Cause::WrongReplica {
        found: 1,
        expected: 2,
    };
    assert_error(&open_error(other), ErrorCode::DataMismatch, cause);
    assert_eq!(fs::read(dir.path().join(IDENTITY_FILE)).unwrap(), before);
    drop(open(on_disk(dir.path())).expect("the failed opens released the lock"));
}

#[test]
fn one_opener_in_this_process() {
    let dir = tempfile::tempdir().unwrap();
    let held = open(on_disk(dir.path())).unwrap();
    let refused = open_error(on_disk(
        &dir.path().join("../").join(dir.path().file_name().unwrap()),
    ));
    let pid = Some(std::process::id());
    assert_error(&refused, ErrorCode::DataLocked, Cause::Locked { pid });
    close(held);
    drop(open(on_disk(dir.path())).unwrap());
}

#[test]
fn a_damaged_or_newer_identity_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    close(open(on_disk(dir.path())).unwrap());
    let path = dir.path().join(IDENTITY_FILE);
    let good = fs::read(&path).unwrap();
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        fs::write(&path, &bad).unwrap();
        assert_eq!(
            refusal(open(on_disk(dir.path()))),
            ErrorCode::DataDamaged,
            "byte {at}"
        );
    }
    fs::write(&path, &good[..40]).unwrap();
    assert_eq!(refusal(open(on_disk(dir.path()))), ErrorCode::DataDamaged);
    let mut newer = good.clone();
    newer[8] = 2;
    let checksum = crc32c::crc32c(&newer[..60]);
    newer[60..].copy_from_slice(&checksum.to_le_bytes());
    fs::write(&path, &newer).unwrap();
    assert_eq!(refusal(open(on_disk(dir.path()))), ErrorCode::DataVersion);
    fs::write(&path, &good).unwrap();
    drop(open(on_disk(dir.path())).unwrap());
}

#[test]
fn data_without_an_identity_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    close(open(on_disk(dir.path())).unwrap());
    fs::remove_file(dir.path().join(IDENTITY_FILE)).unwrap();
    let refused = open_error(on_disk(dir.path()));
    let cause = Cause::IdentityMissing {
        subdirectory: "log",
    };
    assert_error(&refused, ErrorCode::DataDamaged, cause);
}

#[test]
fn an_emptied_log_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let held = open(on_disk(dir.path())).unwrap();
    fill(&held);
    close(held);
    fs::rename(dir.path().join("log"), dir.path().join("elsewhere")).unwrap();
    let refused = open_error(on_disk(dir.path()));
    assert_error(&refused, ErrorCode::DataDamaged, Cause::LogMissing);
    // With the empty WAL of another directory, the store is ahead of the log.
    let other = tempfile::tempdir().unwrap();
    close(open(on_disk(other.path())).unwrap());
    fs::rename(other.path().join("log"), dir.path().join("log")).unwrap();
    let refused = open_error(on_disk(dir.path()));
    assert_error(&refused, ErrorCode::DataDamaged, Cause::GroupMissingFromLog);
    // With the original WAL, the directory opens again.
    fs::remove_dir_all(dir.path().join("log")).unwrap();
    fs::rename(dir.path().join("elsewhere"), dir.path().join("log")).unwrap();
    drop(open(on_disk(dir.path())).unwrap());
}

#[test]
fn an_older_copy_of_the_log_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (log_folder, copy) = (dir.path().join("log"), dir.path().join("copy"));
    let held = open(on_disk(dir.path())).unwrap();
    fill(&held);
    close(held);
    fs::create_dir(&copy).unwrap();
    for file in fs::read_dir(&log_folder).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), copy.join(file.file_name())).unwrap();
    }
    let held = open(on_disk(dir.path())).unwrap();
    let mut log = Log {
        index: 10,
        next_revision: 11,
        ..Log::default()
    };
    submit(&held, &mut log, &[put(1, 11)]).unwrap();
    settle(&held);
    held.apply(GROUP, 11, false).unwrap();
    settle(&held);
    close(held);
    fs::remove_dir_all(&log_folder).unwrap();
    fs::rename(&copy, &log_folder).unwrap();
    let refused = open_error(on_disk(dir.path()));
    let cause = Cause::LogBehindStore {
        group: GROUP,
        flushed_index: 11,
        last_index: 10,
    };
    assert_error(&refused, ErrorCode::DataDamaged, cause);
}

#[test]
fn an_emptied_store_is_replayed_or_refused() {
    let dir = tempfile::tempdir().unwrap();
    let held = open(on_disk(dir.path())).unwrap();
    fill(&held);
    close(held);
    // The log is complete, so the store is rebuilt from it.
    fs::remove_dir_all(dir.path().join("store")).unwrap();
    let held = open(on_disk(dir.path())).unwrap();
    assert_eq!(held.recovered()[0].applied.index, 0);
    held.apply(GROUP, 10, false).unwrap();
    settle(&held);
    assert_eq!(value(&held, 9), Some(b"value-9".to_vec()));
    held.flush().unwrap();
    settle(&held);
    // Writes until a segment is deleted, so that some entries exist only in the store.
    let mut log = Log {
        index: 10,
        next_revision: 11,
        ..Log::default()
    };
    while held.compacted(GROUP).unwrap() == 0 {
        assert!(log.index < 1000, "the log is never truncated");
        let big = batches::Batch::new().put(b"big", &[1; 8192]);
        submit(&held, &mut log, &[big]).unwrap();
        settle(&held);
        held.apply(GROUP, log.index, false).unwrap();
        settle(&held);
        held.flush().unwrap();
        held.truncate(GROUP, log.index).unwrap();
        settle(&held);
    }
    close(held);
    fs::remove_dir_all(dir.path().join("store")).unwrap();
    let refused = open_error(on_disk(dir.path()));
    assert_eq!(refused.code, ErrorCode::DataDamaged);
    let Some(Cause::StoreBehindLog {
        group,
        applied_index,
        compacted_index,
    }) = refused.cause
    else {
        panic!("{refused:?}")
    };
    assert_eq!((group, applied_index), (GROUP, 0));
    assert!((1..=log.index).contains(&compacted_index));
}

#[test]
fn a_store_of_another_replica_is_refused() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    close(open(on_disk(one.path())).unwrap());
    let second = Options {
        entropy: [5; 32],
        ..on_disk(two.path())
    };
    close(open(second.clone()).unwrap());
    fs::remove_dir_all(two.path().join("store")).unwrap();
    fs::rename(one.path().join("store"), two.path().join("store")).unwrap();
    assert_eq!(refusal(open(second)), ErrorCode::DataMismatch);
}

#[test]
fn a_folder_without_permission_is_an_io_error() {
    // SAFETY: geteuid has no arguments and no effects.
    if unsafe { libc::geteuid() } == 0 {
        // Permissions do not apply to root, so put a file where the directory should be.
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), "").unwrap();
        assert_eq!(
            refusal(open(on_disk(&dir.path().join("file")))),
            ErrorCode::Io
        );
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o500)).unwrap();
    let refused = open_error(on_disk(&dir.path().join("data")));
    let cause = Cause::Io(std::io::ErrorKind::PermissionDenied);
    assert_error(&refused, ErrorCode::Io, cause);
}

#[test]
fn who_names_no_replica_opens_the_one_that_is_there() {
    let dir = tempfile::tempdir().unwrap();
    let unnamed = || Options {
        replica: 0,
        ..on_disk(dir.path())
    };
    assert_eq!(refusal(open(unnamed())), ErrorCode::DataMissing);
    close(open(on_disk(dir.path())).unwrap());
    close(open(unnamed()).unwrap());
}

#[test]
fn options_that_cannot_work_are_refused() {
    let name = disk_name("options");
    let threadless = Options {
        stepped: false,
        read_threads: 0,
        ..memory(&name)
    };
    assert_eq!(refusal(open(threadless)), ErrorCode::Config);
    assert_eq!(
        refusal(open(Options {
            segment_bytes: 5000,
            ..memory(&name)
        })),
        ErrorCode::Config
    );
}

#[test]
fn an_engine_is_found_by_its_token_while_it_is_open() {
    let held = open(memory(&disk_name("token"))).unwrap();
    let token = held.engine().token();
    let second = Attachment::new(Engine::find(token).unwrap(), None).unwrap();
    drop(held); // The second handle keeps the engine open.
    second.identity().unwrap();
    drop(second);
    assert!(Engine::find(token).is_none());
}

//! The checks made when a data directory is opened: its identity, and whether its WAL (`log/`) and
//! its RocksDB store (`store/`) belong together. The identity file has the node id, a random
//! directory id, and the bootstrap id, which identifies the cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use eraft_core::engine::{
    Cause, Engine, EngineError, EngineHandle, ErrorCode, IDENTITY_FILE, Options,
};

use crate::support::batches::{self, GROUP, LogBuilder};
use crate::support::engines::*;

/// Options for a directory on the real file system, with node id 1 and bootstrap id `[7; 16]`.
fn disk_options(dir: &Path) -> Options {
    options(dir, /* no memory disk */ None)
}

/// Writes, applies and flushes ten entries.
fn write_ten_entries(handle: &EngineHandle) {
    let mut log = LogBuilder::default();
    // A node clears its `uninitialized` flag before it first votes or acknowledges an entry.
    handle.mark_initialized().unwrap();
    handle
        .submit(&[], hard_state(/* term */ 1, /* vote */ 1, /* commit */ 0))
        .unwrap();
    // `put(n, n)` writes `value-<n>` to key number n. The engine has no threads here, so
    // `run_until_idle` does its work.
    for n in 0..10 {
        submit(handle, &mut log, &[put(n, n)]).unwrap();
    }
    run_until_idle(handle);
    handle.apply(GROUP, 10, /* want_results */ false).unwrap();
    run_until_idle(handle);
    handle.flush().unwrap();
    run_until_idle(handle);
    assert_eq!(handle.flushed(GROUP).unwrap(), 10);
}

fn open_error(options: Options) -> EngineError {
    open(options).err().expect("refused")
}

#[test]
fn a_directory_is_initialized_once_and_keeps_its_identity() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("new/data");
    let handle = open(disk_options(&path)).unwrap();
    let first = handle.identity().unwrap();
    // `recovered` lists the Raft groups that were found on disk at startup.
    assert!(first.uninitialized && handle.recovered().is_empty());
    assert_eq!((first.bootstrap_id, first.node_id), ([7; 16], 1));
    write_ten_entries(&handle);
    assert!(!handle.identity().unwrap().uninitialized);
    close(handle);

    // An existing directory keeps its id, even with new `entropy`. Without a bootstrap id in the
    // options, the engine uses the stored one.
    let reopened = open(Options {
        entropy: [9; 32],
        bootstrap_id: None,
        ..disk_options(&path)
    })
    .unwrap();
    let second = reopened.identity().unwrap();
    assert_eq!(second.directory_id, first.directory_id);
    assert!(!second.uninitialized);
    let group = &reopened.recovered()[0];
    assert_eq!((group.log.last_index, group.applied.index), (10, 10));
    assert_eq!(value(&reopened, 7), Some(b"value-7".to_vec()));
}

#[test]
fn a_different_cluster_or_node_id_is_rejected_without_changes() {
    let dir = tempfile::tempdir().unwrap();
    close(open(disk_options(dir.path())).unwrap());
    let before = fs::read(dir.path().join(IDENTITY_FILE)).unwrap();
    let foreign_cluster = Options {
        bootstrap_id: Some([8; 16]),
        ..disk_options(dir.path())
    };
    assert_eq!(error_code(open(foreign_cluster)), ErrorCode::DataMismatch);
    let other = Options {
        node_id: 2,
        ..disk_options(dir.path())
    };
    let cause = Cause::WrongNode {
        found: 1,
        expected: 2,
    };
    assert_error(&open_error(other), ErrorCode::DataMismatch, cause);
    assert_eq!(fs::read(dir.path().join(IDENTITY_FILE)).unwrap(), before);
    drop(open(disk_options(dir.path())).expect("the failed opens released the lock"));
}

#[test]
fn a_directory_cannot_be_opened_twice_in_one_process() {
    let dir = tempfile::tempdir().unwrap();
    let handle = open(disk_options(dir.path())).unwrap();
    // A different path to the same directory.
    let error = open_error(disk_options(
        &dir.path().join("../").join(dir.path().file_name().unwrap()),
    ));
    let pid = Some(std::process::id());
    assert_error(&error, ErrorCode::DataLocked, Cause::Locked { pid });
    close(handle);
    drop(open(disk_options(dir.path())).unwrap());
}

#[test]
fn a_corrupted_or_newer_identity_file_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    close(open(disk_options(dir.path())).unwrap());
    let path = dir.path().join(IDENTITY_FILE);
    let good = fs::read(&path).unwrap();
    for offset in 0..good.len() {
        let mut bad = good.clone();
        bad[offset] ^= 0x10;
        fs::write(&path, &bad).unwrap();
        assert_eq!(
            error_code(open(disk_options(dir.path()))),
            ErrorCode::DataDamaged,
            "byte {offset}"
        );
    }
    fs::write(&path, &good[..40]).unwrap();
    assert_eq!(
        error_code(open(disk_options(dir.path()))),
        ErrorCode::DataDamaged
    );
    let mut newer = good.clone();
    // Byte 8 is the format version, and the last four bytes are the checksum.
    newer[8] = 2;
    let checksum = crc32c::crc32c(&newer[..60]);
    newer[60..].copy_from_slice(&checksum.to_le_bytes());
    fs::write(&path, &newer).unwrap();
    assert_eq!(
        error_code(open(disk_options(dir.path()))),
        ErrorCode::DataVersion
    );
    fs::write(&path, &good).unwrap();
    drop(open(disk_options(dir.path())).unwrap());
}

#[test]
fn data_without_an_identity_file_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    close(open(disk_options(dir.path())).unwrap());
    fs::remove_file(dir.path().join(IDENTITY_FILE)).unwrap();
    let error = open_error(disk_options(dir.path()));
    // The error names the subdirectory that shows that the directory has been used.
    let cause = Cause::IdentityMissing {
        subdirectory: "log",
    };
    assert_error(&error, ErrorCode::DataDamaged, cause);
}

#[test]
fn a_missing_or_empty_wal_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let handle = open(disk_options(dir.path())).unwrap();
    write_ten_entries(&handle);
    close(handle);
    fs::rename(dir.path().join("log"), dir.path().join("elsewhere")).unwrap();
    let error = open_error(disk_options(dir.path()));
    assert_error(&error, ErrorCode::DataDamaged, Cause::LogMissing);
    // With the empty WAL of another directory, the store is ahead of the log.
    let other = tempfile::tempdir().unwrap();
    close(open(disk_options(other.path())).unwrap());
    fs::rename(other.path().join("log"), dir.path().join("log")).unwrap();
    let error = open_error(disk_options(dir.path()));
    assert_error(&error, ErrorCode::DataDamaged, Cause::GroupMissingFromLog);
    // With the original WAL, the directory opens again.
    fs::remove_dir_all(dir.path().join("log")).unwrap();
    fs::rename(dir.path().join("elsewhere"), dir.path().join("log")).unwrap();
    drop(open(disk_options(dir.path())).unwrap());
}

#[test]
fn a_wal_older_than_the_store_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (log_dir, copy) = (dir.path().join("log"), dir.path().join("copy"));
    let handle = open(disk_options(dir.path())).unwrap();
    write_ten_entries(&handle);
    close(handle);
    fs::create_dir(&copy).unwrap();
    for file in fs::read_dir(&log_dir).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), copy.join(file.file_name())).unwrap();
    }
    let handle = open(disk_options(dir.path())).unwrap();
    // Continues after the ten entries. Each had one command, and so took one revision.
    let mut log = LogBuilder {
        index: 10,
        next_revision: 11,
        ..LogBuilder::default()
    };
    submit(&handle, &mut log, &[put(1, 11)]).unwrap();
    run_until_idle(&handle);
    handle.apply(GROUP, 11, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    close(handle);
    fs::remove_dir_all(&log_dir).unwrap();
    fs::rename(&copy, &log_dir).unwrap();
    let error = open_error(disk_options(dir.path()));
    let cause = Cause::LogBehindStore {
        group: GROUP,
        flushed_index: 11,
        last_index: 10,
    };
    assert_error(&error, ErrorCode::DataDamaged, cause);
}

#[test]
fn a_missing_store_is_rebuilt_only_if_the_log_is_complete() {
    let dir = tempfile::tempdir().unwrap();
    let handle = open(disk_options(dir.path())).unwrap();
    write_ten_entries(&handle);
    close(handle);
    // The log is complete, so the store is rebuilt from it.
    fs::remove_dir_all(dir.path().join("store")).unwrap();
    let handle = open(disk_options(dir.path())).unwrap();
    assert_eq!(handle.recovered()[0].applied.index, 0);
    handle.apply(GROUP, 10, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    assert_eq!(value(&handle, 9), Some(b"value-9".to_vec()));
    handle.flush().unwrap();
    run_until_idle(&handle);
    // Writes until a WAL segment is deleted, so that some entries exist only in the store.
    let mut log = LogBuilder {
        index: 10,
        next_revision: 11,
        ..LogBuilder::default()
    };
    while handle.compacted_index(GROUP).unwrap() == 0 {
        assert!(log.index < 1000, "the log is never compacted");
        let big = batches::Batch::new().put(b"big", &[1; 8192]);
        submit(&handle, &mut log, &[big]).unwrap();
        run_until_idle(&handle);
        handle
            .apply(GROUP, log.index, /* want_results */ false)
            .unwrap();
        run_until_idle(&handle);
        handle.flush().unwrap();
        // Permits the engine to delete the log up to this index.
        handle.allow_compaction(GROUP, log.index).unwrap();
        run_until_idle(&handle);
    }
    close(handle);
    fs::remove_dir_all(dir.path().join("store")).unwrap();
    let error = open_error(disk_options(dir.path()));
    assert_eq!(error.code, ErrorCode::DataDamaged);
    let Some(Cause::StoreBehindLog {
        group,
        applied_index,
        compacted_index,
    }) = error.cause
    else {
        panic!("{error:?}")
    };
    assert_eq!((group, applied_index), (GROUP, 0));
    assert!((1..=log.index).contains(&compacted_index));
}

#[test]
fn a_store_from_another_directory_is_rejected() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    close(open(disk_options(one.path())).unwrap());
    // Different entropy gives the second directory a different id.
    let second = Options {
        entropy: [5; 32],
        ..disk_options(two.path())
    };
    close(open(second.clone()).unwrap());
    fs::remove_dir_all(two.path().join("store")).unwrap();
    fs::rename(one.path().join("store"), two.path().join("store")).unwrap();
    assert_eq!(error_code(open(second)), ErrorCode::DataMismatch);
}

#[test]
fn a_directory_without_permission_is_an_io_error() {
    // SAFETY: geteuid has no arguments and no effects.
    if unsafe { libc::geteuid() } == 0 {
        // Permissions do not apply to root, so put a file where the directory should be.
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("file"), "").unwrap();
        assert_eq!(
            error_code(open(disk_options(&dir.path().join("file")))),
            ErrorCode::Io
        );
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o500)).unwrap();
    let error = open_error(disk_options(&dir.path().join("data")));
    let cause = Cause::Io(std::io::ErrorKind::PermissionDenied);
    assert_error(&error, ErrorCode::Io, cause);
}

#[test]
fn node_id_zero_opens_only_an_existing_directory() {
    let dir = tempfile::tempdir().unwrap();
    // Node id 0 means "use the id that the directory has".
    let without_node_id = || Options {
        node_id: 0,
        ..disk_options(dir.path())
    };
    assert_eq!(error_code(open(without_node_id())), ErrorCode::DataMissing);
    close(open(disk_options(dir.path())).unwrap());
    close(open(without_node_id()).unwrap());
}

#[test]
fn invalid_options_are_rejected() {
    let name = disk_name("options");
    let without_read_threads = Options {
        read_threads: 0,
        ..threaded_options(&name)
    };
    assert_eq!(error_code(open(without_read_threads)), ErrorCode::Config);
    let dir = tempfile::tempdir().unwrap();
    let with_too_many_read_threads = Options {
        stepped: false,
        read_threads: 65,
        ..disk_options(dir.path())
    };
    assert_eq!(
        error_code(open(with_too_many_read_threads)),
        ErrorCode::Config
    );
    assert_eq!(
        error_code(open(Options {
            // Not a multiple of 4096.
            segment_bytes: 5000,
            ..memory_options(&name)
        })),
        ErrorCode::Config
    );
}

#[test]
fn an_engine_is_found_by_its_token_while_it_is_open() {
    let handle = open(memory_options(&disk_name("token"))).unwrap();
    // The token is a number by which other threads can find the engine.
    let token = handle.engine().token();
    let second = EngineHandle::new(Engine::find(token).unwrap(), /* no callback */ None).unwrap();
    drop(handle); // The second handle keeps the engine open.
    second.identity().unwrap();
    drop(second);
    assert!(Engine::find(token).is_none());
}

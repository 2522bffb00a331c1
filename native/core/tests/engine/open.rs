//! Tests opening a storage engine, and finding one that is already open. Opening checks the
//! options, the data directory's lock and identity file, and whether its WAL (`log/`) and its store
//! (`store/`) belong together.
//!
//! The identity file has the node id, the directory id and the bootstrap id. It also has a mark
//! that a node sets before its first vote. From then on, a missing WAL means that data was lost.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use eraft_core::engine::{Cause, Engine, ErrorCode, IDENTITY_FILE, SavedUsers};
use eraft_core::store::internals::{CHANGE_LOG_FAMILY, FORMAT_VERSION};
use eraft_core::wal::layout::SEGMENT_HEADER_BYTES;

use crate::support::batches::GROUP;
use crate::support::data_dirs::{DataDir, file_checksums};
use crate::support::engines::{assert_error, error_code};
use crate::support::test_engine::{TestEngine, key, put, value};

fn closed_dir_without_entries() -> DataDir {
    let dir = DataDir::on_real_disk();
    dir.open().close();
    dir
}

fn write_ten_flushed_entries(engine: &mut TestEngine) {
    engine.submit_vote_in_term(1).unwrap(); // As in Raft, the term is saved before its entries.
    for n in 1..=10 {
        engine.submit_entry(put(key(n), value(n)));
    }
    engine.run_until_idle(); // Writes the vote and the entries to the WAL.
    engine.apply_whole_log();
    engine.run_store_flush();
    assert_eq!(engine.flushed_index(), 10);
}

fn closed_dir_with_ten_entries() -> DataDir {
    let dir = DataDir::on_real_disk();
    let mut engine = dir.open_and_mark_as_having_voted();
    write_ten_flushed_entries(&mut engine);
    engine.close();
    dir
}

#[test]
fn a_directory_is_set_up_once_and_keeps_its_identity() {
    // The parent of the directory does not exist either.
    let dir = DataDir::on_real_disk().with_options(|options| options.dir.push("nested"));
    let mut engine = dir.open();
    let identity = engine.identity().unwrap();
    assert_eq!(Some(identity.bootstrap_id), dir.options.bootstrap_id);
    assert_eq!(Some(identity.node_id), dir.options.node_id);
    assert!(engine.recovered_groups().is_empty());
    assert!(!engine.is_marked_as_having_voted());
    engine.mark_as_having_voted().unwrap();
    assert!(engine.is_marked_as_having_voted());
    write_ten_flushed_entries(&mut engine);
    engine.close();

    // The random seed changes, so that the test would notice if the engine generated the directory
    // id again. If the options have no bootstrap id, the engine accepts the stored one.
    let engine = dir
        .with_random_seed(9)
        .with_options(|options| options.bootstrap_id = None)
        .open();
    assert_eq!(
        engine.identity().unwrap().directory_id,
        identity.directory_id
    );
    assert!(engine.is_marked_as_having_voted());
    assert_eq!(engine.recovered_state().log.last_index, 10);
    assert_eq!(engine.recovered_state().applied.index, 10);
    assert_eq!(engine.get(key(7)), Some(value(7)));
}

#[test]
fn a_different_cluster_or_node_id_is_rejected_without_changes() {
    let dir = DataDir::on_real_disk().with_node_id(1);
    dir.open().close();
    let identity_before = fs::read(dir.join(IDENTITY_FILE)).unwrap();

    assert_eq!(
        dir.in_another_cluster().open_error().code,
        ErrorCode::DataMismatch
    );
    let wrong_node = Cause::WrongNode {
        found: 1,
        expected: 2,
    };
    assert_error(
        &dir.with_node_id(2).open_error(),
        ErrorCode::DataMismatch,
        wrong_node,
    );

    assert_eq!(fs::read(dir.join(IDENTITY_FILE)).unwrap(), identity_before);
    assert!(
        dir.try_open().is_ok(),
        "the failed attempts released the lock"
    );
}

#[test]
fn a_directory_cannot_be_opened_twice_in_one_process() {
    let dir = DataDir::on_real_disk();
    // The path ends in `data`, so `data/../data` is the same directory.
    let same_dir_by_another_path = dir.with_options(|options| options.dir.push("../data"));
    let engine = dir.open();

    let pid = Some(std::process::id());
    assert_error(
        &same_dir_by_another_path.open_error(),
        ErrorCode::DataLocked,
        Cause::Locked { pid },
    );
    engine.close();
    assert!(dir.try_open().is_ok());
}

fn with_format_version(identity_file: &[u8], version: u8) -> Vec<u8> {
    const VERSION_OFFSET: usize = 8;
    const CHECKSUM_OFFSET: usize = 60;
    let mut file = identity_file[..CHECKSUM_OFFSET].to_vec();
    file[VERSION_OFFSET] = version;
    file.extend(crc32c::crc32c(&file).to_le_bytes());
    file
}

#[test]
fn a_corrupted_older_or_newer_identity_file_is_rejected() {
    let dir = closed_dir_without_entries();
    let intact = fs::read(dir.join(IDENTITY_FILE)).unwrap();
    let open_with_identity_file = |contents: &[u8]| {
        fs::write(dir.join(IDENTITY_FILE), contents).unwrap();
        dir.try_open()
    };

    for offset in 0..intact.len() {
        let mut corrupted = intact.clone();
        corrupted[offset] ^= 0x10;
        assert_eq!(
            error_code(open_with_identity_file(&corrupted)),
            ErrorCode::DataDamaged,
            "byte {offset}"
        );
    }
    let truncated = &intact[..40];
    assert_eq!(
        error_code(open_with_identity_file(truncated)),
        ErrorCode::DataDamaged
    );
    const CURRENT_VERSION: u8 = 2;
    for version in [CURRENT_VERSION - 1, CURRENT_VERSION + 1] {
        fs::write(
            dir.join(IDENTITY_FILE),
            with_format_version(&intact, version),
        )
        .unwrap();
        let before = file_checksums(dir.path());
        let error = dir.open_error();
        assert_eq!(error.code, ErrorCode::DataVersion);
        // A newer version of eraft cannot read an older format, so only an export moves that data.
        assert_eq!(
            error.message.contains("eraft export"),
            version < CURRENT_VERSION
        );
        assert_eq!(file_checksums(dir.path()), before);
    }
    assert!(open_with_identity_file(&intact).is_ok());
}

#[test]
fn a_wal_without_an_identity_file_is_rejected() {
    let dir = closed_dir_without_entries();
    fs::remove_file(dir.join(IDENTITY_FILE)).unwrap();
    let cause = Cause::IdentityMissing {
        subdirectory: "log",
    };
    assert_error(&dir.open_error(), ErrorCode::DataDamaged, cause);
}

fn replace_dir(target: &Path, replacement: &Path) {
    fs::remove_dir_all(target).unwrap();
    fs::rename(replacement, target).unwrap();
}

#[test]
fn a_missing_or_empty_wal_is_rejected() {
    let dir = closed_dir_with_ten_entries();
    fs::rename(dir.join("log"), dir.join("original log")).unwrap();
    assert_error(&dir.open_error(), ErrorCode::LogLost, Cause::LogMissing);

    // The store has data of a Raft group that this empty WAL does not know.
    fs::rename(closed_dir_without_entries().join("log"), dir.join("log")).unwrap();
    assert_error(
        &dir.open_error(),
        ErrorCode::LogLost,
        Cause::GroupMissingFromLog,
    );

    replace_dir(&dir.join("log"), &dir.join("original log"));
    assert!(dir.try_open().is_ok());
}

#[test]
fn a_wal_older_than_the_store_is_rejected() {
    let dir = closed_dir_with_ten_entries();
    let older_wal = dir.join("copy of log");
    fs::create_dir(&older_wal).unwrap();
    for file in fs::read_dir(dir.join("log")).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), older_wal.join(file.file_name())).unwrap();
    }
    let mut engine = dir.open();
    engine.append_and_apply(put(key(11), value(11)));
    engine.close(); // Also flushes the store.

    replace_dir(&dir.join("log"), &older_wal);
    let cause = Cause::LogBehindStore {
        group: GROUP,
        flushed_index: 11,
        last_index: 10,
    };
    assert_error(&dir.open_error(), ErrorCode::LogLost, cause);
}

/// When RocksDB opens, it deletes the SST files that its manifest does not list. They may be the
/// only copy of the data if the manifest was truncated. Only an intact log can rule that out, so
/// the engine otherwise keeps them in `store/unlisted`.
#[test]
fn a_table_that_the_manifest_does_not_list_is_kept_only_if_the_log_is_corrupt() {
    for is_corrupt in [false, true] {
        let dir = closed_dir_with_ten_entries().in_salvage_mode();
        fs::write(dir.join("store/000002.sst"), "an unlisted table").unwrap();
        if is_corrupt {
            let segment = dir.join("log/0000000000000001.log");
            let mut bytes = fs::read(&segment).unwrap();
            let needle = key(1);
            let offset = bytes
                .windows(needle.len())
                .position(|it| it == AsRef::<[u8]>::as_ref(&needle));
            bytes[offset.unwrap()] ^= 1;
            fs::write(segment, bytes).unwrap();
        }
        dir.open().close();
        assert_eq!(dir.join("store/unlisted/000002.sst").exists(), is_corrupt);
    }
}

#[test]
fn a_missing_store_is_rebuilt_only_if_the_log_is_complete() {
    let dir = closed_dir_with_ten_entries();
    fs::remove_dir_all(dir.join("store")).unwrap();
    let mut engine = dir.open();
    assert_eq!(engine.recovered_state().applied.index, 0);
    engine.apply_whole_log();
    assert_eq!(engine.get(key(10)), Some(value(10)));

    // Once the first entries are compacted away, the log can no longer rebuild the store. The WAL
    // discards only whole segments whose entries are flushed, so it takes several writes.
    while engine.compacted_index(GROUP) == Ok(0) {
        assert!(engine.last_log_index() < 1000, "the log is never compacted");
        engine.append_and_apply(put("large", [1; 8192]));
        engine.start_store_flush().unwrap(); // Finishes during the compaction below.
        engine.run_log_compaction_up_to(engine.last_log_index());
    }
    let last_index = engine.last_log_index();
    engine.close();
    fs::remove_dir_all(dir.join("store")).unwrap();

    let error = dir.open_error();
    assert_eq!(error.code, ErrorCode::DataDamaged);
    let Some(Cause::StoreBehindLog {
        group: GROUP,
        applied_index: 0,
        compacted_index,
    }) = error.cause
    else {
        panic!("{error:?}")
    };
    assert!((1..=last_index).contains(&compacted_index));
}

#[test]
fn a_store_from_another_directory_is_rejected() {
    // Different seeds give the directories different ids.
    let [dir, other_dir] = [1, 2].map(|seed| DataDir::on_real_disk().with_random_seed(seed));
    dir.open().close();
    other_dir.open().close();

    replace_dir(&dir.join("store"), &other_dir.join("store"));
    assert_eq!(dir.open_error().code, ErrorCode::DataMismatch);
}

#[test]
fn a_directory_that_cannot_be_created_is_an_io_error() {
    let dir = DataDir::on_real_disk();
    // SAFETY: geteuid has no arguments and no effects.
    if unsafe { libc::geteuid() } == 0 {
        // Permissions do not apply to root, so put a file where the directory should be.
        fs::write(dir.path(), "").unwrap();
        assert_eq!(dir.open_error().code, ErrorCode::Io);
        return;
    }
    let read_only = fs::Permissions::from_mode(0o500);
    fs::set_permissions(dir.path().parent().unwrap(), read_only).unwrap();
    assert_error(
        &dir.open_error(),
        ErrorCode::Io,
        Cause::Io(io::ErrorKind::PermissionDenied),
    );
}

#[test]
fn without_a_node_id_only_an_existing_directory_is_opened() {
    let dir = DataDir::on_real_disk();
    assert_eq!(
        dir.with_options(|options| options.node_id = None)
            .open_error()
            .code,
        ErrorCode::DataMissing
    );
    dir.open().close();
    assert!(
        dir.with_options(|options| options.node_id = None)
            .try_open()
            .is_ok()
    );
}

#[test]
fn invalid_options_are_rejected() {
    // An engine with threads needs 1 to 64 read threads. WAL segments consist of 4 KiB blocks.
    const READ_THREADS_MAX: usize = 64;
    const NOT_A_MULTIPLE_OF_4_KIB: u64 = 5000;
    // The same limits apply in memory and on a real disk.
    for invalid in [
        DataDir::in_memory()
            .with_threads()
            .with_options(|options| options.read_threads = 0),
        DataDir::on_real_disk()
            .with_threads()
            .with_options(|options| options.read_threads = READ_THREADS_MAX + 1),
        DataDir::in_memory()
            .with_options(|options| options.segment_bytes = NOT_A_MULTIPLE_OF_4_KIB),
    ] {
        assert_eq!(invalid.open_error().code, ErrorCode::Config);
    }
}

/// Threads share an engine through handles, and each `TestEngine` is one handle. A token is a
/// number by which another thread can find the engine and attach its own handle.
#[test]
fn an_engine_is_found_by_its_token_while_it_has_a_handle() {
    let dir = DataDir::in_memory();
    let first_handle = dir.open();
    let token = first_handle.engine().token();
    let second_handle = TestEngine::attach(Engine::find(token).unwrap(), &dir).unwrap();

    drop(first_handle);
    assert!(second_handle.identity().is_ok());
    drop(second_handle);
    assert!(Engine::find(token).is_none());
}

/// Gives an empty store another format version, and `families` besides the default one.
fn forge_store_format(path: &Path, version: u32, families: &[&str]) {
    let options = rocksdb::Options::default();
    let mut db = rocksdb::DB::open_cf(&options, path, [CHANGE_LOG_FAMILY]).unwrap();
    db.drop_cf(CHANGE_LOG_FAMILY).unwrap();
    for family in families {
        db.create_cf(family, &options).unwrap();
    }
    // The only row starts with the format version.
    let first_row = db.iterator(rocksdb::IteratorMode::Start).next();
    let (key, mut row) = first_row.unwrap().unwrap();
    row[..4].copy_from_slice(&version.to_le_bytes());
    db.put(key, row).unwrap();
    db.flush().unwrap();
}

#[test]
fn a_store_of_another_format_is_refused_without_changing_any_data() {
    // A store of another version may also have other column families.
    let much_older_version = 5;
    for (version, families) in [
        (much_older_version, &[][..]),
        (FORMAT_VERSION - 1, &[CHANGE_LOG_FAMILY]),
        (FORMAT_VERSION + 1, &[CHANGE_LOG_FAMILY]),
        (FORMAT_VERSION + 1, &[CHANGE_LOG_FAMILY, "unknown"]),
    ] {
        let dir = closed_dir_without_entries().with_store_rebuild();
        forge_store_format(&dir.join("store"), version, families);
        let before = file_checksums(dir.path());
        assert_eq!(dir.open_error().code, ErrorCode::DataVersion);
        assert_eq!(file_checksums(dir.path()), before);
    }
}

#[test]
fn a_wal_of_another_format_is_refused_without_changing_any_file() {
    let dir = closed_dir_without_entries().with_store_rebuild();
    let mut files = file_checksums(&dir.join("log")).into_keys();
    let path = files
        .find(|path| path.extension() == Some("log".as_ref()))
        .unwrap();
    // A segment starts with its checksum, a magic number and the version.
    let mut bytes = fs::read(&path).unwrap();
    bytes[8] += 1;
    let checksum = crc32c::crc32c(&bytes[4..SEGMENT_HEADER_BYTES]);
    bytes[..4].copy_from_slice(&checksum.to_le_bytes());
    fs::write(path, bytes).unwrap();
    let before = file_checksums(dir.path());
    assert_eq!(dir.open_error().code, ErrorCode::DataVersion);
    assert_eq!(file_checksums(dir.path()), before);
}

/// Each half of the users file holds one copy of the table. Opening rewrites both copies.
#[test]
fn the_saved_users_survive_damage_to_either_copy_but_not_to_both() {
    const REVISION_OFFSET: usize = 8;
    let dir = closed_dir_without_entries();
    for revision in [1, 2] {
        let table = b"table".to_vec();
        dir.open()
            .save_users(SavedUsers { revision, table })
            .unwrap();
    }
    for half in [0, 1] {
        let mut bytes = fs::read(dir.join("users")).unwrap();
        let start_of_copy = half * bytes.len() / 2;
        bytes[start_of_copy + REVISION_OFFSET] ^= 4;
        fs::write(dir.join("users"), bytes).unwrap();
        assert_eq!(
            dir.open().saved_users(|users| users.revision).unwrap(),
            Some(2)
        );
    }
    // A file without an intact copy yields an empty table, whereas a missing file yields `None`.
    fs::write(dir.join("users"), b"").unwrap();
    assert_eq!(
        dir.open().saved_users(|users| users.table.len()).unwrap(),
        Some(0)
    );
}

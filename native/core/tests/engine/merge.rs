//! Merging several shards into one, when a backup is restored and in *unsafe recovery*, which makes
//! a new cluster from one node's data after a quorum was lost. A shard is a key range that one Raft
//! group serves.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};

use eraft_core::command::{Split, kind};
use eraft_core::engine::{
    BackupDefect, Cause, EngineError, EngineHandle, ErrorCode, Options, memory_files,
    recover_data_dir, restore_data_dir,
};
use eraft_core::record::KIND_SPLIT;
use eraft_core::snapshot::{Reader, snapshot_name};
use eraft_core::store::Deadlines;
use eraft_core::sys::{self, FileSystem, OpenMode, RealFileSystem};

use crate::support::batches::{Batch, GROUP, LogBuilder, START_TIME};
use crate::support::engines::*;
use crate::support::snapshots::*;

fn put_text(key: &str, value: &str) -> Batch {
    Batch::new().put(key.as_bytes(), value.as_bytes())
}

fn write(handle: &EngineHandle, log: &mut LogBuilder, batches: &[Batch]) {
    submit(handle, log, batches).unwrap();
    run_until_idle(handle);
}

/// Submits a split that moves the keys from `key` upwards to the new shard `group`, the child.
/// Returns the child's log, which continues at the parent's index.
fn split(handle: &EngineHandle, log: &mut LogBuilder, group: u32, key: &str) -> LogBuilder {
    let payload = Split {
        group,
        key: key.into(),
        // The child's Raft configuration, which the engine treats as opaque.
        conf: b"members".to_vec(),
    };
    let record = log.raw_record(KIND_SPLIT, &payload.encode(), /* command count */ 0);
    handle.submit(&record, Vec::new()).unwrap();
    run_until_idle(handle);
    LogBuilder { group, ..*log }
}

fn apply(handle: &EngineHandle, log: &LogBuilder) {
    handle
        .apply(log.group, log.index, /* want_results */ false)
        .unwrap();
    run_until_idle(handle);
}

/// Returns the client keys and values of an engine with one group, and the number of its other
/// RocksDB rows, such as client sessions. Reads them from a new snapshot.
fn read_contents(
    handle: &EngineHandle,
    fs: &dyn FileSystem,
    dir: &Path,
) -> (BTreeMap<String, String>, u32) {
    assert_eq!(handle.recovered().len(), 1);
    let info = create_snapshot(handle);
    let name = snapshot_name((GROUP, info.index, info.term));
    // A backup file can hold several snapshots, but this file holds one.
    let mut reader = Reader::open_single(fs, &dir.join("snapshots").join(name)).unwrap();
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let (mut values, mut others) = (BTreeMap::new(), 0);
    let mut collect_row = |(key, value): (&[u8], &[u8])| {
        match key {
            // A client key has the prefix 3. Its stored value starts with a version byte and an
            // 8-byte revision.
            [3, name @ ..] => drop(values.insert(text(name), text(&value[9..]))),
            _ => others += 1,
        }
        true // Tells `verify_all` that the row is valid, so that it continues.
    };
    reader.verify_all(&mut collect_row).unwrap();
    (values, others)
}

fn to_map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let owned = pairs
        .iter()
        .map(|(key, value)| (key.to_string(), value.to_string()));
    owned.collect()
}

/// Returns the snapshots of three shards, which were split at "h" and "p". A backup is their
/// concatenation. The first and the third shard each have a client session.
fn backup() -> Vec<Vec<u8>> {
    let handle = open(memory_options(&disk_name("shards"))).unwrap();
    let mut first = LogBuilder::default();
    write(
        &handle,
        &mut first,
        &[put_text("a", "1"), put_text("h", "2"), put_text("p", "3")],
    );
    let mut second = split(&handle, &mut first, /* new group */ 2, "h");
    apply(&handle, &first);
    let mut third = split(&handle, &mut second, /* new group */ 3, "p");
    apply(&handle, &second);
    for (log, key) in [(&mut first, "b"), (&mut third, "q")] {
        // `register` opens a client session.
        write(&handle, log, &[Batch::register(), put_text(key, "4")]);
        apply(&handle, log);
    }
    write(
        &handle,
        &mut third,
        &[put_text("r", "5"), put_text("q", "6")],
    );
    apply(&handle, &third);
    // A snapshot file is read in parts, which are joined again here.
    let snapshot = |group| read_parts(&handle, &create_snapshot_of(&handle, group)).concat();
    [1, 2, 3].map(snapshot).to_vec()
}

/// Restores the backup `bytes` into `/data` on the in-memory disk `name`.
fn restore(name: &str, bytes: &[u8]) -> Result<(), EngineError> {
    let fs = memory_files(name).unwrap();
    fs.create_dir(Path::new("/backup")).unwrap();
    let path = PathBuf::from("/backup/file");
    let file = fs.open(&path, OpenMode::Create).unwrap();
    sys::write_all_at(&*file, 0, &mut [IoSlice::new(bytes)]).unwrap();
    // "alone" stands for the new cluster's Raft configuration, which the engine treats as opaque.
    restore_data_dir(
        &path,
        b"alone".to_vec(),
        Deadlines::Absolute,
        memory_options(name),
    )
}

#[test]
fn a_backup_of_several_shards_is_restored_as_one_shard() {
    let name = disk_name("restored");
    restore(&name, &backup().concat()).unwrap();
    let handle = open(memory_options(&name)).unwrap();
    let (found, sessions) =
        read_contents(&handle, &*memory_files(&name).unwrap(), Path::new("/data"));
    let all = [
        ("a", "1"),
        ("b", "4"),
        ("h", "2"),
        ("p", "3"),
        ("q", "6"),
        ("r", "5"),
    ];
    assert_eq!((found, sessions), (to_map(&all), 0), "no session is kept");
    // `recovered` lists the groups found at startup. The third shard has the longest log, of 5
    // entries.
    let group = &handle.recovered()[0];
    assert_eq!((group.log.group, group.log.last_index), (GROUP, 5));
    // Each command takes one revision, and the third shard has reached 7. A restore skips 2^32
    // more, because the old cluster may have used further revisions after the backup.
    assert_eq!(
        group.log.next_revision,
        (1 << 32) + 8,
        "revisions continue after the highest one of any shard"
    );
}

#[test]
fn an_incomplete_backup_is_rejected_with_the_affected_key_range() {
    let [first, second, third] = &backup()[..] else {
        panic!("three shards")
    };
    let missing = |start: &str, end: Option<&str>| BackupDefect::MissingKeys {
        start: start.into(),
        end: end.map(Vec::from),
    };
    let duplicate = |start: &str| BackupDefect::DuplicateKeys {
        start: start.into(),
    };
    for (shards, defect) in [
        (vec![first], missing("h", None)),
        (vec![first, second], missing("p", None)),
        (vec![second, third], missing("", Some("h"))),
        (vec![first, third], missing("h", Some("p"))),
        (vec![first, second, second], duplicate("h")),
        (vec![first, second, third, third], duplicate("p")),
    ] {
        let bytes: Vec<u8> = shards.into_iter().flatten().copied().collect();
        let error = restore(&disk_name("incomplete"), &bytes).unwrap_err();
        assert_error(&error, ErrorCode::DataDamaged, Cause::InvalidBackup(defect));
    }
    let mut all = [&first[..], second, third].concat();
    let corrupted_offset = first.len() + second.len() - 50;
    all[corrupted_offset] ^= 1;
    let error = restore(&disk_name("damaged"), &all).unwrap_err();
    let Some(Cause::SnapshotDamaged { offset, .. }) = error.cause else {
        panic!("{error:?}")
    };
    assert!(
        (first.len()..=corrupted_offset).contains(&(offset as usize)),
        "{error}"
    );
    // A backup that is truncated inside the second or the third snapshot is rejected too.
    for length in [first.len() + 7, first.len() + 200, all.len() - 8] {
        let error = restore(&disk_name("cut"), &all[..length]).unwrap_err();
        assert_eq!(error.code, ErrorCode::DataDamaged, "{length}");
    }
}

/// Runs unsafe recovery on the directory, and returns the resulting keys and values.
fn recover_and_read(handle: EngineHandle, dir: &Path) -> BTreeMap<String, String> {
    // Different random bytes, so that the new cluster gets new ids.
    let new_options = Options {
        entropy: [9; 32],
        ..options(dir, /* no memory disk */ None)
    };
    // The list argument names snapshots that are ahead of their group's log. This node has none.
    // "alone" stands for the new cluster's Raft configuration.
    recover_data_dir(handle.engine(), &[], b"alone".to_vec(), new_options).unwrap();
    close(handle);
    let handle = open(options(dir, /* memory_disk */ None)).unwrap();
    let (found, sessions) = read_contents(&handle, &RealFileSystem, dir);
    assert_eq!(sessions, 0, "no session is kept");
    close(handle);
    found
}

#[test]
fn recovery_merges_all_shards_including_unapplied_entries() {
    for apply_split in [false, true] {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = temp_dir.path().join("data");
        let handle = open(options(&dir, /* no memory disk */ None)).unwrap();
        // Marks the node as having taken part in a cluster, as it does before its first vote.
        handle.mark_initialized().unwrap();
        let mut first = LogBuilder::default();
        write(
            &handle,
            &mut first,
            &[put_text("a", "1"), put_text("m", "2"), Batch::register()],
        );
        apply(&handle, &first);
        let mut second = split(&handle, &mut first, /* new group */ 2, "m");
        // The write of "n" will be rejected, because that key has moved to the child.
        write(
            &handle,
            &mut first,
            &[put_text("b", "3"), put_text("n", "not here any more")],
        );
        write(&handle, &mut first, &[put_text("c", "4")]);
        let mut all = vec![("a", "1"), ("b", "3"), ("c", "4"), ("m", "2")];
        if apply_split {
            apply(&handle, &first);
            write(
                &handle,
                &mut second,
                &[Batch::new().delete(b"m"), put_text("o", "5")],
            );
            // "m" is gone, and "o" is new.
            all[3] = ("o", "5");
        }
        assert_eq!(
            recover_and_read(handle, &dir),
            to_map(&all),
            "{apply_split}"
        );
    }
}

#[test]
fn a_parent_that_missed_a_split_does_not_resurrect_keys_of_the_child() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("data");
    let ahead = open(memory_options(&disk_name("ahead"))).unwrap();
    let behind = open(options(&dir, /* no memory disk */ None)).unwrap();
    behind.mark_initialized().unwrap();
    let mut log = LogBuilder::default();
    let initial_log = log;
    write(
        &ahead,
        &mut log,
        &[put_text("a", "1"), put_text("m", "2"), put_text("n", "3")],
    );
    write(
        &behind,
        &mut initial_log.clone(),
        &[put_text("a", "1"), put_text("m", "2"), put_text("n", "3")],
    );
    apply(&behind, &log);
    let mut second = split(&ahead, &mut log, /* new group */ 2, "m");
    apply(&ahead, &log);
    write(
        &ahead,
        &mut second,
        &[Batch::new().delete(b"m"), put_text("n", "4")],
    );
    apply(&ahead, &second);
    // `behind` gets the child from a snapshot, while its parent shard still has "m" and "n".
    let info = create_snapshot_of(&ahead, 2);
    send_snapshot(&read_parts(&ahead, &info), &info, &behind);
    install_snapshot(&behind, &info);
    assert_eq!(
        recover_and_read(behind, &dir),
        to_map(&[("a", "1"), ("n", "4")])
    );
}

#[test]
fn keys_keep_their_remaining_ttl_when_shards_have_different_log_times() {
    let handle = open(memory_options(&disk_name("timed"))).unwrap();
    let mut first = LogBuilder::default();
    let expiring = Batch::new().command(
        kind::PUT,
        /* flags */ 0,
        /* nested commands */ 0,
        b"a",
        b"",
        /* TTL in ms */ 10,
    );
    write(&handle, &mut first, &[expiring]);
    let mut second = split(&handle, &mut first, /* new group */ 2, "h");
    apply(&handle, &first);
    // `LogBuilder` advances the log time, the shard's clock for expiry, by 1 ms per entry.
    for _ in 0..50 {
        write(
            &handle,
            &mut second,
            &[put_text("p", "a millisecond later")],
        );
    }
    apply(&handle, &second);
    let name = disk_name("timed-restored");
    restore(
        &name,
        &[1, 2]
            .map(|group| read_parts(&handle, &create_snapshot_of(&handle, group)).concat())
            .concat(),
    )
    .unwrap();
    let handle = open(memory_options(&name)).unwrap();
    let (found, _) = read_contents(&handle, &*memory_files(&name).unwrap(), Path::new("/data"));
    // The split entry took 1 ms of the TTL. The rest now counts from the later of the two clocks.
    let remaining_ttl_ms = 9;
    let merged_log_time = START_TIME + second.index;
    // The value is empty, so `read_contents` returns only the expiry time that is stored with it.
    assert_eq!(
        found["a"].as_bytes(),
        (merged_log_time + remaining_ttl_ms).to_le_bytes()
    );
}

//! Merging several shards into one, when a backup is restored and in unsafe recovery.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};

use eraft_core::command::{Split, kind};
use eraft_core::engine::{
    Attachment, BackupDefect, Cause, EngineError, ErrorCode, Options, memory_files, recover_folder,
    restore_folder,
};
use eraft_core::record::KIND_SPLIT;
use eraft_core::snapshot::{Reader, snapshot_name};
use eraft_core::sys::{self, FileSystem, Open, RealFileSystem};

use crate::support::batches::{Batch, GROUP, Log, TIME};
use crate::support::engines::*;
use crate::support::snapshots::*;

fn set(key: &str, value: &str) -> Batch {
    Batch::new().put(key.as_bytes(), value.as_bytes())
}

fn write(held: &Attachment, log: &mut Log, batches: &[Batch]) {
    submit(held, log, batches).unwrap();
    settle(held);
}

/// Submits a split that moves the keys from `key` upwards to `group`. Returns the child's log.
fn split(held: &Attachment, log: &mut Log, group: u32, key: &str) -> Log {
    let payload = Split {
        group,
        key: key.into(),
        conf: b"members".to_vec(),
    };
    let record = log.seal(KIND_SPLIT, &payload.encode(), 0);
    held.submit(&record, Vec::new()).unwrap();
    settle(held);
    Log { group, ..*log }
}

fn apply(held: &Attachment, log: &Log) {
    held.apply(log.group, log.index, false).unwrap();
    settle(held);
}

/// Returns the keys and values of an engine with one group, and the number of its other rows.
fn content(held: &Attachment, fs: &dyn FileSystem, dir: &Path) -> (BTreeMap<String, String>, u32) {
    assert_eq!(held.recovered().len(), 1);
    let info = create(held);
    let name = snapshot_name((GROUP, info.index, info.term));
    let mut reader = Reader::open(fs, &dir.join("snapshots").join(name)).unwrap();
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let (mut values, mut others) = (BTreeMap::new(), 0);
    let mut take = |(key, value): (&[u8], &[u8])| {
        match key {
            [3, name @ ..] => drop(values.insert(text(name), text(&value[9..]))),
            _ => others += 1,
        }
        true
    };
    reader.check_all(&mut take).unwrap();
    (values, others)
}

fn values(of: &[(&str, &str)]) -> BTreeMap<String, String> {
    let owned = of
        .iter()
        .map(|(key, value)| (key.to_string(), value.to_string()));
    owned.collect()
}

/// Returns the snapshots of three shards. Two of them have a session with the same id.
fn backup() -> Vec<Vec<u8>> {
    let held = open(memory(&disk_name("shards"))).unwrap();
    let mut first = Log::default();
    write(
        &held,
        &mut first,
        &[set("a", "1"), set("h", "2"), set("p", "3")],
    );
    let mut second = split(&held, &mut first, 2, "h");
    apply(&held, &first);
    let mut third = split(&held, &mut second, 3, "p");
    apply(&held, &second);
    for (log, key) in [(&mut first, "b"), (&mut third, "q")] {
        write(&held, log, &[Batch::register(), set(key, "4")]);
        apply(&held, log);
    }
    write(&held, &mut third, &[set("r", "5"), set("q", "6")]);
    apply(&held, &third);
    let snapshot = |group| parts(&held, &create_of(&held, group)).concat();
    [1, 2, 3].map(snapshot).to_vec()
}

fn restore(name: &str, bytes: &[u8]) -> Result<(), EngineError> {
    let fs = memory_files(name).unwrap();
    fs.create_dir(Path::new("/backup")).unwrap();
    let path = PathBuf::from("/backup/file");
    let file = fs.open(&path, Open::Create).unwrap();
    sys::write_all_at(&*file, 0, &mut [IoSlice::new(bytes)]).unwrap();
    restore_folder(&path, b"alone".to_vec(), memory(name))
}

#[test]
fn a_backup_of_several_shards_makes_a_store_with_one() {
    let name = disk_name("restored");
    restore(&name, &backup().concat()).unwrap();
    let held = open(memory(&name)).unwrap();
    let (found, sessions) = content(&held, &*memory_files(&name).unwrap(), Path::new("/data"));
    let all = [
        ("a", "1"),
        ("b", "4"),
        ("h", "2"),
        ("p", "3"),
        ("q", "6"),
        ("r", "5"),
    ];
    assert_eq!(
        (found, sessions),
        (values(&all), 1),
        "only the session of group 1 is kept"
    );
    let group = &held.recovered()[0];
    assert_eq!((group.log.group, group.log.last_index), (GROUP, 5));
    assert_eq!(
        group.log.next_revision,
        (1 << 32) + 8,
        "revisions continue after the highest one of any shard"
    );
}

#[test]
fn an_incomplete_backup_is_refused_and_says_what_it_lacks() {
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
        let refused = restore(&disk_name("incomplete"), &bytes).unwrap_err();
        assert_error(
            &refused,
            ErrorCode::DataDamaged,
            Cause::InvalidBackup(defect),
        );
    }
    let mut all = [&first[..], second, third].concat();
    let place = first.len() + second.len() - 50;
    all[place] ^= 1;
    let refused = restore(&disk_name("damaged"), &all).unwrap_err();
    let Some(Cause::SnapshotDamaged { offset, .. }) = refused.cause else {
        panic!("{refused:?}")
    };
    assert!(
        (first.len()..=place).contains(&(offset as usize)),
        "{refused}"
    );
    for length in [first.len() + 7, first.len() + 200, all.len() - 8] {
        let refused = restore(&disk_name("cut"), &all[..length]).unwrap_err();
        assert_eq!(refused.code, ErrorCode::DataDamaged, "{length}");
    }
}

/// Runs unsafe recovery on the directory, and returns the resulting keys and values.
fn recovered(held: Attachment, dir: &Path) -> BTreeMap<String, String> {
    let other = Options {
        entropy: [9; 32],
        ..options(dir, None)
    };
    recover_folder(held.engine(), &[], b"alone".to_vec(), other).unwrap();
    close(held);
    let held = open(options(dir, None)).unwrap();
    let (found, _) = content(&held, &RealFileSystem, dir);
    close(held);
    found
}

#[test]
fn all_shards_of_a_survivor_are_recovered_with_what_their_logs_hold() {
    for applies in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("data");
        let held = open(options(&dir, None)).unwrap();
        held.set_member_known().unwrap();
        let mut first = Log::default();
        write(&held, &mut first, &[set("a", "1"), set("m", "2")]);
        apply(&held, &first);
        let mut second = split(&held, &mut first, 2, "m");
        write(
            &held,
            &mut first,
            &[set("b", "3"), set("n", "not here any more")],
        );
        write(&held, &mut first, &[set("c", "4")]);
        let mut all = vec![("a", "1"), ("b", "3"), ("c", "4"), ("m", "2")];
        if applies {
            apply(&held, &first);
            write(
                &held,
                &mut second,
                &[Batch::new().delete(b"m"), set("o", "5")],
            );
            all[3] = ("o", "5");
        }
        // Each batch is checked on its own: only the one whose key moved to the child is rejected.
        assert_eq!(recovered(held, &dir), values(&all), "{applies}");
    }
}

#[test]
fn a_shard_that_does_not_know_what_it_has_lost_brings_nothing_back() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().join("data");
    let ahead = open(memory(&disk_name("ahead"))).unwrap();
    let behind = open(options(&dir, None)).unwrap();
    behind.set_member_known().unwrap();
    let mut log = Log::default();
    let begin = log;
    write(
        &ahead,
        &mut log,
        &[set("a", "1"), set("m", "2"), set("n", "3")],
    );
    write(
        &behind,
        &mut begin.clone(),
        &[set("a", "1"), set("m", "2"), set("n", "3")],
    );
    apply(&behind, &log);
    let mut second = split(&ahead, &mut log, 2, "m");
    apply(&ahead, &log);
    write(
        &ahead,
        &mut second,
        &[Batch::new().delete(b"m"), set("n", "4")],
    );
    apply(&ahead, &second);
    let info = create_of(&ahead, 2);
    send(&parts(&ahead, &info), &info, &behind);
    install(&behind, &info);
    assert_eq!(recovered(behind, &dir), values(&[("a", "1"), ("n", "4")]));
}

#[test]
fn keys_keep_the_time_that_they_had_left_though_shards_differ_in_theirs() {
    let held = open(memory(&disk_name("timed"))).unwrap();
    let mut first = Log::default();
    let expiring = Batch::new().command(kind::PUT, 0, 0, b"a", b"", 10);
    write(&held, &mut first, &[expiring]);
    let mut second = split(&held, &mut first, 2, "h");
    apply(&held, &first);
    for _ in 0..50 {
        write(&held, &mut second, &[set("p", "a millisecond later")]);
    }
    apply(&held, &second);
    let name = disk_name("timed-restored");
    restore(
        &name,
        &[1, 2]
            .map(|group| parts(&held, &create_of(&held, group)).concat())
            .concat(),
    )
    .unwrap();
    let held = open(memory(&name)).unwrap();
    let (found, _) = content(&held, &*memory_files(&name).unwrap(), Path::new("/data"));
    assert_eq!(
        found["a"].as_bytes(),
        (TIME + second.index + 9).to_le_bytes()
    );
}

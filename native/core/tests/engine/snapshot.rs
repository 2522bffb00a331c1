//! Snapshots are created in the background. Each holds the complete state at one log index, and the
//! engine offers the newest one.

use std::path::Path;

use eraft_core::engine::{Attachment, ErrorCode, Options, memory_files};
use eraft_core::snapshot::{Header, snapshot_name, verify};
use eraft_core::sys::{self, Fault, FileSystem, MemoryFileSystem, Open};

use crate::support::batches::{Batch, GROUP, Log};
use crate::support::engines::*;
use crate::support::snapshots::*;

const FOLDER: &str = "/data/snapshots";

/// Returns options with segments that are big enough for large values.
fn roomy(name: &str) -> Options {
    Options {
        segment_bytes: MIB as u64,
        frame_bytes_max: MIB,
        ..memory(name)
    }
}

/// Submits and applies the next entry, with an incompressible value of `bytes` bytes.
fn write(held: &Attachment, log: &mut Log, bytes: usize) {
    let n = log.index + 1;
    let mut state = n;
    let noise: Vec<u8> = (0..bytes)
        .map(|_| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 56) as u8
        })
        .collect();
    let batch = put(n, n).put(format!("large-{:03}", n % 40).as_bytes(), &noise);
    submit(held, log, &[batch]).unwrap();
    settle(held);
    held.apply(GROUP, n, false).unwrap();
    settle(held);
}

fn files(name: &str) -> Vec<String> {
    memory_files(name)
        .unwrap()
        .list(Path::new(FOLDER))
        .unwrap_or_default()
}

/// Verifies the single snapshot on the disk, and returns its header and its concatenated rows.
fn only(fs: &MemoryFileSystem) -> (Header, Vec<u8>) {
    let names = fs.list(Path::new(FOLDER)).unwrap();
    assert_eq!(names.len(), 1, "{names:?}");
    let mut rows = Vec::new();
    let found = verify(fs, &Path::new(FOLDER).join(&names[0]), &mut |(
        key,
        value,
    )| {
        rows.extend_from_slice(key);
        rows.extend_from_slice(value);
        true
    });
    (found.unwrap().0, rows)
}

#[test]
fn it_says_of_what_it_is() {
    let name = disk_name("facts");
    let held = open(roomy(&name)).unwrap();
    let mut log = Log::default();
    for _ in 0..3 {
        write(&held, &mut log, 10);
    }
    held.save_conf(GROUP, 2, b"two members").unwrap();
    held.save_conf(GROUP, 9, b"not yet").unwrap();
    let info = create(&held);
    assert_eq!((info.index, info.term, info.next_revision), (3, 1, 7));
    assert_eq!((info.conf_index, &info.conf[..]), (2, &b"two members"[..]));
    assert_eq!(files(&name), [snapshot_name((GROUP, 3, 1))]);
    let (header, _) = only(&memory_files(&name).unwrap());
    assert_eq!(
        (header.founders, header.group, header.revision),
        ([7; 16], GROUP, 6)
    );
    assert_eq!(parts(&held, &info).concat().len() as u64, info.bytes);
    // The snapshot is up to date, so no new one is created.
    assert_eq!(create(&held), info);
}

#[test]
fn what_is_applied_meanwhile_is_not_in_it() {
    let (name, still) = (disk_name("busy"), disk_name("still"));
    let held = open(roomy(&name)).unwrap();
    let other = open(roomy(&still)).unwrap();
    let (mut log, mut other_log) = (Log::default(), Log::default());
    for _ in 0..60 {
        write(&held, &mut log, 100_000);
        write(&other, &mut other_log, 100_000);
    }
    held.create_snapshot(GROUP, 5).unwrap();
    let mut between = 0;
    while held.poll().answers_bytes == 0 {
        between += 1;
        assert!(between < 500, "the snapshot never completed");
        // Changes keys of the snapshot while it is being created.
        let change = Batch::new().put(b"large-007", b"new").delete(b"large-039");
        submit(&held, &mut log, &[change]).unwrap();
        for _ in 0..3 {
            held.step().unwrap();
        }
        held.apply(GROUP, held.poll().durable, false).unwrap();
    }
    assert!(between >= 3, "only {between} writes overlapped the creation");
    settle(&held);
    assert!(held.applied(GROUP).unwrap() > 60);
    assert!(good(&held, 5).is_empty());
    create(&other);
    let (header, rows) = only(&memory_files(&name).unwrap());
    let (other_header, other_rows) = only(&memory_files(&still).unwrap());
    assert_eq!(header.index, 60);
    assert_eq!(
        Header {
            id: header.id,
            ..other_header
        },
        header
    );
    assert!(rows == other_rows, "the same records produce the same rows");
}

#[test]
fn time_and_term_are_those_of_the_last_applied_record() {
    let name = disk_name("time");
    let held = open(roomy(&name)).unwrap();
    let mut log = Log::default();
    write(&held, &mut log, 10);
    log.term = 5;
    write(&held, &mut log, 10);
    // This entry is in the log, but is not applied.
    log.term = 6;
    submit(&held, &mut log, &[put(8, 8)]).unwrap();
    settle(&held);
    let info = create(&held);
    assert_eq!((info.index, info.term), (2, 5));
    close(held);
    // No entry is executed after the restart, so the term and time come from persisted state.
    memory_files(&name)
        .unwrap()
        .remove(&Path::new(FOLDER).join(snapshot_name((GROUP, 2, 5))))
        .unwrap();
    let again = open(Options {
        entropy: [4; 32],
        ..roomy(&name)
    })
    .unwrap();
    assert_eq!(again.latest_snapshot(GROUP).unwrap(), None);
    let other = create(&again);
    assert_eq!((other.index, other.term, other.time), (2, 5, info.time));
    assert_ne!(other.id, info.id);
}

#[test]
fn the_newer_replaces_the_older_unless_it_is_held() {
    let name = disk_name("held");
    let held = open(roomy(&name)).unwrap();
    let mut log = Log::default();
    write(&held, &mut log, 10);
    let first = create(&held);
    assert!(held.hold_snapshot(&first.id).unwrap());
    write(&held, &mut log, 10);
    let second = create(&held);
    assert_eq!(files(&name).len(), 2);
    part(&held, &first, 1);
    held.release_snapshot(&first.id).unwrap();
    settle(&held);
    assert_eq!(files(&name), [snapshot_name((GROUP, 2, 1))]);
    held.read_snapshot(&first.id, 1, 9).unwrap();
    assert_eq!(refused(&held, 9), ErrorCode::SnapshotLost);
    assert!(!held.hold_snapshot(&first.id).unwrap());
    write(&held, &mut log, 10);
    create(&held);
    assert_eq!(files(&name), [snapshot_name((GROUP, 3, 1))]);
    held.read_snapshot(&second.id, 1, 9).unwrap();
    assert_eq!(refused(&held, 9), ErrorCode::SnapshotLost);
}

#[test]
fn refusals_leave_nothing_behind() {
    let name = disk_name("refused");
    let held = open(roomy(&name)).unwrap();
    held.create_snapshot(GROUP, 1).unwrap();
    assert_eq!(
        refused(&held, 1),
        ErrorCode::BadRequest,
        "nothing has been applied"
    );
    let mut log = Log::default();
    for _ in 0..20 {
        write(&held, &mut log, 100_000);
    }
    held.create_snapshot(GROUP, 2).unwrap();
    held.step().unwrap();
    held.create_snapshot(GROUP, 3).unwrap();
    held.step().unwrap();
    let (tag, status, _) = take_answers(&held).pop().expect("an immediate rejection");
    assert_eq!((tag, status), (3, u32::from(ErrorCode::Overloaded.wire())));
    settle(&held);
    assert!(good(&held, 2).is_empty());

    write(&held, &mut log, 10);
    let fs = memory_files(&name).unwrap();
    fs.set_capacity(Some(fs.used() + 100_000));
    held.create_snapshot(GROUP, 4).unwrap();
    assert_eq!(refused(&held, 4), ErrorCode::DiskFull);
    fs.set_capacity(None);
    assert_eq!(
        files(&name),
        [snapshot_name((GROUP, 20, 1))],
        "only the older snapshot remains"
    );
    for operation in 1..12 {
        held.create_snapshot(GROUP, 5).unwrap();
        fs.fail_at(fs.operations() + operation, Fault::Error);
        settle(&held);
        let (_, status, _) = take_answers(&held).pop().unwrap();
        assert!(
            held.failure().is_none(),
            "a failed snapshot creation must not fail the engine"
        );
        if status == 0 {
            assert!(operation > 5, "{operation}");
            break;
        }
        assert_eq!(files(&name), [snapshot_name((GROUP, 20, 1))], "{operation}");
    }
}

#[test]
fn an_opening_finds_the_newest_and_tidies_up() {
    let name = disk_name("tidy");
    let held = open(roomy(&name)).unwrap();
    let mut log = Log::default();
    write(&held, &mut log, 10);
    let first = create(&held);
    held.hold_snapshot(&first.id).unwrap();
    write(&held, &mut log, 10);
    let second = create(&held);
    close(held);
    let fs = memory_files(&name).unwrap();
    for left in [
        format!("{}.made", snapshot_name((GROUP, 9, 1))),
        format!("{}.part", snapshot_name((GROUP, 8, 1))),
        "mine.txt".to_owned(),
    ] {
        fs.open(&Path::new(FOLDER).join(left), Open::Create)
            .unwrap();
    }
    fs.open(
        &Path::new(FOLDER).join(snapshot_name((GROUP, 7, 1))),
        Open::Create,
    )
    .unwrap();
    let again = open(roomy(&name)).unwrap();
    assert_eq!(again.latest_snapshot(GROUP).unwrap(), Some(second.clone()));
    assert_eq!(
        files(&name),
        [
            snapshot_name((GROUP, 2, 1)),
            format!("{}.part", snapshot_name((GROUP, 8, 1))),
            "mine.txt".to_owned()
        ]
    );
    assert_eq!(parts(&again, &second).len() as u32, second.parts);
}

#[test]
fn one_that_the_log_no_longer_follows_goes_when_nobody_holds_it() {
    let name = disk_name("outrun");
    let held = open(roomy(&name)).unwrap();
    let mut log = Log::default();
    write(&held, &mut log, 10);
    let info = create(&held);
    held.hold_snapshot(&info.id).unwrap();
    let cut = |log: &mut Log| {
        for _ in 0..40 {
            write(&held, log, 100_000); // Fills several 1 MiB segments.
        }
        held.flush().unwrap();
        settle(&held);
        held.truncate(GROUP, log.index).unwrap();
        settle(&held);
    };
    cut(&mut log);
    assert!(held.compacted(GROUP).unwrap() > info.index);
    assert_eq!(held.latest_snapshot(GROUP).unwrap(), Some(info.clone()));
    held.release_snapshot(&info.id).unwrap();
    cut(&mut log);
    assert_eq!(held.latest_snapshot(GROUP).unwrap(), None);
    assert_eq!(files(&name), [""; 0]);
    let next = create(&held);
    held.truncate(GROUP, log.index).unwrap();
    settle(&held);
    assert_eq!(
        held.latest_snapshot(GROUP).unwrap(),
        Some(next),
        "a snapshot that the log continues is kept"
    );
}

#[test]
fn a_damaged_one_is_found_when_it_is_read_and_not_offered_again() {
    let name = disk_name("rotten");
    let held = open(roomy(&name)).unwrap();
    let mut log = Log::default();
    write(&held, &mut log, 1000);
    let info = create(&held);
    let fs = memory_files(&name).unwrap();
    let path = Path::new(FOLDER).join(&files(&name)[0]);
    let mut bytes = sys::read_file(&*fs, &path).unwrap();
    bytes[500] ^= 1;
    let file = fs.open(&path, Open::Write).unwrap();
    sys::write_all_at(&*file, 0, &mut [std::io::IoSlice::new(&bytes)]).unwrap();
    held.read_snapshot(&info.id, 1, 7).unwrap();
    let (status, message) = answer(&held, 7);
    assert_eq!(status, u32::from(ErrorCode::DataDamaged.wire()));
    let message = String::from_utf8(message).unwrap();
    assert!(message.contains(path.to_str().unwrap()), "{message}");
    assert_eq!(held.latest_snapshot(GROUP).unwrap(), None);
    assert_ne!(create(&held).id, info.id, "a new snapshot can be created");
}

#[test]
fn with_threads_applies_and_reads_go_on() {
    let name = disk_name("threads");
    let (notify, calls) = signal();
    let engine = eraft_core::engine::Engine::open(Options {
        memtable_bytes: 1 << 20,
        ..Options {
            stepped: false,
            ..roomy(&name)
        }
    })
    .unwrap();
    let held = Attachment::new(engine, Some(notify)).unwrap();
    let mut log = Log::default();
    let mut ticket = 0;
    let go = |held: &Attachment, ticket: u64, index: u64| {
        held.write().unwrap();
        wait(held, &calls, || held.poll().durable >= ticket);
        held.apply(GROUP, index, false).unwrap();
        wait(held, &calls, || held.applied(GROUP).unwrap() >= index);
    };
    for n in 0..300u64 {
        ticket = submit(
            &held,
            &mut log,
            &[put(n, n).put(format!("large-{n}").as_bytes(), &[n as u8; 20_000])],
        )
        .unwrap()
        .0;
        if n % 10 == 9 {
            go(&held, ticket, log.index);
        }
    }
    go(&held, ticket, log.index);
    held.create_snapshot(GROUP, 3).unwrap();
    while held.poll().answers_bytes == 0 {
        let n = log.index;
        ticket = submit(&held, &mut log, &[put(1, n)]).unwrap().0;
        go(&held, ticket, log.index);
    }
    let (tag, status, _) = take_answers(&held).pop().unwrap();
    assert_eq!((tag, status), (3, 0));
    let info = held.latest_snapshot(GROUP).unwrap().unwrap();
    assert!(info.index >= 300 && info.parts > 5);
    verify(
        &*memory_files(&name).unwrap(),
        &Path::new(FOLDER).join(&files(&name)[0]),
        &mut |_| true,
    )
    .unwrap();
    held.engine().close(true);
}

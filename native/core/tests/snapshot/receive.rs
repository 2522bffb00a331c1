//! Receiving a Raft snapshot. The sender first sends an *announcement* (the snapshot's id, log
//! position and size), and then the file in *parts*: the header, the chunks of rows, and the
//! trailer. Each part is verified before it is written, an interrupted transfer resumes, and the
//! file gets its final name only when it is complete.

use std::path::Path;

use eraft_core::snapshot::{Announcement, Header, Reader, Receiver, SnapshotError, Writer, verify};
use eraft_core::sys::{self, Fault, FileSystem, MemoryFileSystem};

const FILE: &str = "/s/b.snap";
const PARTIAL_FILE: &str = "/s/b.snap.part";
/// Disk operations are numbered. Number 1 creates the directory, in `disk`.
const FIRST_TRANSFER_OPERATION: u64 = 2;

fn disk() -> MemoryFileSystem {
    let fs = MemoryFileSystem::new();
    fs.create_dir(Path::new("/s")).unwrap();
    fs
}

/// Returns the parts of a snapshot and its announcement. Each row has its own chunk, so there are
/// `rows + 2` parts.
fn sample_snapshot(id: u8, rows: u32) -> (Vec<Vec<u8>>, Announcement) {
    let fs = disk();
    let header = Header {
        id: [id; 16],
        index: 9,
        term: 2,
        next_revision: 1,
        ..Header::default()
    };
    let path = Path::new("/s/a.snap");
    let mut writer = Writer::begin(&fs, path, Path::new("/s/a.tmp"), &header).unwrap();
    for i in 0..rows {
        // A row is a RocksDB key-value pair. Its first byte is its kind, and 3 is user data.
        writer.add_row(&[&[3, 0, 0][..], &i.to_be_bytes()].concat(), &[id; 700]);
        writer.end_chunk().unwrap();
    }
    writer.finish(&fs).unwrap();
    // `open_single` expects a file that holds exactly one snapshot.
    let reader = Reader::open_single(&fs, path).unwrap();
    let parts = (0..reader.part_count()).map(|number| {
        let mut part = Vec::new();
        reader.read_part(number, &mut part).unwrap();
        part
    });
    let announcement = Announcement {
        index: 9,
        term: 2,
        id: [id; 16],
        part_count: reader.part_count(),
        bytes: reader.bytes(),
    };
    (parts.collect(), announcement)
}

/// Starts or resumes a transfer. The receiver asks a callback whether each row is valid, and this
/// one accepts them all.
fn begin(fs: &MemoryFileSystem, announcement: Announcement) -> Result<Receiver, SnapshotError> {
    Receiver::begin(
        fs,
        Path::new(FILE),
        Path::new(PARTIAL_FILE),
        announcement,
        /* is_valid_row */ &mut |_| true,
    )
}

/// Sends the parts that the receiver expects next, up to but excluding part `until`.
fn send(
    fs: &MemoryFileSystem,
    receiver: &mut Receiver,
    parts: &[Vec<u8>],
    until: u32,
) -> Result<(), SnapshotError> {
    while receiver.next_part() < until {
        let next = receiver.next_part();
        receiver.receive_part(
            fs,
            next,
            &parts[next as usize],
            /* is_valid_row */ &mut |_| true,
        )?;
    }
    Ok(())
}

#[test]
fn parts_received_in_order_form_the_file() {
    let fs = disk();
    let (parts, announcement) = sample_snapshot(/* id */ 1, /* rows */ 5);
    let mut receiver = begin(&fs, announcement).unwrap();
    send(&fs, &mut receiver, &parts, /* stop before part */ 6).unwrap();
    assert!(!receiver.is_done() && fs.list(Path::new("/s")).unwrap() == ["b.snap.part"]);
    send(&fs, &mut receiver, &parts, /* stop before part */ 7).unwrap();
    assert!(receiver.is_done());
    assert_eq!(fs.list(Path::new("/s")).unwrap(), ["b.snap"]);
    assert_eq!(
        sys::read_file(&fs, Path::new(FILE)).unwrap(),
        parts.concat()
    );
}

#[test]
fn an_unexpected_or_corrupted_part_is_rejected_without_effect() {
    let fs = disk();
    let (parts, announcement) = sample_snapshot(/* id */ 1, /* rows */ 5);
    let (other_parts, _) = sample_snapshot(/* id */ 2, /* rows */ 5);
    let mut receiver = begin(&fs, announcement).unwrap();
    let assert_rejected = |receiver: &mut Receiver, number: u32, part: &[u8]| {
        let before = (
            receiver.next_part(),
            sys::read_file(&fs, Path::new(PARTIAL_FILE)).unwrap(),
        );
        let outcome =
            receiver.receive_part(&fs, number, part, /* is_valid_row */ &mut |_| true);
        assert!(
            matches!(
                outcome,
                Err(SnapshotError::Rejected { .. } | SnapshotError::Damaged { .. })
            ),
            "{number}: {outcome:?}"
        );
        assert_eq!(
            (
                receiver.next_part(),
                sys::read_file(&fs, Path::new(PARTIAL_FILE)).unwrap()
            ),
            before
        );
    };
    assert_rejected(&mut receiver, 0, &other_parts[0]);
    assert_rejected(&mut receiver, 1, &parts[1]);
    for next in 0..parts.len() as u32 {
        let part = &parts[next as usize];
        assert_rejected(&mut receiver, next + 1, part);
        assert_rejected(
            &mut receiver,
            next,
            &parts[(next as usize + 1) % parts.len()],
        );
        assert_rejected(&mut receiver, next, &part[..part.len() - 8]);
        assert_rejected(&mut receiver, next, &[&part[..], &[0; 8]].concat());
        assert_rejected(&mut receiver, next, b"");
        for i in [0, 5, 12, 20, 28, part.len() - 1] {
            let mut flipped = part.clone();
            flipped[i] ^= 1;
            assert_rejected(&mut receiver, next, &flipped);
        }
        if next < parts.len() as u32 - 1 {
            send(&fs, &mut receiver, &parts, next + 1).unwrap();
        }
    }
    send(&fs, &mut receiver, &parts, parts.len() as u32).unwrap();
    assert!(receiver.is_done());
    let after_done =
        receiver.receive_part(&fs, 7, &parts[6], /* is_valid_row */ &mut |_| true);
    assert!(
        matches!(after_done, Err(SnapshotError::Rejected { .. })),
        "{after_done:?}"
    );
}

#[test]
fn a_part_with_an_invalid_row_is_rejected() {
    let fs = disk();
    let (parts, announcement) = sample_snapshot(/* id */ 1, /* rows */ 1);
    let mut receiver = begin(&fs, announcement).unwrap();
    send(&fs, &mut receiver, &parts, /* stop before part */ 1).unwrap();
    let outcome = receiver.receive_part(&fs, 1, &parts[1], /* is_valid_row */ &mut |_| false);
    assert!(
        matches!(outcome, Err(SnapshotError::Damaged { .. })),
        "{outcome:?}"
    );
}

#[test]
fn an_invalid_or_mismatching_announcement_is_rejected() {
    let (parts, good) = sample_snapshot(/* id */ 1, /* rows */ 3);
    for bad in [
        Announcement {
            part_count: 1,
            ..good
        },
        Announcement {
            bytes: u64::MAX,
            ..good
        },
    ] {
        assert!(matches!(
            begin(&disk(), bad),
            Err(SnapshotError::Rejected { .. })
        ));
    }
    // An announcement that does not match the parts is detected at the last part, or earlier.
    for wrong in [
        Announcement {
            part_count: good.part_count - 1,
            ..good
        },
        Announcement {
            part_count: good.part_count + 1,
            ..good
        },
        Announcement {
            bytes: good.bytes + 8,
            ..good
        },
        Announcement {
            bytes: good.bytes - 8,
            ..good
        },
        Announcement { index: 8, ..good },
        Announcement { term: 1, ..good },
    ] {
        let fs = disk();
        let mut receiver = begin(&fs, wrong).unwrap();
        let sent = send(&fs, &mut receiver, &parts, good.part_count);
        assert!(sent.is_err() && !receiver.is_done(), "{wrong:?}");
        assert!(
            !fs.list(Path::new("/s"))
                .unwrap()
                .contains(&"b.snap".to_owned())
        );
    }
}

#[test]
fn a_transfer_resumes_after_the_parts_already_stored() {
    let (parts, announcement) = sample_snapshot(/* id */ 1, /* rows */ 5);
    for kept in 0..parts.len() as u32 {
        let fs = disk();
        let mut receiver = begin(&fs, announcement).unwrap();
        send(&fs, &mut receiver, &parts, kept).unwrap();
        drop(receiver);
        let mut resumed = begin(&fs, announcement).unwrap();
        assert_eq!(resumed.next_part(), kept);
        send(&fs, &mut resumed, &parts, announcement.part_count).unwrap();
        verify(&fs, Path::new(FILE), /* is_valid_row */ &mut |_| true).unwrap();
    }
}

#[test]
fn a_partial_file_of_another_snapshot_is_discarded() {
    let fs = disk();
    let (parts, announcement) = sample_snapshot(/* id */ 1, /* rows */ 5);
    let (other_parts, other) = sample_snapshot(/* id */ 2, /* rows */ 5);
    let mut receiver = begin(&fs, announcement).unwrap();
    send(&fs, &mut receiver, &parts, /* stop before part */ 4).unwrap();
    let mut second = begin(&fs, other).unwrap();
    assert_eq!(second.next_part(), 0);
    send(&fs, &mut second, &other_parts, other.part_count).unwrap();
    assert_eq!(
        sys::read_file(&fs, Path::new(FILE)).unwrap(),
        other_parts.concat()
    );
}

/// Receives a whole snapshot, with one restart of the receiver. After an error, a new call resumes
/// the transfer.
fn receive_with_restart(fs: &MemoryFileSystem) -> Result<(), SnapshotError> {
    let (parts, announcement) = sample_snapshot(/* id */ 1, /* rows */ 4);
    for until in [3, announcement.part_count] {
        let mut receiver = begin(fs, announcement)?;
        if receiver.is_done() {
            return Ok(());
        }
        send(fs, &mut receiver, &parts, until)?;
    }
    Ok(())
}

#[test]
fn a_transfer_resumes_after_a_power_loss_at_any_operation() {
    let counting_disk = disk();
    receive_with_restart(&counting_disk).unwrap();
    for operation in FIRST_TRANSFER_OPERATION..=counting_disk.operation_count() {
        for seed in 0..6 {
            let fs = disk();
            fs.fail_at(operation, Fault::PowerLoss);
            // Fails, unless the power was lost at the last operation.
            let _ = receive_with_restart(&fs);
            // Returns the disk after a reboot. The seed selects which unsynced writes are lost.
            let fs = fs.crash(/* seed */ operation * 100 + seed);
            let names = fs.list(Path::new("/s")).unwrap();
            if names.contains(&"b.snap".to_owned()) {
                verify(&fs, Path::new(FILE), /* is_valid_row */ &mut |_| true)
                    .unwrap_or_else(|e| panic!("operation {operation}, seed {seed}: {e}"));
            }
            receive_with_restart(&fs)
                .unwrap_or_else(|e| panic!("operation {operation}, seed {seed}: {e}"));
            // The completed file survives another crash.
            let fs = fs.crash(seed);
            verify(&fs, Path::new(FILE), /* is_valid_row */ &mut |_| true)
                .unwrap_or_else(|e| panic!("{operation}, {seed}: {e}"));
        }
    }
}

#[test]
fn data_from_a_failed_sync_is_not_trusted_on_resume() {
    let counting_disk = disk();
    receive_with_restart(&counting_disk).unwrap();
    for operation in FIRST_TRANSFER_OPERATION..=counting_disk.operation_count() {
        for extra_operations in 0..8 {
            let fs = disk();
            for _ in 0..extra_operations {
                // The disk's operation count seeds the choice of what a failed sync loses. These
                // otherwise useless calls vary that seed.
                fs.list(Path::new("/s")).unwrap();
            }
            fs.fail_at(operation + extra_operations, Fault::Error);
            if receive_with_restart(&fs).is_ok() {
                continue; // The failed operation was not essential.
            }
            let context = format!("operation {operation}, chance {extra_operations}");
            receive_with_restart(&fs).unwrap_or_else(|e| panic!("{context}: {e}"));
            let fs = fs.crash(/* seed */ operation);
            verify(&fs, Path::new(FILE), /* is_valid_row */ &mut |_| true)
                .unwrap_or_else(|e| panic!("{context}: {e}"));
        }
    }
}

#[test]
fn a_transfer_stops_on_a_full_disk_and_resumes_when_space_is_free() {
    let fs = disk();
    let (parts, announcement) = sample_snapshot(/* id */ 1, /* rows */ 5);
    let mut receiver = begin(&fs, announcement).unwrap();
    fs.set_capacity(Some(300));
    let sent = send(&fs, &mut receiver, &parts, announcement.part_count);
    assert!(
        matches!(sent, Err(SnapshotError::DiskFull { .. })),
        "{sent:?}"
    );
    fs.set_capacity(None);
    let mut receiver = begin(&fs, announcement).unwrap();
    assert!(
        receiver.next_part() > 0,
        "the parts already received are kept"
    );
    send(&fs, &mut receiver, &parts, announcement.part_count).unwrap();
    verify(&fs, Path::new(FILE), /* is_valid_row */ &mut |_| true).unwrap();
}

//! Receiving a Raft snapshot. The sender first sends an *announcement* (the snapshot's id, log
//! position and size), and then the file in *parts*: the header, the chunks of key-value rows, and
//! the trailer. Each part is verified before it is written, an interrupted transfer resumes, and
//! the file gets its final name only when it is complete. Parts are numbered from 0.
//!
//! The receiver rejects input with one of two errors: `Damaged` for invalid bytes, and `Rejected`
//! for an announcement or part that does not fit the transfer.

use std::path::{Path, PathBuf};

use eraft_core::snapshot::{Announcement, Header, Reader, Receiver, SnapshotError, Writer};
use eraft_core::sys::{Fault, FileSystem, MemoryFileSystem};

use crate::support::disks::TestDisk;
use crate::support::snapshot_files::verify;

const DIR: &str = "/snapshots";
const FILE: &str = "/snapshots/a.snap";
const PARTIAL_FILE: &str = "/snapshots/a.snap.part";
/// A header, five chunks and a trailer.
const PART_COUNT: u32 = 7;
const LAST_PART: u32 = PART_COUNT - 1;
/// The size of every part is a multiple of this, so a size that is off by this much looks valid.
const ALIGNMENT: usize = 8;

fn empty_disk() -> MemoryFileSystem {
    let disk = MemoryFileSystem::new();
    disk.create_dir(Path::new(DIR)).unwrap();
    disk
}

/// The receiver and `verify` ask a callback whether each row is valid.
fn accept_any_row(_key_and_value: (&[u8], &[u8])) -> bool {
    true
}

fn has_complete_file(disk: &MemoryFileSystem) -> bool {
    disk.paths().contains(&PathBuf::from(FILE))
}

fn verify_complete_file(disk: &MemoryFileSystem) -> Result<(), SnapshotError> {
    verify(disk, Path::new(FILE), &mut accept_any_row).map(drop)
}

struct Snapshot {
    announcement: Announcement,
    parts: Vec<Vec<u8>>,
}

impl Snapshot {
    fn with_id(id: u8) -> Snapshot {
        // Makes the keys look like the store's RocksDB keys for client data.
        const DATA_KEY_PREFIX: [u8; 3] = [3, 0, 0];
        let header = Header {
            id: [id; 16],
            index: 9,
            term: 2,
            // The store's command counter. The default of 0 would make the header invalid.
            next_revision: 1,
            ..Header::default()
        };
        let disk = empty_disk();
        let (path, temp_path) = (Path::new(FILE), Path::new(PARTIAL_FILE));
        let mut writer = Writer::begin(&disk, path, temp_path, &header).unwrap();
        for key in ["key1", "key2", "key3", "key4", "key5"] {
            writer.add_row(&[&DATA_KEY_PREFIX, key.as_bytes()].concat(), &[id; 700]);
            writer.end_chunk().unwrap();
        }
        writer.finish(&disk).unwrap();

        // The file holds a single snapshot. (A backup file may hold several.)
        let reader = Reader::open_single(&disk, path).unwrap();
        let mut parts = vec![Vec::new(); PART_COUNT as usize];
        for (number, part) in (0..).zip(&mut parts) {
            reader.read_part(number, part).unwrap();
        }
        let announcement = Announcement {
            index: header.index,
            term: header.term,
            id: header.id,
            part_count: reader.part_count(),
            bytes: reader.bytes(),
        };
        Snapshot {
            announcement,
            parts,
        }
    }

    fn part(&self, number: u32) -> &[u8] {
        &self.parts[number as usize]
    }
}

struct Transfer {
    disk: MemoryFileSystem,
    receiver: Receiver,
}

impl Transfer {
    fn begin_or_resume(
        disk: &MemoryFileSystem,
        announcement: Announcement,
    ) -> Result<Transfer, SnapshotError> {
        let (path, partial_path) = (Path::new(FILE), Path::new(PARTIAL_FILE));
        let receiver =
            Receiver::begin(disk, path, partial_path, announcement, &mut accept_any_row)?;
        Ok(Transfer {
            disk: disk.clone(),
            receiver,
        })
    }

    fn on_empty_disk(snapshot: &Snapshot) -> Transfer {
        Transfer::begin_or_resume(&empty_disk(), snapshot.announcement).unwrap()
    }

    fn restart_receiver_and_announce(self, snapshot: &Snapshot) -> Transfer {
        drop(self.receiver);
        Transfer::begin_or_resume(&self.disk, snapshot.announcement).unwrap()
    }

    fn send(&mut self, number: u32, part: &[u8]) -> Result<(), SnapshotError> {
        self.receiver
            .receive_part(&self.disk, number, part, &mut accept_any_row)
    }

    fn send_parts_before(&mut self, end: u32, snapshot: &Snapshot) -> Result<(), SnapshotError> {
        while self.receiver.next_part() < end {
            let number = self.receiver.next_part();
            self.send(number, snapshot.part(number))?;
        }
        Ok(())
    }

    fn send_remaining_parts(&mut self, snapshot: &Snapshot) -> Result<(), SnapshotError> {
        self.send_parts_before(PART_COUNT, snapshot)
    }

    #[track_caller]
    fn assert_send_fails_without_effect(&mut self, number: u32, part: &[u8]) {
        let next_part = self.receiver.next_part();
        let partial_file = self.disk.read_file(PARTIAL_FILE);

        let outcome = self.send(number, part);

        assert!(
            matches!(
                outcome,
                Err(SnapshotError::Rejected { .. } | SnapshotError::Damaged { .. })
            ),
            "part {number}: {outcome:?}"
        );
        assert_eq!(self.receiver.next_part(), next_part);
        assert_eq!(self.disk.read_file(PARTIAL_FILE), partial_file);
    }
}

#[test]
fn parts_received_in_order_form_the_file() {
    let snapshot = Snapshot::with_id(1);
    let mut transfer = Transfer::on_empty_disk(&snapshot);

    transfer.send_parts_before(LAST_PART, &snapshot).unwrap();
    assert!(!transfer.receiver.is_done());
    assert_eq!(transfer.disk.paths(), [Path::new(PARTIAL_FILE)]);

    transfer.send_remaining_parts(&snapshot).unwrap();
    assert!(transfer.receiver.is_done());
    assert_eq!(transfer.disk.paths(), [Path::new(FILE)]);
    assert_eq!(transfer.disk.read_file(FILE), snapshot.parts.concat());
}

#[test]
fn an_unexpected_part_is_rejected_without_effect() {
    let snapshot = Snapshot::with_id(1);
    let mut transfer = Transfer::on_empty_disk(&snapshot);
    let other_snapshot = Snapshot::with_id(2);
    transfer.assert_send_fails_without_effect(0, other_snapshot.part(0));
    // Part 1 is valid, but part 0 must come first.
    transfer.assert_send_fails_without_effect(1, snapshot.part(1));

    for number in 0..PART_COUNT {
        let wrong_number = number + 1;
        let wrong_part = snapshot.part(wrong_number % PART_COUNT);
        transfer.assert_send_fails_without_effect(wrong_number, snapshot.part(number));
        transfer.assert_send_fails_without_effect(number, wrong_part);
        transfer.send(number, snapshot.part(number)).unwrap();
    }

    assert!(transfer.receiver.is_done());
    let extra_part = transfer.send(LAST_PART + 1, snapshot.part(LAST_PART));
    assert!(
        matches!(extra_part, Err(SnapshotError::Rejected { .. })),
        "{extra_part:?}"
    );
}

#[test]
fn a_corrupted_part_is_rejected_without_effect() {
    let snapshot = Snapshot::with_id(1);
    let mut transfer = Transfer::on_empty_disk(&snapshot);
    for (number, part) in (0..).zip(&snapshot.parts) {
        let (shortened, extended) = (
            &part[..part.len() - ALIGNMENT],
            [&part[..], &[0; ALIGNMENT]].concat(),
        );
        transfer.assert_send_fails_without_effect(number, shortened);
        transfer.assert_send_fails_without_effect(number, &extended);
        transfer.assert_send_fails_without_effect(number, b"");
        for offset in 0..part.len() {
            let mut flipped = part.clone();
            flipped[offset] ^= 1;
            transfer.assert_send_fails_without_effect(number, &flipped);
        }
        transfer.send(number, part).unwrap();
    }
    assert!(transfer.receiver.is_done());
}

#[test]
fn a_chunk_with_an_invalid_row_is_rejected() {
    let snapshot = Snapshot::with_id(1);
    let mut transfer = Transfer::on_empty_disk(&snapshot);
    transfer.send(0, snapshot.part(0)).unwrap();
    let Transfer { disk, mut receiver } = transfer;

    let mut is_valid_row = |_: (&[u8], &[u8])| false;
    let outcome = receiver.receive_part(&disk, 1, snapshot.part(1), &mut is_valid_row);

    assert!(
        matches!(outcome, Err(SnapshotError::Damaged { .. })),
        "{outcome:?}"
    );
}

#[test]
fn an_impossible_announcement_is_rejected() {
    let valid = Snapshot::with_id(1).announcement;
    for impossible in [
        // Even an empty snapshot has a header and a trailer.
        Announcement {
            part_count: 1,
            ..valid
        },
        Announcement {
            bytes: u64::MAX,
            ..valid
        },
    ] {
        let outcome = Transfer::begin_or_resume(&empty_disk(), impossible);
        assert!(matches!(outcome, Err(SnapshotError::Rejected { .. })));
    }
}

#[test]
fn a_transfer_fails_if_the_parts_do_not_match_the_announcement() {
    let snapshot = Snapshot::with_id(1);
    let falsifications: [fn(&mut Announcement); 6] = [
        |announced| announced.part_count -= 1,
        |announced| announced.part_count += 1,
        |announced| announced.bytes += ALIGNMENT as u64,
        |announced| announced.bytes -= ALIGNMENT as u64,
        |announced| announced.index -= 1,
        |announced| announced.term -= 1,
    ];
    for falsify in falsifications {
        let mut wrong = snapshot.announcement;
        falsify(&mut wrong);
        let mut transfer = Transfer::begin_or_resume(&empty_disk(), wrong).unwrap();

        let outcome = transfer.send_remaining_parts(&snapshot);

        assert!(
            outcome.is_err() && !transfer.receiver.is_done(),
            "{wrong:?}"
        );
        assert!(!has_complete_file(&transfer.disk), "{wrong:?}");
    }
}

#[test]
fn a_transfer_resumes_after_the_parts_already_stored() {
    let snapshot = Snapshot::with_id(1);
    for stored_parts in 0..PART_COUNT {
        let mut transfer = Transfer::on_empty_disk(&snapshot);
        transfer.send_parts_before(stored_parts, &snapshot).unwrap();

        let mut resumed = transfer.restart_receiver_and_announce(&snapshot);

        assert_eq!(resumed.receiver.next_part(), stored_parts);
        resumed.send_remaining_parts(&snapshot).unwrap();
        verify_complete_file(&resumed.disk).unwrap();
    }
}

#[test]
fn a_partial_file_of_another_snapshot_is_discarded() {
    let (old, new) = (Snapshot::with_id(1), Snapshot::with_id(2));
    let mut transfer = Transfer::on_empty_disk(&old);
    transfer.send_parts_before(4, &old).unwrap();

    let mut transfer = transfer.restart_receiver_and_announce(&new);

    assert_eq!(transfer.receiver.next_part(), 0);
    transfer.send_remaining_parts(&new).unwrap();
    assert_eq!(transfer.disk.read_file(FILE), new.parts.concat());
}

#[test]
fn a_transfer_stops_on_a_full_disk_and_resumes_when_space_is_free() {
    let snapshot = Snapshot::with_id(1);
    let mut transfer = Transfer::on_empty_disk(&snapshot);
    // The 152-byte header fits, but the whole file does not.
    let room_for_only_the_first_parts = 300;
    transfer
        .disk
        .set_capacity(Some(room_for_only_the_first_parts));
    let outcome = transfer.send_remaining_parts(&snapshot);
    assert!(
        matches!(outcome, Err(SnapshotError::DiskFull { .. })),
        "{outcome:?}"
    );

    transfer.disk.set_capacity(None);
    let mut resumed = transfer.restart_receiver_and_announce(&snapshot);

    assert!(resumed.receiver.next_part() > 0, "stored parts are kept");
    resumed.send_remaining_parts(&snapshot).unwrap();
    verify_complete_file(&resumed.disk).unwrap();
}

/// Receives the missing parts of the snapshot, and restarts the receiver halfway, so that injected
/// faults also hit the code that resumes a transfer.
fn receive_with_restart(disk: &MemoryFileSystem, snapshot: &Snapshot) -> Result<(), SnapshotError> {
    let mut transfer = Transfer::begin_or_resume(disk, snapshot.announcement)?;
    if transfer.receiver.is_done() {
        return Ok(()); // An earlier, interrupted call had already stored every part.
    }
    transfer.send_parts_before(3, snapshot)?;
    drop(transfer);
    Transfer::begin_or_resume(disk, snapshot.announcement)?.send_remaining_parts(snapshot)
}

fn count_disk_operations(snapshot: &Snapshot) -> u64 {
    let disk = empty_disk();
    disk.count_operations(|| receive_with_restart(&disk, snapshot).unwrap())
}

#[test]
fn a_transfer_resumes_after_a_power_loss_at_any_disk_operation() {
    let snapshot = Snapshot::with_id(1);
    for operation in 1..=count_disk_operations(&snapshot) {
        // A seed decides which unsynced writes survive. Each operation gets its own seeds.
        let first_seed = operation * 100;
        for seed in first_seed..first_seed + 6 {
            let context = format!("operation {operation}, seed {seed}");
            let disk = empty_disk();
            // This operation and all later ones fail. Unsynced writes are discarded below.
            disk.fail_nth_next_operation(operation, Fault::PowerLoss);
            let _interrupted = receive_with_restart(&disk, &snapshot);

            let disk = disk.after_power_loss_with_seed(seed);
            // The power may have failed before or after the file got its final name.
            if has_complete_file(&disk) {
                verify_complete_file(&disk).expect(&context);
            }

            receive_with_restart(&disk, &snapshot).expect(&context);
            // Once the transfer has succeeded, the file must survive another power loss.
            verify_complete_file(&disk.after_power_loss_with_seed(seed)).expect(&context);
        }
    }
}

/// A failed sync loses a random subset of the unsynced writes. The simulated disk seeds that choice
/// with the number of operations so far, so this function varies it by listing a directory `seed`
/// times.
fn empty_disk_with_seed(seed: u64) -> MemoryFileSystem {
    let disk = empty_disk();
    for _ in 0..seed {
        disk.list(Path::new(DIR)).unwrap();
    }
    disk
}

/// The bytes of a failed sync may never reach the disk, although they are still readable from the
/// page cache and a later sync succeeds. To hit every sync, the test fails each operation in turn.
#[test]
fn data_from_a_failed_sync_is_not_trusted_on_resume() {
    let snapshot = Snapshot::with_id(1);
    for operation in 1..=count_disk_operations(&snapshot) {
        for failed_sync_seed in 0..8 {
            let context = format!("operation {operation}, seed {failed_sync_seed}");
            let disk = empty_disk_with_seed(failed_sync_seed);
            disk.fail_nth_next_operation(operation, Fault::Error);
            if receive_with_restart(&disk, &snapshot).is_ok() {
                continue; // The receiver tolerated the error, so there is nothing to resume.
            }

            receive_with_restart(&disk, &snapshot).expect(&context);

            let power_loss_seed = operation;
            let disk = disk.after_power_loss_with_seed(power_loss_seed);
            verify_complete_file(&disk).expect(&context);
        }
    }
}

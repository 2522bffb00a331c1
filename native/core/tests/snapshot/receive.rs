//! Tests receiving a snapshot. The sender first sends an *announcement* (the snapshot's id, log
//! position and size), and then the parts. The receiver verifies each part, and *stages* its rows
//! in a new keyspace. A transfer that ends without an install must leave the old state, and no
//! staged rows.

use std::path::Path;

use eraft_core::engine::ErrorCode;
use eraft_core::snapshot::{Encoder, Header, SnapshotKind};

use crate::support::batches::GROUP;
use crate::support::data_dirs::DataDir;
use crate::support::engines::error_code;
use crate::support::install_fixtures::{Snapshot, leader, outdated_follower};
use crate::support::stores::{Row, data_row};
use crate::support::test_engine::TestEngine;

/// A header, three chunks and a trailer.
const PART_COUNT: usize = 5;
/// The size of every part is a multiple of this, so a size that is off by this much looks valid.
const ALIGNMENT: usize = 8;

/// Returns a snapshot with one chunk per row.
fn encode(header: Header, rows: &[Row]) -> Snapshot {
    let mut parts = vec![Vec::new(); rows.len() + 2];
    let mut encoder = Encoder::begin(&header, &mut parts[0]).unwrap();
    for ((key, value), part) in rows.iter().zip(&mut parts[1..]) {
        encoder.add_row(key, value);
        encoder.end_chunk(part);
    }
    encoder.finish(&mut parts[rows.len() + 1]);
    Snapshot {
        header,
        estimated_bytes: 0,
        parts,
    }
}

fn snapshot_with_id(id: u8) -> Snapshot {
    let header = Header {
        id: [id; 16],
        ..leader().export_snapshot().header
    };
    // The second row is large, so the store keeps its body under a separate key.
    let rows = [(b"a", 10), (b"b", 20_000), (b"c", 10)];
    encode(
        header,
        &rows.map(|(key, bytes)| data_row(key, &vec![id; bytes], 1)),
    )
}

struct Follower {
    engine: TestEngine,
    old_state: (u64, String),
    old_keyspace_count: usize,
}

impl Follower {
    fn new() -> Follower {
        let engine = outdated_follower();
        Follower {
            old_state: engine.state_hash(),
            old_keyspace_count: engine.keyspace_count(),
            engine,
        }
    }

    #[track_caller]
    fn assert_transfer_left_nothing(&self, snapshot: &Snapshot) {
        assert_eq!(
            error_code(self.engine.install(snapshot)),
            ErrorCode::SnapshotLost
        );
        assert_eq!(self.engine.state_hash(), self.old_state);
        assert_eq!(self.engine.keyspace_count(), self.old_keyspace_count);
    }

    /// Sends the parts before `number`, and then `wrong_part` in place of the next one.
    #[track_caller]
    fn assert_rejects(&self, snapshot: &Snapshot, number: usize, wrong_part: &[u8]) {
        let engine = &self.engine;
        engine.receive_parts(snapshot, number).unwrap();
        let outcome = engine.request_and_wait(|id| engine.receive_part(GROUP, wrong_part, id));
        assert_eq!(error_code(outcome), ErrorCode::DataDamaged);
        self.assert_transfer_left_nothing(snapshot);
    }
}

#[test]
fn parts_received_in_order_are_staged_until_the_install() {
    let (snapshot, follower) = (snapshot_with_id(1), Follower::new());
    let engine = &follower.engine;
    engine.receive_announcement(&snapshot).unwrap();
    for number in 0..PART_COUNT - 1 {
        assert_eq!(engine.receive_one_part(&snapshot, number), Ok(Vec::new()));
        assert_eq!(
            error_code(engine.install(&snapshot)),
            ErrorCode::SnapshotLost
        );
    }
    let encoded_header = engine.receive_one_part(&snapshot, PART_COUNT - 1).unwrap();
    assert_eq!(encoded_header, snapshot.parts[0]);
    assert_eq!(engine.state_hash(), follower.old_state);
    assert_eq!(engine.keyspace_count(), follower.old_keyspace_count + 1);

    engine.install(&snapshot).unwrap();
    assert_eq!(
        engine.read_allowing_disk_io(&["b"]).values(),
        [Some(vec![1; 20_000])]
    );
    assert_eq!(engine.keyspace_count(), 1);
}

#[test]
fn a_transfer_writes_no_file_on_either_side() {
    let (leader, follower) = (leader(), outdated_follower());
    let operations = leader.dir.count_file_operations(|| {
        let snapshot = leader.export_snapshot();
        let receive = || follower.receive_whole_snapshot(&snapshot);
        assert_eq!(follower.dir.count_file_operations(receive), 0);
        follower.install(&snapshot).unwrap();
    });
    assert_eq!(operations, 0);
    let is_snapshot_file = |path: &Path| path.to_str().unwrap().contains("snap");
    assert!(
        !follower
            .dir
            .file_system()
            .paths()
            .iter()
            .any(|path| is_snapshot_file(path))
    );
}

#[test]
fn a_missing_repeated_or_reordered_part_ends_the_transfer() {
    let (snapshot, follower) = (snapshot_with_id(1), Follower::new());
    for expected in 0..=PART_COUNT {
        for sent in (0..PART_COUNT).filter(|sent| *sent != expected) {
            follower.assert_rejects(&snapshot, expected, &snapshot.parts[sent]);
        }
    }
    follower.engine.receive_and_install(&snapshot);
}

#[test]
fn a_corrupted_or_truncated_part_ends_the_transfer() {
    let (snapshot, follower) = (snapshot_with_id(1), Follower::new());
    for (number, part) in snapshot.parts.iter().enumerate() {
        follower.assert_rejects(&snapshot, number, &part[..part.len() - ALIGNMENT]);
        follower.assert_rejects(&snapshot, number, &[&part[..], &[0; ALIGNMENT]].concat());
        follower.assert_rejects(&snapshot, number, b"");
        // `format.rs` flips every byte.
        for offset in (0..part.len()).step_by(13) {
            let mut flipped = part.clone();
            flipped[offset] ^= 1;
            follower.assert_rejects(&snapshot, number, &flipped);
        }
    }
    follower.engine.receive_and_install(&snapshot);
}

#[test]
fn a_chunk_of_another_snapshot_is_detected_at_the_trailer() {
    let (mut snapshot, follower) = (snapshot_with_id(1), Follower::new());
    snapshot.parts[2] = snapshot_with_id(2).parts.remove(2);
    follower.assert_rejects(&snapshot, PART_COUNT - 1, &snapshot.parts[PART_COUNT - 1]);
}

#[test]
fn a_chunk_with_an_invalid_row_is_rejected() {
    let (valid_key, valid_value) = data_row(b"b", b"1", 1);
    // The store keeps the bodies of large rows under such keys.
    let body_key = vec![valid_key[0] | 0x80, b'b'];
    for invalid in [(valid_key, Vec::new()), (body_key, valid_value)] {
        let snapshot = encode(
            snapshot_with_id(1).header,
            &[data_row(b"a", b"1", 1), invalid],
        );
        Follower::new().assert_rejects(&snapshot, 2, &snapshot.parts[2]);
    }
}

#[test]
fn a_transfer_fails_if_the_parts_do_not_match_the_announcement() {
    let (snapshot, follower) = (snapshot_with_id(1), Follower::new());
    let falsifications: [fn(&mut Header); 5] = [
        |header| header.index -= 1,
        |header| header.term -= 1,
        |header| header.group += 1,
        |header| header.id[0] += 1,
        |header| {
            header.kind = SnapshotKind::FullBackup {
                created_at_ms: 1,
                origin: None,
            }
        },
    ];
    for falsify in falsifications {
        let mut header = snapshot.header.clone();
        falsify(&mut header);
        let wrong = Snapshot {
            parts: encode(header, &[]).parts,
            ..snapshot.clone()
        };
        assert_eq!(
            error_code(follower.engine.receive_parts(&wrong, 1)),
            ErrorCode::BadRequest
        );
        follower.assert_transfer_left_nothing(&snapshot);
    }
}

#[test]
fn a_cancelled_transfer_deletes_the_staged_rows() {
    let (snapshot, follower) = (snapshot_with_id(1), Follower::new());
    for count in 0..=PART_COUNT {
        follower.engine.receive_parts(&snapshot, count).unwrap();
        follower.engine.cancel_receive(GROUP);
        follower.assert_transfer_left_nothing(&snapshot);
    }
}

#[test]
fn a_restart_during_a_transfer_deletes_the_staged_rows() {
    let snapshot = snapshot_with_id(1);
    for count in 2..=PART_COUNT {
        let mut follower = Follower::new();
        follower.engine.receive_parts(&snapshot, count).unwrap();
        follower.engine.run_store_flush();
        follower.engine = follower.engine.restart_after_power_loss(count as u64);
        follower.engine.run_maintenance();

        follower.assert_transfer_left_nothing(&snapshot);
        follower.engine.receive_and_install(&snapshot);
    }
}

#[test]
fn a_new_announcement_deletes_the_rows_of_the_previous_transfer() {
    let (old, new, follower) = (snapshot_with_id(1), snapshot_with_id(2), Follower::new());
    follower.engine.receive_whole_snapshot(&old);
    follower.engine.receive_announcement(&new).unwrap();
    follower.assert_transfer_left_nothing(&old);

    follower.engine.receive_and_install(&new);
    assert_eq!(
        follower.engine.read_allowing_disk_io(&["a"]).values(),
        [Some(vec![2; 10])]
    );
}

#[test]
fn removing_the_replica_deletes_the_staged_rows() {
    let (snapshot, engine) = (snapshot_with_id(1), outdated_follower());
    engine.receive_whole_snapshot(&snapshot);
    engine
        .request_and_wait(|id| engine.remove_group(GROUP, /* replica_id */ 1, id))
        .unwrap();
    assert_eq!(
        error_code(engine.install(&snapshot)),
        ErrorCode::SnapshotLost
    );
    assert_eq!(engine.keyspace_count(), 0);
}

#[test]
fn a_failed_write_ends_the_transfer() {
    let (snapshot, follower) = (snapshot_with_id(1), Follower::new());
    follower.engine.receive_parts(&snapshot, 2).unwrap();
    follower.engine.dir.fail_next_store_writes(1);
    assert_eq!(
        error_code(follower.engine.receive_one_part(&snapshot, 2)),
        ErrorCode::Io
    );
    follower.assert_transfer_left_nothing(&snapshot);
    follower.engine.receive_and_install(&snapshot);
}

#[test]
fn a_transfer_stops_on_a_full_disk_and_can_be_repeated_when_space_is_free() {
    let (snapshot, follower) = (snapshot_with_id(1), Follower::new());
    let engine = &follower.engine;
    engine.receive_parts(&snapshot, 2).unwrap();
    engine.dir.fill_store_disk();
    engine.run_store_flush(); // RocksDB rejects writes once a flush has failed.
    assert_eq!(
        error_code(engine.receive_one_part(&snapshot, 2)),
        ErrorCode::DiskFull
    );

    engine.dir.free_store_disk();
    engine.set_clock_ms_and_run(10_000);
    follower.assert_transfer_left_nothing(&snapshot);
    engine.receive_and_install(&snapshot);
}

#[test]
fn a_snapshot_that_exceeds_the_free_space_is_refused_at_its_announcement() {
    let engine = DataDir::on_real_disk().with_node_id(2).open();
    let snapshot = snapshot_with_id(1);
    let huge = Snapshot {
        estimated_bytes: 1 << 60,
        ..snapshot.clone()
    };
    assert_eq!(
        error_code(engine.receive_announcement(&huge)),
        ErrorCode::DiskFull
    );
    assert_eq!(
        error_code(engine.receive_one_part(&huge, 0)),
        ErrorCode::BadRequest
    );
    engine.receive_and_install(&snapshot);
}

#[test]
fn a_lack_of_space_is_reported_as_temporary_while_another_transfer_uses_the_disk() {
    let engine = DataDir::on_real_disk().with_node_id(2).open();
    let snapshot = snapshot_with_id(1);
    let huge = Snapshot {
        estimated_bytes: 1 << 60,
        ..snapshot_with_id(2)
    };
    engine.receive_parts(&snapshot, 2).unwrap();
    // The first refused announcement cancels the running transfer, so the second is refused while
    // no other transfer uses the disk.
    for code in [ErrorCode::Overloaded, ErrorCode::DiskFull] {
        assert_eq!(error_code(engine.receive_announcement(&huge)), code);
    }
}

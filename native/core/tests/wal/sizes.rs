//! Tests the sizes of the WAL's segment files: a small WAL uses little space, and a full disk still
//! has space for votes.
//!
//! Segments start small. Each new one is about as large as all existing ones together, up to a
//! maximum. An optional *growth threshold* keeps them small until the WAL has reached that size.

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::WalOptions;

use crate::support::wals::*;

const KIB: u64 = 1024;
const FIRST_SEGMENT_BYTES: u64 = 16 * KIB;
const LARGEST_SEGMENT_BYTES: u64 = 2048 * KIB;
const PAYLOAD_BYTES: u64 = 3000;

fn options_with_growing_segments() -> WalOptions {
    WalOptions {
        segment_bytes_first: Some(FIRST_SEGMENT_BYTES),
        // The size limit of one write.
        frame_bytes_max: 64 * KIB as usize,
        ..options_with_segment_bytes(LARGEST_SEGMENT_BYTES)
    }
}

fn append(wal: &TestWal, index: u64) {
    wal.write_durably(entry(GROUP_1, index).payload_bytes(PAYLOAD_BYTES as usize));
    wal.run_until_idle(); // Preallocates the next segment.
}

#[test]
fn segments_grow_with_the_log() {
    let wal = TestWal::with_options(options_with_growing_segments());
    wal.submit_and_run_until_idle(entry(GROUP_1, 1));
    // The active segment, and the next one, which is preallocated.
    let initial_bytes = 2 * FIRST_SEGMENT_BYTES;
    assert_eq!(wal.disk.used_bytes(), initial_bytes);

    let mut index = 1;
    while wal.disk.used_bytes() < 4 * LARGEST_SEGMENT_BYTES {
        index += 1;
        append(&wal, index);
        // The active and the preallocated segment may both be almost empty. Each at most doubles
        // the WAL's size, and adds at most 2,048 KiB. Together that is a factor of 4 or 4,096 KiB,
        // which the assertions round up to 5 and 5,000 KiB.
        let needed = initial_bytes + index * PAYLOAD_BYTES;
        let used = wal.disk.used_bytes();
        assert!(used < 5 * needed, "{used} bytes for {needed}");
        assert!(used < needed + 5000 * KIB, "{used} bytes for {needed}");
    }

    // Without growth, these 8 MiB would take 512 segments.
    assert!(wal.status().segments < 12, "the segments did not grow");
    assert_eq!(
        wal.open_copy_after_power_loss()
            .recovered(GROUP_1)
            .last_index,
        index
    );
}

/// Each restart begins a new segment, and leaves the previous one almost empty. That unused space
/// must not count as growth of the log, or each restart would make the next segment larger.
#[test]
fn a_small_wal_stays_small_across_many_restarts() {
    let mut disk = MemoryFileSystem::new();
    for index in 1..=20 {
        let wal = TestWal::open(&disk, options_with_growing_segments()).unwrap();
        wal.submit_and_run_until_idle(entry(GROUP_1, index));
        wal.close().unwrap();
        // The machine restarts too, which may lose any file changes that were not synced.
        disk = disk.after_power_loss_with_seed(index);
    }
    // If each restart doubled the WAL, it would take many MiB.
    assert!(disk.used_bytes() < 1000 * KIB, "{}", disk.used_bytes());
}

#[test]
fn a_restart_allocates_no_segment_above_the_initial_limit() {
    let wal = TestWal::with_options(options_with_growing_segments());
    (1..=200).for_each(|index| append(&wal, index));
    wal.close().unwrap();
    let log_bytes = wal.disk.used_bytes();

    let limit = 2 * FIRST_SEGMENT_BYTES;
    let options = WalOptions {
        initial_segment_limit: Some(limit),
        ..options_with_growing_segments()
    };
    let restarted = TestWal::open(&wal.disk, options).unwrap();
    restarted.run_until_idle(); // Preallocates the next segment.

    assert!(restarted.disk.used_bytes() <= log_bytes + 2 * limit);
}

#[test]
fn a_segment_above_a_lowered_limit_is_not_recycled() {
    let wal = TestWal::with_options(options_with_growing_segments());
    (1..=200).for_each(|index| append(&wal, index));

    let limit = 2 * FIRST_SEGMENT_BYTES;
    wal.limit_segments(limit);
    // These entries fill the large segment and the large spare that exist already.
    for index in 201..=1500 {
        append(&wal, index);
        wal.compact_through(GROUP_1, index - 1);
    }

    // The active segment, the one before it, and two spares.
    assert!(
        wal.disk.used_bytes() <= 4 * limit,
        "{}",
        wal.disk.used_bytes()
    );
}

#[test]
fn a_large_entry_immediately_gets_a_large_enough_segment() {
    let wal = TestWal::with_options(options_with_growing_segments());
    wal.run_until_idle(); // Preallocates the next segment.
    // Far larger than the two small segments that exist by now.
    let large = entry(GROUP_1, 1).payload_bytes(900 * KIB as usize);

    wal.write_durably(large);

    wal.open_copy_after_power_loss().assert_contains(large);
}

/// Writes an arbitrary mix of entries and votes, until an entry has to wait for space. Returns the
/// sequence number of that entry's submission.
fn fill_segments_with_entries_and_votes(wal: &TestWal) -> u64 {
    let mut terms = 1..;
    for index in 1..=100 {
        let entry_seq = wal.submit_and_run_until_idle(entry(GROUP_1, index));
        for term in terms.by_ref().take(3) {
            wal.submit_and_run_until_idle(hard_state(GROUP_1).term(term).vote_for(2));
        }
        if wal.progress().disk_full && !wal.is_durable(entry_seq) {
            return entry_seq;
        }
    }
    panic!("no entry had to wait for space");
}

/// The WAL reserves space for votes, and writes them ahead of entries that are waiting for space.
#[test]
fn votes_can_be_written_on_a_full_disk() {
    let wal = TestWal::with_options(options_with_growing_segments());
    wal.run_until_idle(); // Preallocates the next segment.
    wal.disk.limit_free_bytes(0); // Only the space inside the existing segments is left.
    let waiting_entry_seq = fill_segments_with_entries_and_votes(&wal);
    assert_eq!(wal.failure(), None);

    // Filling the segments used at most 300 terms: 3 for each of up to 100 entries.
    for term in 301..=310 {
        let seq = wal.submit_and_run_until_idle(hard_state(GROUP_1).term(term).vote_for(3));
        assert!(wal.is_vote_durable(seq), "term {term}");
    }

    let after_power_loss = wal.open_copy_after_power_loss();
    assert_eq!(after_power_loss.recovered(GROUP_1).hard_state.term, 310);
    wal.disk.set_capacity(None); // Makes the free space unlimited again.
    wal.run_until_durable(waiting_entry_seq);
}

#[test]
fn segments_do_not_grow_while_the_log_is_below_the_growth_threshold() {
    let wal = TestWal::with_options(WalOptions {
        growth_threshold_bytes: 256 * KIB,
        ..options_with_growing_segments()
    });

    // About 120 KiB, which is half of the threshold.
    (1..=40).for_each(|index| append(&wal, index));

    let small_segments_needed = (40 * PAYLOAD_BYTES).div_ceil(FIRST_SEGMENT_BYTES);
    assert!(wal.status().segments as u64 >= small_segments_needed);
}

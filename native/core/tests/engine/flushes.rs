//! A node is slow while it flushes RocksDB's memtable. All nodes receive the same writes, so they
//! would all be slow at once. To avoid that, each node picks a random flush threshold between half
//! of the configured size and that size.
//!
//! Two sizes trigger a flush: that of the memtable (`memtable_bytes`), and that of the Raft log
//! entries applied since the last flush (`flush_log_bytes`).

use std::collections::BTreeSet;

use eraft_core::engine::Options;

use crate::support::data_dirs::DataDir;
use crate::support::engines::MIB;
use crate::support::test_engine::{key, put};

const ENTRY_BYTES: u64 = 24 * 1024;

fn entries_until_first_flush(dir: DataDir) -> u64 {
    let mut engine = dir.open();
    engine.submit_vote_in_term(1).unwrap();
    let flushes_before = engine.poll().flush_count;
    while engine.poll().flush_count == flushes_before {
        engine.append_and_apply(put(key(engine.last_log_index()), [7; ENTRY_BYTES as usize]));
    }
    engine.last_log_index()
}

/// Returns the distinct log indexes at which three nodes flush for the first time.
fn first_flush_indexes(configure: impl Fn(&mut Options)) -> BTreeSet<u64> {
    let new_node = |seed| {
        DataDir::on_real_disk()
            .with_random_seed(seed)
            .with_options(&configure)
    };
    (1..=3)
        .map(new_node)
        .map(entries_until_first_flush)
        .collect()
}

#[test]
fn flushes_triggered_by_log_size_are_staggered_across_nodes() {
    const LOG_BYTES: u64 = MIB as u64;
    let indexes = first_flush_indexes(|options| options.flush_log_bytes = LOG_BYTES);

    assert!(indexes.len() > 1, "{indexes:?}");
    let index_at_full_size = LOG_BYTES.div_ceil(ENTRY_BYTES);
    assert!(
        indexes
            .iter()
            .all(|index| (index_at_full_size / 2..=index_at_full_size).contains(index)),
        "{indexes:?}"
    );
}

#[test]
fn flushes_triggered_by_memtable_size_are_staggered_across_nodes() {
    let indexes = first_flush_indexes(|options| {
        options.memtable_bytes = 6 * MIB;
        // High enough that the memtable fills up first.
        options.flush_log_bytes = 64 * MIB as u64;
    });
    assert!(indexes.len() > 1, "{indexes:?}");
}

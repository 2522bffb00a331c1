//! A node is slow while it flushes RocksDB's memtable. All nodes receive the same writes, so they
//! would all be slow at once. To avoid that, each node picks a random flush threshold between 50%
//! and 100% of the configured one.
//!
//! Two sizes trigger a flush: that of the memtable (`memtable_bytes`), and that of the Raft log
//! entries applied since the last flush (`flush_log_bytes`).

use std::collections::BTreeSet;

use eraft_core::engine::Options;

use crate::support::data_dirs::DataDir;
use crate::support::engines::MIB;
use crate::support::test_engine::{TestEngine, key, put};

const VALUE_BYTES: u64 = 24 * 1024;

fn completed_flushes(engine: &TestEngine) -> u64 {
    engine.poll().flush_count
}

fn log_index_at_first_flush(dir: DataDir) -> u64 {
    let mut engine = dir.open();
    // As on a real node, an election precedes the first entry.
    engine.submit_vote_in_term(1).unwrap();
    let flushes_before = completed_flushes(&engine);
    while completed_flushes(&engine) == flushes_before {
        // If the entry triggers a flush, this call also completes that flush.
        engine.append_and_apply(put(key(engine.last_log_index()), [7; VALUE_BYTES as usize]));
    }
    engine.last_log_index()
}

/// Returns the distinct log indexes at which three nodes flush for the first time.
fn first_flush_indexes_of_three_nodes(configure: impl Fn(&mut Options)) -> BTreeSet<u64> {
    let new_node = |seed| {
        // On an in-memory disk, the engine does not randomize the thresholds.
        DataDir::on_real_disk()
            .with_random_seed(seed)
            .with_options(&configure)
    };
    (1..=3)
        .map(new_node)
        .map(log_index_at_first_flush)
        .collect()
}

#[test]
fn flushes_triggered_by_log_size_are_staggered_across_nodes() {
    const CONFIGURED_THRESHOLD: u64 = MIB as u64;
    let distinct_indexes = first_flush_indexes_of_three_nodes(|options| {
        options.flush_log_bytes = CONFIGURED_THRESHOLD
    });

    assert!(distinct_indexes.len() > 1, "{distinct_indexes:?}");
    let index_at_threshold = CONFIGURED_THRESHOLD.div_ceil(VALUE_BYTES);
    assert!(
        distinct_indexes
            .iter()
            .all(|index| (index_at_threshold / 2..=index_at_threshold).contains(index)),
        "{distinct_indexes:?}"
    );
}

#[test]
fn flushes_triggered_by_memtable_size_are_staggered_across_nodes() {
    let distinct_indexes = first_flush_indexes_of_three_nodes(|options| {
        options.memtable_bytes = 6 * MIB;
        // High enough that the memtable fills up first.
        options.flush_log_bytes = 64 * MIB as u64;
    });
    assert!(distinct_indexes.len() > 1, "{distinct_indexes:?}");
}

//! All nodes receive the same writes, but they must not all flush RocksDB's memtable, and so be
//! slow, at the same moment. Each engine picks a random threshold between half of the configured
//! size and that size.

use std::collections::BTreeSet;

use eraft_core::engine::Options;

use crate::support::batches::{Batch, GROUP, LogBuilder};
use crate::support::engines::*;

/// Returns the log index at which an engine flushes for the first time. `entropy` seeds its random
/// choices.
fn first_flush_index(entropy: u8, configure: impl Fn(&mut Options)) -> u64 {
    let dir = tempfile::tempdir().unwrap();
    let mut options = options(dir.path(), /* no memory disk */ None);
    options.entropy = [entropy; 32];
    configure(&mut options);
    let handle = open(options).unwrap();
    let mut log = LogBuilder::default();
    handle
        .submit(&[], hard_state(/* term */ 1, /* vote */ 1, /* commit */ 0))
        .unwrap();
    // Writes entries until the first flush. The engine has no threads here, so `run_until_idle`
    // does its work.
    let before = handle.poll().flush_count;
    while handle.poll().flush_count == before {
        let put = Batch::new().put(&log.index.to_be_bytes(), &[7; 24 * 1024]);
        let (_, index) = submit(&handle, &mut log, &[put]).unwrap();
        run_until_idle(&handle);
        handle
            .apply(GROUP, index, /* want_results */ false)
            .unwrap();
        run_until_idle(&handle);
    }
    close(handle);
    log.index
}

#[test]
fn flushes_triggered_by_log_size_are_staggered_across_nodes() {
    let indexes =
        (1..=3).map(|entropy| first_flush_index(entropy, /* keep the options */ |_| ()));
    let indexes: BTreeSet<u64> = indexes.collect();
    assert!(indexes.len() > 1, "{indexes:?}");
    // The test options flush after 1 MiB of applied entries (`flush_log_bytes`), so the threshold
    // is 0.5 to 1 MiB. That is 21 to 43 entries of 24 KiB.
    assert!(
        indexes.iter().all(|index| (21..=43).contains(index)),
        "{indexes:?}"
    );
}

#[test]
fn flushes_triggered_by_memtable_size_are_staggered_across_nodes() {
    let configure = |options: &mut Options| {
        options.memtable_bytes = 6 * MIB;
        // High enough that the memtable fills up first.
        options.flush_log_bytes = 64 * MIB as u64;
    };
    let indexes: BTreeSet<u64> = (1..=3)
        .map(|entropy| first_flush_index(entropy, configure))
        .collect();
    assert!(indexes.len() > 1, "{indexes:?}");
}

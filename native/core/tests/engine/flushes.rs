//! All nodes receive the same writes, but they must not all flush at the same moment.

use std::collections::BTreeSet;

use eraft_core::engine::Options;

use crate::support::batches::{Batch, GROUP, Log};
use crate::support::engines::*;

/// Returns the log index at which an engine with this entropy flushes for the first time.
fn first_flush(entropy: u8, sizes: impl Fn(&mut Options)) -> u64 {
    let dir = tempfile::tempdir().unwrap();
    let mut options = options(dir.path(), None);
    options.entropy = [entropy; 32];
    sizes(&mut options);
    let held = open(options).unwrap();
    let mut log = Log::default();
    held.submit(&[], hard_state(1, 1, 0)).unwrap();
    let before = held.poll().flush_runs;
    while held.poll().flush_runs == before {
        let put = Batch::new().put(&log.index.to_be_bytes(), &[7; 24 * 1024]);
        let (_, index) = submit(&held, &mut log, &[put]).unwrap();
        settle(&held);
        held.apply(GROUP, index, false).unwrap();
        settle(&held);
    }
    close(held);
    log.index
}

#[test]
fn a_long_log_has_them_flush_apart() {
    let records = (1..=3).map(|entropy| first_flush(entropy, |_| ()));
    let records: BTreeSet<u64> = records.collect();
    assert!(records.len() > 1, "{records:?}");
    assert!(
        records.iter().all(|count| (21..=43).contains(count)),
        "{records:?}"
    );
}

#[test]
fn a_full_memtable_has_them_flush_apart() {
    let sizes = |options: &mut Options| {
        options.memtable_bytes = 6 * MIB;
        options.flush_log_bytes = 64 * MIB as u64;
    };
    let records: BTreeSet<u64> = (1..=3).map(|entropy| first_flush(entropy, sizes)).collect();
    assert!(records.len() > 1, "{records:?}");
}

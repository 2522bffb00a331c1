//! Runs the maintenance thread at the same time as other operations. A stepped engine cannot show
//! these races, because it runs maintenance only when its other workers are idle.

use std::sync::atomic::{AtomicBool, Ordering};

use eraft_core::engine::SnapshotRequest;
use serde_json::{Value, json};

use crate::support::batches::GROUP;
use crate::support::data_dirs::DataDir;
use crate::support::test_engine::{TestEngine, put};

/// Each repetition gives the threads another chance to interleave.
const REPETITIONS: usize = 10;

fn engine_with_one_entry() -> TestEngine {
    let mut engine = DataDir::in_memory()
        .with_threads()
        .with_store_rebuild()
        .open();
    engine.append_and_apply(put("key", "value"));
    engine
}

/// Discarding a store lists its groups as *missing* until snapshots replace their state. A
/// maintenance pass during the discard may still see the old store, which has that state, and must
/// not take the groups off the list.
#[test]
fn the_groups_of_an_undamaged_store_that_is_discarded_stay_missing() {
    for _ in 0..REPETITIONS {
        let engine = engine_with_one_entry();
        let (handle, is_done) = (&*engine, AtomicBool::new(false));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    // This starts a pass of the maintenance thread.
                    handle.set_membership_record(b"members").unwrap();
                    std::thread::sleep(std::time::Duration::from_micros(500));
                }
            });
            let discard = |tag| engine.submit_snapshot_request(SnapshotRequest::DiscardStore, tag);
            let outcome = engine.request_and_wait(discard);
            is_done.store(true, Ordering::Relaxed);
            outcome.unwrap();
        });
        let damage: Value = serde_json::from_str(&engine.damage_json().unwrap()).unwrap();
        assert_eq!(damage["missing"], json!([GROUP]));
    }
}

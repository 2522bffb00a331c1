//! Expensive log entries, here endless Lua scripts, do not delay other groups, and are not replayed
//! without a bound after a crash.

use eraft_core::command::kind;
use eraft_core::engine::{EngineHandle, Options};
use eraft_core::wal::HardState;

use crate::support::batches::{Batch, GROUP, LogBuilder};
use crate::support::engines::*;
use crate::support::waiting::wait_until;

const OTHER_GROUP: u32 = GROUP + 1;

/// Concatenates the items, each preceded by its length.
fn encode_list(items: &[&[u8]]) -> Vec<u8> {
    let encode = |item: &&[u8]| [&(item.len() as u32).to_le_bytes(), *item].concat();
    items.iter().flat_map(encode).collect()
}

/// Returns a script that uses up its whole cost budget, but does so quickly.
fn expensive_script() -> Batch {
    let source = b"local s = ('x'):rep(1e4) while true do s = s .. s end";
    let request = encode_list(&[&encode_list(&[b"eval", source, b"0"])]);
    let (flags, parts, number) = (0, 0, 0);
    Batch::new().command(kind::REDIS, flags, parts, b"key", &request, number)
}

/// Submits `count` expensive entries to `GROUP`, and one put to `OTHER_GROUP`. Returns the number
/// of the last submission.
fn submit_entries(handle: &EngineHandle, count: u64) -> u64 {
    let mut log = LogBuilder::default();
    for _ in 0..count {
        submit(handle, &mut log, &[expensive_script()]).unwrap();
    }
    let mut other_log = LogBuilder {
        group: OTHER_GROUP,
        ..LogBuilder::default()
    };
    let hard_state = HardState {
        term: 1,
        vote: 1,
        commit: 0,
    };
    let record = other_log.record(&[put(1, 1)]);
    handle
        .submit(&record, vec![(OTHER_GROUP, hard_state)])
        .unwrap()
}

#[test]
fn a_cheap_entry_overtakes_the_expensive_entries_of_another_group() {
    let handle = open(memory_options(&disk_name("overtake"))).unwrap();
    submit_entries(&handle, 2);
    run_until_idle(&handle);
    handle.apply(GROUP, 2, /* want_results */ true).unwrap();
    // A deferred apply is never inline.
    handle
        .apply_deferred(OTHER_GROUP, 1, /* want_results */ false)
        .unwrap();
    while handle.applied(OTHER_GROUP).unwrap() == 0 {
        assert!(handle.step().unwrap());
    }
    assert!(take_results(&handle).is_empty());
    run_until_idle(&handle);
    let indexes: Vec<u64> = take_results(&handle).iter().map(|entry| entry.0).collect();
    assert_eq!((indexes, handle.applied(GROUP).unwrap()), (vec![1, 2], 2));
}

#[test]
fn small_but_expensive_entries_cause_a_flush() {
    let handle = open(Options {
        flush_log_bytes: 8 * MIB as u64,
        ..threaded_options(&disk_name("replay"))
    })
    .unwrap();
    let seq = submit_entries(&handle, 3);
    wait_until(|| handle.poll().durable_seq >= seq);
    let flush_count = handle.poll().flush_count;
    handle.apply(GROUP, 3, /* want_results */ true).unwrap();
    wait_until(|| handle.applied(GROUP).unwrap() == 3);
    wait_until(|| handle.poll().flush_count > flush_count);
    close(handle);
}

//! Log entries that take long to apply, here Lua scripts that loop until they hit a resource limit,
//! must not delay other Raft groups. They must also cause a RocksDB flush, so that a restart does
//! not have to replay many of them.

use eraft_core::command::kind;

use crate::support::batches::{Batch, Command, GROUP};
use crate::support::data_dirs::DataDir;
use crate::support::engines::MIB;
use crate::support::test_engine::ResultMode::KeepResults;
use crate::support::test_engine::{TestEngine, log_builder_for_group, put};
use crate::support::waiting::wait_until;

const OTHER_GROUP: u32 = GROUP + 1;

/// Concatenates the items, each preceded by its length.
fn encode_list(items: &[&[u8]]) -> Vec<u8> {
    let encode = |item: &&[u8]| [&(item.len() as u32).to_le_bytes(), *item].concat();
    items.iter().flat_map(encode).collect()
}

/// Returns a Redis EVAL command that runs until it hits a resource limit.
fn expensive_script() -> Batch {
    let source = b"local s = ('x'):rep(1e4) while true do s = s .. s end";
    let numkeys = b"0";
    let eval = encode_list(&[b"eval", source, numkeys]);
    let redis_commands = encode_list(&[&eval]);
    // The engine's `REDIS` command has a list of Redis commands as its value.
    let arbitrary_key = b"key";
    let command = Command::new(kind::REDIS).key(arbitrary_key);
    Batch::new().command(command.value(&redis_commands))
}

#[test]
fn a_cheap_entry_overtakes_the_expensive_entries_of_another_group() {
    let mut engine = TestEngine::in_memory();
    engine.append_durably(expensive_script());
    engine.append_durably(expensive_script());
    let mut other_log = log_builder_for_group(OTHER_GROUP);
    engine.append_durably_for_group(&mut other_log, put("cheap", "1"));

    // Both calls only queue work for `step`, with the scripts ahead of the cheap entry.
    let (last_script_index, cheap_index) = (2, 1);
    engine.start_apply_up_to(last_script_index, KeepResults);
    engine.queue_apply_for_group(OTHER_GROUP, cheap_index);
    while engine.applied_index_for_group(OTHER_GROUP) == Ok(0) {
        assert!(engine.step().unwrap());
    }
    // Because of `KeepResults`, each finished script would have left a result to take.
    assert!(
        engine.take_indexes_of_results().is_empty(),
        "no script has finished yet"
    );

    engine.run_until_idle(); // Finishes both scripts.
    assert_eq!(engine.take_indexes_of_results(), [1, 2]);
    assert_eq!(engine.applied_index(), 2);
}

#[test]
fn small_but_expensive_entries_cause_a_flush() {
    // The engine flushes RocksDB after applying this many bytes. The entries are far smaller, but
    // the engine converts their execution cost into additional bytes.
    let dir = DataDir::in_memory().with_options(|options| options.flush_log_bytes = 8 * MIB as u64);
    let mut engine = dir.with_threads().open();
    for _ in 0..3 {
        engine.append_durably(expensive_script());
    }
    // `poll` reads the engine's progress counters. The background threads do the work.
    let flush_count = || engine.poll().flush_count;
    let flushes_before = flush_count();

    engine.start_apply_up_to(3, KeepResults); // The results are not examined.
    wait_until(|| engine.applied_index() == 3);
    wait_until(|| flush_count() > flushes_before);
}

//! Log entries that take long to apply, here endless Lua scripts, must not delay other Raft groups.
//! They must also cause a RocksDB flush, so that a restart does not have to replay many of them.

use eraft_core::command::kind;

use crate::support::batches::{Batch, Command, GROUP};
use crate::support::data_dirs::DataDir;
use crate::support::engines::MIB;
use crate::support::test_engine::{TestEngine, empty_log_of, put};
use crate::support::waiting::wait_until;

const OTHER_GROUP: u32 = GROUP + 1;

/// Concatenates the items, each preceded by its length.
fn encode_list(items: &[&[u8]]) -> Vec<u8> {
    let encode = |item: &&[u8]| [&(item.len() as u32).to_le_bytes(), *item].concat();
    items.iter().flat_map(encode).collect()
}

/// Returns a Redis EVAL command that runs until the engine aborts it for its cost.
fn expensive_script() -> Batch {
    let source = b"local s = ('x'):rep(1e4) while true do s = s .. s end";
    let key_count = b"0";
    let eval = encode_list(&[b"eval", source, key_count]);
    let redis_commands = encode_list(&[&eval]);
    // A `REDIS` command carries a list of Redis commands as its value.
    Batch::new().command(Command::new(kind::REDIS).key(b"key").value(&redis_commands))
}

#[test]
fn a_cheap_entry_overtakes_the_expensive_entries_of_another_group() {
    let mut engine = TestEngine::in_memory();
    engine.append_durably(expensive_script());
    engine.append_durably(expensive_script());
    let mut other_log = empty_log_of(OTHER_GROUP);
    engine.append_durably_to(&mut other_log, put("cheap", "1"));

    engine
        .start_apply_with_results_up_to(engine.last_log_index())
        .unwrap();
    engine.queue_apply_up_to(OTHER_GROUP, other_log.index);
    // This engine has no threads. Each `step` does one unit of its background work.
    while engine.applied_index_of(OTHER_GROUP) == Ok(0) {
        assert!(engine.step().unwrap());
    }
    // The engine queues a result for each entry of `GROUP` that it has finished.
    assert!(
        engine.take_indexes_of_results().is_empty(),
        "no script has finished yet"
    );

    engine.run_until_idle();
    assert_eq!(engine.take_indexes_of_results(), [1, 2]);
    assert_eq!(engine.applied_index(), 2);
}

#[test]
fn small_but_expensive_entries_cause_a_flush() {
    // The engine flushes RocksDB after applying this many bytes. The entries are far smaller.
    let dir = DataDir::in_memory().with_options(|options| options.flush_log_bytes = 8 * MIB as u64);
    let mut engine = dir.with_threads().open();
    for _ in 0..3 {
        engine.append_durably(expensive_script());
    }
    let flushes_before = engine.poll().flush_count;

    engine.start_apply_with_results_up_to(3).unwrap();
    wait_until(|| engine.applied_index() == 3);
    wait_until(|| engine.poll().flush_count > flushes_before);
}

//! The storage engine applies log entries once and in log order, on the calling thread or on the
//! apply thread. No entry is applied until a test asks for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use eraft_core::engine::{ErrorCode, Output};

use crate::support::batches::GROUP;
use crate::support::data_dirs::DataDir;
use crate::support::engine_requests::decode_entry_results;
use crate::support::engines::{CALLING_THREAD_WRITE_BYTES_MAX, error_code};
use crate::support::test_engine::ResultMode::{DiscardResults, KeepResults};
use crate::support::test_engine::Work::{DoneOnCallingThread, QueuedForApplyThread};
use crate::support::test_engine::{TestEngine, key, put, value};
use crate::support::waiting;

/// A RocksDB write that includes a value of this size is left to the apply thread.
const LARGE_VALUE_BYTES: usize = CALLING_THREAD_WRITE_BYTES_MAX + 2000;

fn engine_with_unapplied_entries(dir: DataDir, count: u64) -> TestEngine {
    let mut engine = dir.open();
    for n in 1..=count {
        engine.submit_entry(put(key(n), value(n)));
    }
    engine.run_until_idle();
    engine
}

#[test]
fn an_entry_is_not_applied_before_it_is_locally_durable() {
    let mut engine = TestEngine::in_memory();
    let wal_write = engine.submit_entry(put("a", "1"));
    assert!(!engine.is_durable(wal_write));
    assert_eq!(
        error_code(engine.try_start_apply_up_to(1, KeepResults)),
        ErrorCode::BadRequest
    );

    engine.run_until_idle();
    assert!(engine.is_durable(wal_write));
    let index_beyond_the_log = 2;
    assert_eq!(
        error_code(engine.try_start_apply_up_to(index_beyond_the_log, KeepResults)),
        ErrorCode::BadRequest
    );
    assert_eq!(
        engine.start_apply_up_to(1, KeepResults),
        DoneOnCallingThread
    );
}

#[test]
fn applying_an_entry_again_does_nothing() {
    let engine = engine_with_unapplied_entries(DataDir::in_memory(), 1);
    assert_eq!(
        engine.start_apply_up_to(1, KeepResults),
        DoneOnCallingThread
    );
    assert_eq!(
        engine.start_apply_up_to(1, KeepResults),
        DoneOnCallingThread
    );

    assert_eq!(engine.take_indexes_of_results(), [1]);
    assert_eq!(engine.applied_index(), 1);
    assert_eq!(engine.revision(GROUP), Ok(1));
}

#[test]
fn small_entries_are_applied_on_the_calling_thread_unless_a_large_one_is_queued() {
    let mut engine = TestEngine::in_memory();
    let two_batches = [put("a", "first"), put("b", "first")];
    let small = engine.append_durably(two_batches);
    let large = engine.append_durably(put("large", [1; LARGE_VALUE_BYTES]));
    let small_after_large = engine.append_durably(put("a", "last"));

    assert_eq!(
        engine.start_apply_up_to(small, KeepResults),
        DoneOnCallingThread
    );
    assert_eq!(
        engine.start_apply_up_to(large, KeepResults),
        QueuedForApplyThread
    );
    assert_eq!(
        engine.start_apply_up_to(small_after_large, KeepResults),
        QueuedForApplyThread
    );
    assert_eq!(engine.applied_index(), small);

    engine.run_until_idle();
    assert_eq!(engine.applied_index(), small_after_large);
    assert_eq!(engine.get("a").unwrap(), "last");
    let results = engine.take_entry_results();
    assert!(results.iter().all(|result| result.group == GROUP));
    assert!(results.iter().map(|result| result.index).eq(1..=3));
    let replies_per_entry = results.iter().map(|result| result.replies.len());
    assert!(replies_per_entry.eq([2, 1, 1]));
    // A reply has the revision of the first command in its batch.
    let reply_to_fourth_put = &results[2].replies[0];
    assert_eq!(reply_to_fourth_put.first_revision, 4);
}

#[test]
fn results_are_queued_only_when_requested() {
    let engine = engine_with_unapplied_entries(DataDir::in_memory(), 3);
    engine.start_apply_up_to(2, DiscardResults);
    engine.start_apply_up_to(3, KeepResults);
    assert_eq!(engine.take_indexes_of_results(), [3]);
}

#[test]
fn a_small_buffer_receives_only_whole_results() {
    const GROUP_ID_BYTES: usize = 8;
    let engine = engine_with_unapplied_entries(DataDir::in_memory(), 4);
    engine.start_apply_up_to(4, KeepResults);
    // The four results have equal sizes. `take_results` writes each with its group id, which
    // `result_queue_bytes` does not count.
    let one_result_len = engine.result_queue_bytes() as usize / 4 + GROUP_ID_BYTES;

    assert_eq!(
        engine.take_results(&mut []),
        Output::NeedsBytes(one_result_len)
    );

    // The buffer has room for one result and a fraction of the next.
    let mut buffer = vec![0; one_result_len + 3];
    for index in 1..=4 {
        assert_eq!(
            engine.take_results(&mut buffer),
            Output::Written(one_result_len)
        );
        assert_eq!(
            decode_entry_results(&buffer[..one_result_len])[0].index,
            index
        );
    }
    assert_eq!(engine.take_results(&mut buffer), Output::Written(0));
    assert_eq!(engine.result_queue_bytes(), 0);
}

/// The results of two puts fill the queue.
fn dir_with_tiny_result_queue() -> DataDir {
    DataDir::in_memory().with_options(|options| options.results_bytes_max = 100)
}

#[test]
fn apply_pauses_while_the_result_queue_is_full() {
    let engine = engine_with_unapplied_entries(dir_with_tiny_result_queue(), 4);
    engine.start_apply_up_to(2, KeepResults);

    assert_eq!(
        engine.start_apply_up_to(3, KeepResults),
        QueuedForApplyThread
    );
    engine.run_until_idle();
    assert_eq!(engine.applied_index(), 2);

    assert_eq!(engine.take_indexes_of_results(), [1, 2]);
    assert_eq!(
        engine.start_apply_up_to(4, DiscardResults),
        QueuedForApplyThread,
        "entry 4 waits for entry 3"
    );
    engine.run_until_idle();
    assert_eq!(engine.applied_index(), 4);
    assert_eq!(engine.take_indexes_of_results(), [3]);
}

#[test]
fn the_apply_thread_resumes_when_results_are_taken() {
    let mut engine = dir_with_tiny_result_queue()
        .with_threads()
        .applying_only_on_the_apply_thread()
        .open();
    for n in 1..=50 {
        let index = engine.append_durably(put(key(n), value(n)));
        engine.start_apply_up_to(index, KeepResults);
    }

    let mut indexes = Vec::new();
    while indexes.len() < 50 {
        engine.wait_until(|| engine.result_queue_bytes() > 0);
        indexes.extend(engine.take_indexes_of_results());
    }
    assert_eq!(indexes, Vec::from_iter(1..=50));
}

#[test]
fn applies_on_the_calling_thread_and_on_the_apply_thread_keep_log_order() {
    const ENTRIES: u64 = 300;
    const COMMANDS_PER_ENTRY: u64 = 2;
    let mut engine = DataDir::in_memory().with_threads().open();
    let mut expected_history = String::new();
    for index in 1..=ENTRIES {
        let is_large = index % 3 == 1;
        let padding = vec![0; if is_large { LARGE_VALUE_BYTES } else { 10 }];
        let suffix = format!("{index},");
        expected_history += &suffix;
        let two_commands = put("padding", padding).append_to_value(b"history", suffix.as_bytes());
        let wal_write = engine.submit_entry(two_commands);
        // Applies up to seven entries at a time, both small and large. Whether the calling thread
        // applies any of them depends on how far the apply thread has got.
        if index % 7 == 1 || index == ENTRIES {
            engine.wait_until_durable(wal_write);
            engine.start_apply_up_to(index, KeepResults);
        }
    }
    engine.wait_until(|| engine.applied_index() == ENTRIES);

    assert_eq!(
        engine.take_indexes_of_results(),
        Vec::from_iter(1..=ENTRIES)
    );
    // The key is still in the memtable.
    let read = engine.read_without_disk_io(GROUP, &["history"]);
    let last_applied_revision = read.revision;
    assert_eq!(last_applied_revision, ENTRIES * COMMANDS_PER_ENTRY);
    assert_eq!(read.first_value(), Some(expected_history));
}

/// A background thread notifies the caller when it has made progress, such as a WAL write. The
/// caller then reads that progress with `poll`.
#[test]
fn progress_notifications_are_coalesced_until_the_next_poll() {
    let notification_count = Arc::new(AtomicUsize::new(0));
    let counter = notification_count.clone();
    let mut engine = DataDir::in_memory()
        .with_threads()
        .open_with_notification_callback(move || {
            counter.fetch_add(1, Ordering::SeqCst);
        });
    let mut last_write = 0;
    for n in 0..100 {
        last_write = engine.submit_entry(put(key(n), value(n)));
    }
    // `engine.wait_until` and `engine.is_durable` call `poll`, which would allow another
    // notification. These waits avoid that: a poll affects only the handle that it is called on.
    engine.wait_for_notification();
    let observer = engine.second_handle();
    waiting::wait_until(|| {
        observer.is_durable(last_write) && notification_count.load(Ordering::SeqCst) > 0
    });
    assert_eq!(notification_count.load(Ordering::SeqCst), 1);

    engine.poll();
    engine.append_durably(put("a", "1"));
    waiting::wait_until(|| notification_count.load(Ordering::SeqCst) >= 2);
}

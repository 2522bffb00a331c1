//! The storage engine first executes a committed entry, and later applies it. These tests cover
//! reads between the two stages, failed writes and crashes.
//!
//! A request to apply an entry first executes it, if that has not happened yet. Applied changes
//! survive a crash only once RocksDB has flushed them.

use std::collections::BTreeMap;

use eraft_core::engine::{Cause, ErrorCode};

use crate::support::batches::{Batch, CommandResult, GROUP, Reply};
use crate::support::data_dirs::DataDir;
use crate::support::engine_requests::CacheLookup;
use crate::support::engines::{CALLING_THREAD_WRITE_BYTES_MAX, MIB, assert_error, error_code};
use crate::support::test_engine::ResultMode::{DiscardResults, KeepResults};
use crate::support::test_engine::Work::{DoneOnCallingThread, QueuedForApplyThread};
use crate::support::test_engine::{TestEngine, key, put, value};

/// The calling thread can execute a put of this value, but leaves the RocksDB write to the
/// background apply thread.
const LARGE_VALUE: &[u8] = &[7; CALLING_THREAD_WRITE_BYTES_MAX + 1000];
/// The engine fails once a RocksDB write has failed this many times in a row.
const WRITE_ATTEMPTS_MAX: u32 = 5;

/// Appends an entry with one batch of commands, executes it, and returns the reply to the batch.
fn append_and_execute(engine: &mut TestEngine, batch: Batch) -> Reply {
    let index = engine.append_durably(batch);
    assert_eq!(engine.start_execute_up_to(index), DoneOnCallingThread);
    let mut results = engine.take_entry_results();
    assert_eq!(results.len(), 1);
    assert_eq!(results[0].index, index);
    results[0].replies.remove(0)
}

#[test]
fn execute_returns_results_without_advancing_the_applied_index() {
    let mut engine = TestEngine::in_memory();
    let index = engine.append_durably(put("a", "1"));
    let index_beyond_the_log = index + 1;
    assert_eq!(
        error_code(engine.execute(GROUP, index_beyond_the_log)),
        ErrorCode::BadRequest
    );

    assert_eq!(engine.start_execute_up_to(index), DoneOnCallingThread);
    assert_eq!(
        engine.start_execute_up_to(index),
        DoneOnCallingThread,
        "a repeated call does nothing"
    );
    // A reply has the revision of the first command in its batch.
    assert_eq!(engine.take_entry_results()[0].replies[0].first_revision, 1);
    // Background work does not apply the entry either.
    engine.run_until_idle();
    assert_eq!(engine.applied_index(), 0);
    assert_eq!(engine.revision(GROUP), Ok(0));

    assert_eq!(
        engine.start_apply_up_to(index, KeepResults),
        DoneOnCallingThread
    );
    assert_eq!(engine.applied_index(), 1);
    assert_eq!(engine.revision(GROUP), Ok(1));
    assert!(
        engine.take_entry_results().is_empty(),
        "a result is returned only once"
    );
}

#[test]
fn apply_writes_executed_entries_of_any_size() {
    let mut engine = TestEngine::in_memory();
    for n in 1..=3 {
        append_and_execute(&mut engine, put(key(n), value(n)));
    }
    assert_eq!(
        engine.start_apply_up_to(3, DiscardResults),
        DoneOnCallingThread
    );
    assert_eq!(engine.applied_index(), 3);

    append_and_execute(&mut engine, put("large", LARGE_VALUE));
    assert_eq!(
        engine.start_apply_up_to(4, DiscardResults),
        QueuedForApplyThread
    );
    assert_eq!(engine.applied_index(), 3);
    engine.run_until_idle();
    assert_eq!(engine.applied_index(), 4);
    assert_eq!(engine.get(key(3)), Some(value(3)));
}

/// A read first applies the entries whose results were returned. A cache lookup must not block, so
/// it declines to answer if that needs the apply thread.
#[test]
fn a_read_never_misses_a_write_whose_result_was_returned() {
    let mut engine = TestEngine::in_memory();
    append_and_execute(&mut engine, put("a", "1"));
    assert_eq!(engine.get("a").unwrap(), "1");
    append_and_execute(&mut engine, put("a", "2"));
    assert_eq!(
        engine.look_up_in_cache("a"),
        CacheLookup::Found(b"2".to_vec())
    );

    append_and_execute(&mut engine, put("large", LARGE_VALUE));
    assert_eq!(
        engine.look_up_in_cache("large"),
        CacheLookup::CannotAnswerFromMemory
    );
    engine.run_until_idle();
    assert_eq!(
        engine.look_up_in_cache("large"),
        CacheLookup::Found(LARGE_VALUE.to_vec())
    );
}

#[test]
fn a_pending_write_whose_result_was_not_returned_does_not_block_cached_reads() {
    let mut engine = TestEngine::in_memory();
    // Only this first entry returns a result. It is applied together with the second.
    append_and_execute(&mut engine, put("a", "old"));
    engine.append_and_apply(put("a", "new"));
    let index = engine.append_durably(put("large", LARGE_VALUE));
    assert_eq!(
        engine.start_apply_up_to(index, DiscardResults),
        QueuedForApplyThread
    );

    assert_eq!(
        engine.look_up_in_cache("a"),
        CacheLookup::Found(b"new".to_vec())
    );
}

#[test]
fn a_failed_store_write_is_retried_without_losing_data() {
    let mut engine = TestEngine::in_memory();
    for failure_count in 1..WRITE_ATTEMPTS_MAX {
        let text = failure_count.to_string();
        let applied_before = engine.applied_index();
        append_and_execute(&mut engine, put("before the failure", &text));
        let failing_index = engine.last_log_index();
        // These entries are appended now, because `append_durably` would also run the retries.
        let put_index = engine.append_durably(put("during the retries", &text));
        let last_index =
            engine.append_durably(Batch::new().append_to_value(b"history", text.as_bytes()));

        engine.dir.fail_next_store_writes(failure_count);
        // The first attempt fails on the calling thread, which leaves the retries to the apply
        // thread.
        assert_eq!(
            engine.start_apply_up_to(failing_index, DiscardResults),
            QueuedForApplyThread
        );
        for _failing_retry in 1..failure_count {
            let made_progress = engine.step().unwrap();
            assert!(!made_progress);
        }
        assert_eq!(engine.applied_index(), applied_before);

        // A put reads nothing, so it can be executed while the failed write is pending.
        assert_eq!(engine.start_execute_up_to(put_index), DoneOnCallingThread);
        // `append_to_value` reads the store, so it must wait until a retry has succeeded.
        assert_eq!(engine.start_execute_up_to(last_index), QueuedForApplyThread);
        engine.run_until_idle();
        assert_eq!(engine.take_indexes_of_results(), [put_index, last_index]);

        engine.apply_whole_log();
        assert_eq!(engine.applied_index(), last_index);
        assert!(!engine.has_failed());
        assert_eq!(engine.get("before the failure").unwrap(), text);
        assert_eq!(engine.get("during the retries").unwrap(), text);
    }
    assert_eq!(engine.get("history").unwrap(), "1234");
}

#[test]
fn a_failed_store_write_is_retried_before_the_entries_that_depend_on_it() {
    let mut engine = TestEngine::in_memory();
    append_and_execute(&mut engine, put("a", "1"));
    let entry_that_reads_the_store =
        engine.append_durably(Batch::new().append_to_value(b"history", b"x"));
    // The attempt on the calling thread fails, and so does the retry in the next `step`.
    engine.dir.fail_next_store_writes(2);
    assert_eq!(
        engine.start_apply_up_to(1, DiscardResults),
        QueuedForApplyThread
    );
    let made_progress = engine.step().unwrap();
    assert!(!made_progress);

    assert_eq!(
        engine.start_apply_up_to(entry_that_reads_the_store, DiscardResults),
        QueuedForApplyThread
    );
    // A few steps suffice if the engine retries the write of entry 1 first, instead of repeatedly
    // trying to execute entry 2.
    engine.run_steps(5);
    assert_eq!(engine.applied_index(), entry_that_reads_the_store);
}

#[test]
fn a_store_write_that_keeps_failing_fails_the_engine_without_data_loss() {
    const MORE_STEPS_THAN_ATTEMPTS: u32 = 2 * WRITE_ATTEMPTS_MAX;
    let mut engine = TestEngine::in_memory();
    append_and_execute(&mut engine, put("a", "1"));
    engine.dir.fail_next_store_writes(u32::MAX);
    assert_eq!(
        engine.start_apply_up_to(1, DiscardResults),
        QueuedForApplyThread
    );
    engine.run_steps(MORE_STEPS_THAN_ATTEMPTS);
    assert_error(
        &engine.failure().unwrap(),
        ErrorCode::Failed,
        Cause::StoreWriteFailed,
    );

    engine.close();
    engine.dir.stop_failing_store_writes();
    let engine = engine.dir.open();
    assert_eq!(engine.recovered_state().log.last_index, 1);
    engine.apply_whole_log();
    assert_eq!(engine.get("a").unwrap(), "1");
}

#[test]
fn a_failed_flush_fails_the_engine_without_data_loss() {
    let mut engine = TestEngine::in_memory();
    append_and_execute(&mut engine, put("a", "1"));
    engine.start_apply_up_to(1, DiscardResults);
    engine.dir.fail_next_store_flush();
    engine.run_store_flush();
    assert_error(
        &engine.failure().unwrap(),
        ErrorCode::Failed,
        Cause::StoreFlushFailed,
    );

    let engine = engine.restart();
    engine.apply_up_to(1);
    assert_eq!(engine.get("a").unwrap(), "1");
}

#[test]
fn the_log_is_not_compacted_before_executed_entries_are_applied_and_flushed() {
    let mut engine = TestEngine::in_memory();
    // Writes about 200 KB, to fill several WAL segments of 64 KiB.
    for n in 1..=200 {
        append_and_execute(
            &mut engine,
            put(key(n), value(n)).put(b"padding", &[1; 1000]),
        );
    }
    // `run_log_compaction_up_to` runs all background work, including this flush.
    engine.start_store_flush().unwrap();
    engine.run_log_compaction_up_to(200);
    assert_eq!(engine.compacted_index(GROUP), Ok(0));

    engine.apply_whole_log();
    engine.start_store_flush().unwrap();
    engine.run_log_compaction_up_to(200);
    assert!(engine.compacted_index(GROUP).unwrap() > 0);
}

#[test]
fn a_clean_shutdown_writes_executed_entries() {
    let mut engine = TestEngine::in_memory();
    append_and_execute(&mut engine, put("a", "1"));

    let engine = engine.restart();
    let flushed_index = engine.recovered_state().flushed;
    assert_eq!(flushed_index, 1);
    assert_eq!(engine.get("a").unwrap(), "1");
}

/// Cuts the power, restarts, and applies the entries whose changes were lost. The last entry must
/// not have been flushed.
fn crash_and_replay(
    engine: TestEngine,
    replies_by_index: &BTreeMap<u64, Reply>,
    seed: u64,
) -> TestEngine {
    let last_index = engine.last_log_index();
    let engine = engine.restart_after_power_loss(seed);
    assert_eq!(engine.recovered_state().log.last_index, last_index);
    assert!(
        engine.applied_index() < last_index,
        "the crash must lose executed entries"
    );

    // Half of the runs also check that the replay produces the original replies.
    let want_results = seed.is_multiple_of(2);
    let mode = if want_results {
        KeepResults
    } else {
        DiscardResults
    };
    engine.start_apply_up_to(last_index, mode);
    engine.run_until_idle();
    let results = engine.take_entry_results();
    assert_eq!(!results.is_empty(), want_results);
    for result in results {
        assert_eq!(result.replies, [replies_by_index[&result.index].clone()]);
    }
    engine
}

/// A client session numbers its batches of commands. A resent batch must get the original reply,
/// and must not take effect again.
#[test]
fn a_crash_between_execute_and_apply_changes_no_result() {
    const BATCHES: u64 = 24;
    for crash_after in 1..=BATCHES {
        println!("crash after batch {crash_after}");
        let mut engine = TestEngine::in_memory();
        let session_opened = append_and_execute(&mut engine, Batch::open_session());
        let session_id = session_opened.session_id();
        let batch = |number: u64| {
            Batch::in_session(session_id)
                .sequence(number)
                .increment(b"counter", 1)
                .put_returning_previous(b"last", value(number).as_bytes())
        };
        let mut replies_by_index = BTreeMap::from([(engine.last_log_index(), session_opened)]);
        let mut original_replies = Vec::new();
        for number in 1..=BATCHES {
            let reply = append_and_execute(&mut engine, batch(number));
            let counter = &reply.results[0];
            assert_eq!(*counter, CommandResult::number(number as i64));
            replies_by_index.insert(engine.last_log_index(), reply.clone());
            original_replies.push((number, reply));
            // Applies and flushes at different intervals, so that crashes find entries in every
            // stage.
            if number % 5 == 0 {
                engine.start_apply_up_to(engine.last_log_index(), DiscardResults);
            }
            if number % 7 == 0 {
                engine.run_store_flush();
            }
            if number == crash_after {
                engine = crash_and_replay(engine, &replies_by_index, /* seed */ number);
            }
        }

        for (number, original) in original_replies {
            let resent = append_and_execute(&mut engine, batch(number));
            assert_eq!(resent.status, original.status);
            assert_eq!(resent.results, original.results);
            assert_eq!(resent.first_revision, original.first_revision);
        }
        engine.apply_whole_log();
        assert_eq!(engine.get("counter"), Some(BATCHES.to_string()));
        assert_eq!(engine.get("last"), Some(value(BATCHES)));
    }
}

/// Every entry is an increment of "counter" followed by a put, and so uses two revisions.
fn assert_read_sees_only_whole_entries(engine: &TestEngine) {
    let applied_revision = engine.revision(GROUP).unwrap();
    if applied_revision == 0 {
        // The counter may not exist yet.
        return;
    }
    let read = engine.read_without_disk_io(GROUP, &["counter"]);
    assert!(read.revision >= applied_revision);
    assert!(read.revision.is_multiple_of(2));
    let found_keys = &read.entries;
    let counter = found_keys[0].as_ref().unwrap();
    let revision_of_last_increment = read.revision - 1;
    assert_eq!(counter.revision, revision_of_last_increment);
}

#[test]
fn execution_concurrent_with_store_writes_keeps_log_order() {
    const ENTRIES: u64 = 600;
    const SMALL_WRITE_BYTES_MAX: usize = 512;
    let dir = DataDir::in_memory()
        .with_threads()
        .with_options(|options| {
            // Large enough that untaken results never pause the engine.
            options.results_bytes_max = 8 * MIB;
        })
        .applying_on_the_apply_thread_above_bytes(SMALL_WRITE_BYTES_MAX);
    let mut engine = dir.open();
    let mut results = Vec::new();
    // The intervals are arbitrary. They mix large and small entries, executes, applies and reads.
    for index in 1..=ENTRIES {
        let is_large = index % 5 == 0;
        let large_bytes = 6 * SMALL_WRITE_BYTES_MAX;
        let padding = vec![0; if is_large { large_bytes } else { 10 }];
        // Appends the entry without waiting for the WAL.
        let wal_write = engine.submit_entry(
            Batch::new()
                .increment(b"counter", 1)
                .put(b"padding", &padding),
        );
        if index % 3 == 0 {
            engine.wait_until_durable(wal_write);
            engine.start_execute_up_to(index);
        }
        if index % 21 == 0 {
            engine.start_apply_up_to(index, KeepResults);
        }
        if index % 10 == 0 {
            assert_read_sees_only_whole_entries(&engine);
        }
        results.extend(engine.take_entry_results());
    }
    while results.len() < ENTRIES as usize {
        engine.wait_until(|| engine.result_queue_bytes() > 0);
        results.extend(engine.take_entry_results());
    }

    for (index, result) in (1..).zip(results) {
        assert_eq!(result.index, index);
        let counter = &result.replies[0].results[0];
        assert_eq!(*counter, CommandResult::number(index as i64));
    }
    engine.apply_whole_log();
    assert!(!engine.has_failed());
}

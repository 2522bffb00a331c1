//! The engine handles a committed entry in two steps. `execute` computes its changes and results in
//! memory, and `apply` later writes the changes to RocksDB (the store). These tests cover reads
//! between the two steps, what triggers the write, failed writes and crashes.
//!
//! Both calls return true if they did the work *inline*, on the calling thread, and false if they
//! queued it for the apply thread. With `memory_options`, the threads' work runs only in `step` or
//! `run_until_idle`.
//!
//! A record is an encoded log entry. `put(k, v)` builds a write of "value-v" to key number k.
//!
//! An entry's *result* holds the replies to its commands, and is queued for `take_results`.
//! `execute` always queues it, and `apply` only with `want_results`.

use eraft_core::engine::{Cause, Engine, EngineHandle, ErrorCode, Options, memory_store};

use crate::support::batches::{Batch, CommandResult, GROUP, LogBuilder, Reply};
use crate::support::engines::*;

/// The status of `get_cached` if it cannot answer from memory.
const CACHE_MISS: i64 = -2;

/// Submits a record, waits until it is durable, and returns its index.
fn submit_durably(handle: &EngineHandle, log: &mut LogBuilder, batches: &[Batch]) -> u64 {
    let (_, index) = submit(handle, log, batches).unwrap();
    run_until_idle(handle);
    index
}

/// Submits a record, executes it inline once it is durable, and returns its replies.
fn execute(handle: &EngineHandle, log: &mut LogBuilder, batches: &[Batch]) -> Vec<Reply> {
    let index = submit_durably(handle, log, batches);
    assert!(
        handle.execute(GROUP, index).unwrap(),
        "the entry was not executed inline"
    );
    let mut results = take_results(handle);
    assert_eq!(results.len(), 1);
    let (result_index, _, replies) = results.remove(0);
    assert_eq!(result_index, index);
    replies
}

fn applied(handle: &EngineHandle) -> u64 {
    handle.applied(GROUP).unwrap()
}

/// Reads from memory only. The error is a negative status, such as `CACHE_MISS`.
fn get_cached(handle: &EngineHandle, key: &[u8]) -> Result<Vec<u8>, i64> {
    let mut buffer = vec![0; MIB];
    let length = handle.get_cached(GROUP, key, &mut buffer).unwrap();
    usize::try_from(length)
        .map(|length| buffer[..length].to_vec())
        .map_err(|_| length)
}

/// A value that is too large to be written inline.
const LARGE_VALUE: [u8; 5000] = [7; 5000];

#[test]
fn execute_returns_results_without_advancing_the_applied_index() {
    let handle = open(memory_options(&disk_name("before"))).unwrap();
    let mut log = LogBuilder::default();
    let index = submit_durably(&handle, &mut log, &[put(1, 1)]);
    assert_eq!(
        error_code(handle.execute(GROUP, index + 1)),
        ErrorCode::BadRequest
    );
    assert!(handle.execute(GROUP, index).unwrap());
    assert!(
        handle.execute(GROUP, index).unwrap(),
        "executing again does nothing"
    );
    // Each command gets the next revision, starting at 1.
    let (_, _, replies) = take_results(&handle).remove(0);
    assert_eq!(replies[0].first_revision, 1);
    run_until_idle(&handle);
    assert_eq!((applied(&handle), handle.revision(GROUP).unwrap()), (0, 0));
    assert!(handle.apply(GROUP, index, /* want_results */ true).unwrap());
    assert_eq!((applied(&handle), handle.revision(GROUP).unwrap()), (1, 1));
    assert!(
        take_results(&handle).is_empty(),
        "results are returned only once"
    );
}

/// A read that must see a certain log index first calls `apply` up to that index. So `apply` must
/// write even a small batch.
#[test]
fn apply_writes_executed_entries_of_any_size() {
    let handle = open(memory_options(&disk_name("demand"))).unwrap();
    let mut log = LogBuilder::default();
    for n in 1..=3 {
        execute(&handle, &mut log, &[put(n, n)]);
    }
    assert!(handle.apply(GROUP, 3, /* want_results */ false).unwrap());
    assert_eq!(applied(&handle), 3);
    execute(
        &handle,
        &mut log,
        &[Batch::new().put(b"large", &LARGE_VALUE)],
    );
    assert!(
        !handle.apply(GROUP, 4, /* want_results */ false).unwrap(),
        "a large batch is written by the apply thread"
    );
    assert_eq!(applied(&handle), 3);
    run_until_idle(&handle);
    assert_eq!(applied(&handle), 4);
    assert_eq!(value(&handle, 3), Some(b"value-3".to_vec()));
}

/// Even a read that is not preceded by `apply` must see every write whose result this node has
/// returned.
#[test]
fn a_read_never_misses_a_write_whose_result_was_returned() {
    let handle = open(memory_options(&disk_name("show"))).unwrap();
    let mut log = LogBuilder::default();
    execute(&handle, &mut log, &[put(1, 1)]);
    assert_eq!(value(&handle, 1), Some(b"value-1".to_vec()));
    execute(&handle, &mut log, &[put(1, 2)]);
    assert_eq!(get_cached(&handle, b"key-0001"), Ok(b"value-2".to_vec()));
    execute(
        &handle,
        &mut log,
        &[Batch::new().put(b"large", &LARGE_VALUE)],
    );
    assert_eq!(
        get_cached(&handle, b"large"),
        Err(CACHE_MISS),
        "a cached read misses while the write is pending"
    );
    run_until_idle(&handle);
    assert_eq!(get_cached(&handle, b"large"), Ok(LARGE_VALUE.to_vec()));
    // A pending write causes no miss if its result was not returned. Here that is the write to "l",
    // which is applied without `execute`.
    submit_durably(
        &handle,
        &mut log,
        &[Batch::new().put(b"large", b"small now")],
    );
    handle.apply(GROUP, 4, /* want_results */ false).unwrap();
    let index = submit_durably(&handle, &mut log, &[Batch::new().put(b"l", &LARGE_VALUE)]);
    assert!(
        !handle
            .apply(GROUP, index, /* want_results */ false)
            .unwrap()
    );
    assert_eq!(get_cached(&handle, b"large"), Ok(b"small now".to_vec()));
}

#[test]
fn a_failed_store_write_is_retried_without_losing_data() {
    let name = disk_name("refused");
    let handle = open(memory_options(&name)).unwrap();
    // The in-memory disk under RocksDB, which can be told to fail.
    let store = memory_store(&name).unwrap();
    let mut log = LogBuilder::default();
    for failed_attempts in 1..=4 {
        let n = log.index + 1;
        execute(&handle, &mut log, &[put(n, n)]);
        let before = applied(&handle);
        store.fail_next_writes(failed_attempts);
        assert!(!handle.apply(GROUP, n, /* want_results */ false).unwrap());
        // `step` returns false if it made no progress, here because the write failed again.
        for _ in 1..failed_attempts {
            assert!(!handle.step().unwrap());
        }
        assert_eq!(applied(&handle), before);
        // Execution continues during the retries. A put reads nothing, so it runs at once. An
        // append reads the store, so it waits for the pending write.
        execute(&handle, &mut log, &[put(1000, n)]);
        let index = submit_durably(
            &handle,
            &mut log,
            &[Batch::new().append(b"all", &[n as u8])],
        );
        // If a retry has succeeded by now, the append may run inline. Otherwise it must be queued.
        if applied(&handle) == before {
            assert!(!handle.execute(GROUP, index).unwrap());
        }
        handle.execute(GROUP, index).unwrap();
        run_until_idle(&handle);
        let (last_result_index, ..) = take_results(&handle).pop().unwrap();
        assert_eq!(last_result_index, index);
        handle
            .apply(GROUP, index, /* want_results */ false)
            .unwrap();
        run_until_idle(&handle);
        assert_eq!((applied(&handle), handle.poll().failure_code), (index, 0));
        assert_eq!(value(&handle, n), Some(format!("value-{n}").into_bytes()));
        assert_eq!(
            value(&handle, 1000),
            Some(format!("value-{n}").into_bytes())
        );
    }
    // Each iteration wrote three entries, and appended the index of its first one.
    let (_, entries) = read(&handle, &[b"all"]);
    assert_eq!(entries[0].as_ref().unwrap().value, Some(vec![1, 4, 7, 10]));
}

#[test]
fn a_failed_store_write_is_retried_before_the_entries_that_depend_on_it() {
    let name = disk_name("refused-first");
    let handle = open(memory_options(&name)).unwrap();
    let mut log = LogBuilder::default();
    execute(&handle, &mut log, &[put(1, 1)]);
    let index = submit_durably(&handle, &mut log, &[Batch::new().append(b"all", b"a")]);
    memory_store(&name).unwrap().fail_next_writes(2);
    assert!(!handle.apply(GROUP, 1, /* want_results */ false).unwrap());
    assert!(!handle.step().unwrap());
    // The append must read the store, so it waits for the failed write.
    assert!(
        !handle
            .apply(GROUP, index, /* want_results */ false)
            .unwrap()
    );
    // Allow only a few steps: on the real apply thread, each step that makes no progress costs a
    // backoff of up to a second.
    for _ in 0..5 {
        handle.step().unwrap();
    }
    assert_eq!(applied(&handle), index);
}

#[test]
fn a_store_write_that_keeps_failing_fails_the_engine_without_data_loss() {
    let name = disk_name("never");
    let handle = open(memory_options(&name)).unwrap();
    let store = memory_store(&name).unwrap();
    let mut log = LogBuilder::default();
    execute(&handle, &mut log, &[put(1, 1)]);
    store.fail_next_writes(u32::MAX);
    assert!(!handle.apply(GROUP, 1, /* want_results */ false).unwrap());
    // Enough steps for the engine to use up its retries.
    for _ in 0..10 {
        handle.step().unwrap();
    }
    let failure = handle.failure().expect("failed");
    assert_error(&failure, ErrorCode::Failed, Cause::StoreWriteFailed);
    close(handle);
    store.fail_next_writes(0);
    let handle = open(memory_options(&name)).unwrap();
    // `recovered` lists the Raft groups that were found on disk at startup.
    assert_eq!(handle.recovered()[0].log.last_index, 1);
    handle.apply(GROUP, 1, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    assert_eq!(value(&handle, 1), Some(b"value-1".to_vec()));
}

#[test]
fn a_failed_flush_fails_the_engine_without_data_loss() {
    let name = disk_name("unflushed");
    let handle = open(memory_options(&name)).unwrap();
    let mut log = LogBuilder::default();
    execute(&handle, &mut log, &[put(1, 1)]);
    handle.apply(GROUP, 1, /* want_results */ false).unwrap();
    memory_store(&name).unwrap().fail_next_flushes(1);
    handle.flush().unwrap();
    while handle.step().unwrap() {}
    let failure = handle.failure().expect("failed");
    assert_error(&failure, ErrorCode::Failed, Cause::StoreFlushFailed);
    close(handle);
    let handle = open(memory_options(&name)).unwrap();
    handle.apply(GROUP, 1, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    assert_eq!(value(&handle, 1), Some(b"value-1".to_vec()));
}

#[test]
fn the_log_is_not_compacted_before_executed_entries_are_flushed() {
    let handle = open(memory_options(&disk_name("kept"))).unwrap();
    let mut log = LogBuilder::default();
    for n in 1..=200 {
        execute(&handle, &mut log, &[put(n, n).put(b"filler", &[1; 1000])]);
    }
    handle.flush().unwrap();
    // Permits the engine to delete the log up to this index. It must still keep unflushed entries.
    handle.allow_compaction(GROUP, 200).unwrap();
    run_until_idle(&handle);
    assert_eq!(
        handle.compacted_index(GROUP).unwrap(),
        0,
        "nothing has been written to the store yet"
    );
    handle.apply(GROUP, 200, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    handle.flush().unwrap();
    handle.allow_compaction(GROUP, 200).unwrap();
    run_until_idle(&handle);
    assert!(handle.compacted_index(GROUP).unwrap() > 0);
}

#[test]
fn a_clean_shutdown_writes_executed_entries() {
    let name = disk_name("end");
    let handle = open(memory_options(&name)).unwrap();
    let mut log = LogBuilder::default();
    execute(&handle, &mut log, &[put(1, 1)]);
    close(handle);
    let handle = open(memory_options(&name)).unwrap();
    assert_eq!(handle.recovered()[0].flushed, 1);
    assert_eq!(value(&handle, 1), Some(b"value-1".to_vec()));
}

/// A client session sends numbered batches of increments, and each result is returned before its
/// changes are written. Crashes, writes and flushes occur at varying points. A resent batch must
/// get the original reply and must not be applied again.
#[test]
fn a_crash_between_execute_and_apply_changes_no_result() {
    for crash_at in 1..=24u64 {
        let name = disk_name("crash");
        let mut handle = open(memory_options(&name)).unwrap();
        let mut log = LogBuilder::default();
        // A session's id is the revision of the command that registered it.
        let session_id = execute(&handle, &mut log, &[Batch::register()])[0].first_revision;
        // The client acknowledges no reply, so the session keeps all of them.
        let batch =
            |n: u64| Batch::in_session(session_id, n, /* acknowledged */ 0).increment(b"n", 1);
        // `put_previous` returns the key's old value, so its reply would differ if it ran twice.
        let mut original_replies = Vec::new();
        for n in 1..=24u64 {
            original_replies.push(execute(
                &handle,
                &mut log,
                &[batch(n).put_previous(b"k", &[n as u8])],
            ));
            assert_eq!(
                original_replies[n as usize - 1][0].results[0],
                CommandResult::number(n as i64)
            );
            if n % 5 == 0 {
                handle
                    .apply(GROUP, log.index, /* want_results */ false)
                    .unwrap();
            }
            if n % 7 == 0 {
                handle.flush().unwrap();
                run_until_idle(&handle);
            }
            if n == crash_at {
                // Simulates a power loss. The seed decides which unsynced writes are lost.
                handle.engine().crash(/* seed */ n).unwrap();
                handle = open(memory_options(&name)).unwrap();
                let group = &handle.recovered()[0];
                assert_eq!(
                    group.log.last_index, log.index,
                    "every entry whose result was returned is durable"
                );
                // The crash lost executed entries, unless both an apply (n % 5) and a flush (n % 7)
                // just ran.
                assert!(group.applied.index < log.index || n % 35 == 0);
                handle
                    .apply(GROUP, log.index, /* want_results */ n % 2 == 0)
                    .unwrap();
                run_until_idle(&handle);
                let repeated = take_results(&handle);
                assert_eq!(repeated.is_empty(), n % 2 == 1);
                // Entry 1 registered the session, so the first batch has index 2.
                for (index, _, replies) in repeated.into_iter().filter(|(index, ..)| *index > 1) {
                    assert_eq!(
                        replies,
                        original_replies[index as usize - 2],
                        "crash at {n}"
                    );
                }
            }
        }
        for n in 1..=24u64 {
            let repeated = execute(
                &handle,
                &mut log,
                &[batch(n).put_previous(b"k", &[n as u8])],
            );
            let first = &original_replies[n as usize - 1];
            assert_eq!(
                (repeated[0].status, &repeated[0].results),
                (first[0].status, &first[0].results)
            );
            assert_eq!(repeated[0].first_revision, first[0].first_revision);
        }
        handle
            .apply(GROUP, log.index, /* want_results */ false)
            .unwrap();
        run_until_idle(&handle);
        let (_, entries) = read(&handle, &[b"n", b"k"]);
        let values: Vec<_> = entries
            .into_iter()
            .map(|entry| entry.unwrap().value.unwrap())
            .collect();
        assert_eq!(values, [b"24".to_vec(), vec![24]], "crash at {crash_at}");
    }
}

/// Entries are executed inline while the apply thread writes batches of varying size. Each entry
/// must run once, in log order.
#[test]
fn execution_concurrent_with_store_writes_keeps_log_order() {
    let (notify, notifications) = notify_channel();
    let options = Options {
        // Every fifth record is larger than this, and so goes to the apply thread.
        inline_bytes_max: 512,
        results_bytes_max: 8 * MIB,
        ..threaded_options(&disk_name("concurrent"))
    };
    let handle = EngineHandle::new(Engine::open(options).unwrap(), Some(notify)).unwrap();
    let mut log = LogBuilder::default();
    let mut next_index = 1;
    let mut drain_results = |handle: &EngineHandle| {
        for (index, _, replies) in take_results(handle) {
            assert_eq!(index, next_index);
            assert_eq!(
                replies[0].results[0],
                CommandResult::number(next_index as i64),
                "the counter equals the number of records"
            );
            next_index += 1;
        }
        next_index
    };
    const RECORDS: u64 = 600;
    for n in 1..=RECORDS {
        let size = if n % 5 == 0 { 3000 } else { 10 };
        let batch = Batch::new()
            .increment(b"count", 1)
            .put(b"last", &vec![n as u8; size]);
        let (seq, index) = submit(&handle, &mut log, &[batch]).unwrap();
        if n % 3 == 0 || n == RECORDS {
            wait_notified(&handle, &notifications, || handle.poll().durable_seq >= seq);
            handle.execute(GROUP, index).unwrap();
        }
        if n % 21 == 0 {
            handle.apply(GROUP, index, /* want_results */ true).unwrap();
        }
        let before = handle.revision(GROUP).unwrap();
        if n % 10 == 0 && before > 0 {
            // Each record has two commands and so takes two revisions. A read sees only whole
            // records, which makes its revision even, and it sees at least the applied revision.
            // There is nothing to read before the first write.
            let (revision, entries) = read(&handle, &[b"count"]);
            let count_revision = entries[0].as_ref().map(|entry| entry.revision);
            assert!(revision >= before && revision % 2 == 0);
            assert_eq!(count_revision, Some(revision - 1));
        }
        drain_results(&handle);
    }
    while drain_results(&handle) <= RECORDS {
        wait_notified(&handle, &notifications, || handle.poll().results_bytes > 0);
    }
    handle
        .apply(GROUP, RECORDS, /* want_results */ true)
        .unwrap();
    wait_notified(&handle, &notifications, || {
        handle.applied(GROUP).unwrap() == RECORDS
    });
    assert!(handle.failure().is_none());
    close(handle);
}

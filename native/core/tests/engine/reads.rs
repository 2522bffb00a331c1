//! Tests reads, scans, log fetches and their limits. A *log fetch* reads Raft log entries from
//! disk.

use eraft_core::engine::Output::{NeedsBytes, Written};
use eraft_core::engine::{EngineError, ErrorCode, Output};
use eraft_core::store::CACHED_HEADER_BYTES;

use crate::support::batches::{Batch, GROUP, parse_records};
use crate::support::data_dirs::DataDir;
use crate::support::engine_requests::{
    CacheLookup, READ_HEADER_BYTES, ReadData, ScanAt, read_request, send_reads, with_read_header,
};
use crate::support::engines::{MIB, error_code};
use crate::support::test_engine::ResultMode::{DiscardResults, KeepResults};
use crate::support::test_engine::{TestEngine, key, put, value};

/// Returns a restarted engine, in which entry n has set `key(n)` to `value(n)`.
fn engine_with_keys_only_on_disk(count: u64) -> TestEngine {
    let mut engine = TestEngine::in_memory();
    for n in 1..=count {
        // Opening the engine caches a few RocksDB blocks. The large filler values keep `key(n)` out
        // of those blocks.
        let filler = put(format!("filler-{n}"), [n as u8; 8_192]);
        engine.submit_entry([put(key(n), value(n)), filler]);
    }
    engine.run_until_idle(); // Writes the entries to the WAL.
    engine.apply_whole_log();
    engine.restart()
}

/// Appends and applies an entry while background reads stay queued. This works because `step` does
/// WAL writes before reads.
fn write_before_queued_reads_run(engine: &mut TestEngine, batch: Batch) {
    let wal_write = engine.submit_entry(batch);
    while !engine.is_durable(wal_write) {
        assert!(engine.step().unwrap());
    }
    // A small entry is applied within this call. The test needs no replies to its commands.
    engine.start_apply_up_to(engine.last_log_index(), DiscardResults);
}

#[test]
fn a_read_from_disk_completes_later_but_sees_the_state_at_its_start() {
    const DISK_READ_ID: u32 = 1;
    const MEMORY_READ_ID: u32 = 2;
    let mut engine = engine_with_keys_only_on_disk(20);
    engine.append_and_apply(put("in the memtable", "1"));
    // The revision counts the applied commands, as in etcd.
    let revision_at_start = engine.revision(GROUP).unwrap();

    let requests = [
        read_request(DISK_READ_ID, &[key(3)]),
        read_request(MEMORY_READ_ID, &["in the memtable"]),
    ];
    let answers = send_reads(&engine, GROUP, &requests.concat());
    assert_eq!(answers[0].request_id, DISK_READ_ID);
    assert!(answers[0].data.is_none());
    assert_eq!(answers[1].request_id, MEMORY_READ_ID);
    assert!(answers[1].data.is_some());

    write_before_queued_reads_run(&mut engine, put(key(3), "overwritten"));
    engine.run_until_idle();
    let responses = engine.take_all_responses();
    assert_eq!(responses.len(), 1);
    assert_eq!(responses[0].request_id, DISK_READ_ID);
    let disk_read = ReadData::decode(responses[0].outcome.as_ref().unwrap());
    assert_eq!(disk_read.revision, revision_at_start);
    assert_eq!(disk_read.first_value(), Some(value(3)));
    assert_eq!(engine.get(key(3)).unwrap(), "overwritten");
}

/// Returns the number of bytes that the engine wrote to the buffer, or the size that it needs.
fn read_with_buffer_size(
    bytes: usize,
    engine: &TestEngine,
    requests: &[u8],
) -> Result<Output, EngineError> {
    engine.read(GROUP, requests, &mut vec![0; bytes])
}

#[test]
fn a_read_serves_only_the_requests_whose_answers_fit_the_buffer() {
    const VALID_ID: u32 = 1;
    const INVALID_ID: u32 = 2;
    let mut engine = TestEngine::in_memory();
    engine.append_and_apply(put("a", "1"));
    let requests = [
        read_request(VALID_ID, &["a"]),
        with_read_header(INVALID_ID, b"garbage."),
    ]
    .concat();

    let Ok(NeedsBytes(first_answer_bytes)) = read_with_buffer_size(10, &engine, &requests) else {
        panic!("the first answer must not fit")
    };
    assert_eq!(
        read_with_buffer_size(first_answer_bytes, &engine, &requests),
        Ok(Written(first_answer_bytes))
    );
    assert!(
        !engine.has_response(),
        "the invalid request has not been looked at"
    );

    // The answer to an invalid request is only a header. Its error goes to the response queue.
    assert_eq!(
        read_with_buffer_size(MIB, &engine, &requests),
        Ok(Written(first_answer_bytes + READ_HEADER_BYTES))
    );
    let responses = engine.take_all_responses();
    assert_eq!(responses.len(), 1);
    assert_eq!(responses[0].request_id, INVALID_ID);
    let error = responses[0].outcome.as_ref().unwrap_err();
    assert_eq!(error.code, ErrorCode::BadRequest);
    assert!(!error.message.is_empty());
}

#[test]
fn a_read_request_with_a_truncated_header_is_rejected() {
    let mut engine = TestEngine::in_memory();
    engine.append_and_apply(put("a", "1"));
    let complete = read_request(/* request id */ 1, &["a"]);
    let truncated = &complete[..READ_HEADER_BYTES - 1];
    for requests in [truncated, &[&complete, truncated].concat()] {
        assert_eq!(
            error_code(read_with_buffer_size(MIB, &engine, requests)),
            ErrorCode::BadRequest
        );
    }
}

#[test]
fn immediate_answers_are_bounded_by_the_buffer_size() {
    let mut engine = TestEngine::in_memory();
    engine.append_and_apply(put("large", [1; 10_000]));
    let requests = read_request(/* request id */ 1, &["large"]).repeat(1_000);

    let outcome = read_with_buffer_size(35_000, &engine, &requests);
    // Three of the values fit.
    assert!(
        matches!(outcome, Ok(Written(30_000..35_000))),
        "{outcome:?}"
    );
}

#[test]
fn a_scan_reads_from_its_rocksdb_snapshot_until_the_snapshot_is_closed() {
    let mut engine = engine_with_keys_only_on_disk(10);
    let page = engine
        .scan_first_two_keys(ScanAt::NewRocksDbSnapshot)
        .unwrap();
    // Keys sort as bytes, so "filler-10" comes before "filler-2".
    assert_eq!(page.keys(), [&b"filler-1"[..], b"filler-10"]);
    assert!(page.has_more);
    let at_snapshot = ScanAt::RocksDbSnapshot(page.snapshot_id);

    engine.append_and_apply(Batch::new().delete(b"filler-1"));
    assert_eq!(
        engine.scan_first_two_keys(at_snapshot).unwrap().keys()[0],
        b"filler-1"
    );
    assert_eq!(
        engine
            .scan_first_two_keys(ScanAt::CurrentState)
            .unwrap()
            .keys()[0],
        b"filler-10"
    );

    engine
        .with_store(|store| store.scanner.close_scan_snapshot(page.snapshot_id))
        .unwrap();
    assert_eq!(
        error_code(engine.scan_first_two_keys(at_snapshot)),
        ErrorCode::SnapshotLost
    );
}

#[test]
fn an_invalid_scan_is_rejected() {
    let engine = engine_with_keys_only_on_disk(1);
    let outcome = engine.request_and_wait(|id| engine.scan(GROUP, id, b"garbage"));
    assert_eq!(error_code(outcome), ErrorCode::BadRequest);
}

#[test]
fn an_idle_scan_snapshot_expires() {
    const START_MS: u64 = 10_000;
    let engine = engine_with_keys_only_on_disk(3);
    engine.set_clock_ms_and_run(START_MS);
    let page = engine
        .scan_first_two_keys(ScanAt::NewRocksDbSnapshot)
        .unwrap();

    let expires_at_ms = START_MS + engine.dir.options.read_snapshot_idle_ms;
    // The engine's background work, which this call runs, closes expired snapshots.
    engine.set_clock_ms_and_run(expires_at_ms + 500);
    assert_eq!(
        error_code(engine.scan_first_two_keys(ScanAt::RocksDbSnapshot(page.snapshot_id))),
        ErrorCode::SnapshotLost
    );
}

fn indexes_of(encoded_entries: &[u8]) -> Vec<u64> {
    parse_records(encoded_entries)
        .map(|entry| entry.header().index)
        .collect()
}

#[test]
fn log_entries_that_are_not_cached_are_fetched_from_disk() {
    let engine = engine_with_keys_only_on_disk(30);
    let fetch = |range, bytes_max| {
        let entries = engine.await_response(engine.start_log_fetch(range, bytes_max));
        entries.map(|entries| indexes_of(&entries))
    };
    assert!(engine.cached_log_entries(1..=30).is_empty());

    assert_eq!(
        fetch(5..=9, /* bytes_max */ 100_000).unwrap(),
        [5, 6, 7, 8, 9]
    );
    assert_eq!(
        fetch(5..=30, /* bytes_max */ 1).unwrap(),
        [5],
        "one entry may exceed the byte limit"
    );
    let beyond_the_log = 31..=40;
    assert_eq!(
        error_code(fetch(beyond_the_log, /* bytes_max */ 100_000)),
        ErrorCode::BadRequest
    );
}

#[test]
fn recent_log_entries_are_read_from_the_cache() {
    let mut engine = engine_with_keys_only_on_disk(1);
    engine.submit_entry(put("a", "1"));
    engine.submit_entry(put("a", "2"));
    let last = engine.last_log_index();
    let first = last - 1;

    let entries = engine.cached_log_entries(first..=last);
    assert_eq!(indexes_of(&entries), [first, last]);
    // `read_tail` reads the same cache. It selects up to `bytes_max` bytes of entries, and returns
    // their size if they do not fit into the buffer.
    let (bytes_max, mut small_buffer) = (MIB, [0; 8]);
    assert_eq!(
        engine.read_tail(GROUP, first, last, bytes_max, &mut small_buffer),
        Ok(Some(NeedsBytes(entries.len())))
    );
}

/// The engine rejects new requests once the queue has reached this size.
const RESPONSE_QUEUE_BYTES: usize = 1000;

fn engine_with_small_response_queue() -> TestEngine {
    DataDir::in_memory()
        .with_options(|options| options.responses_bytes_max = RESPONSE_QUEUE_BYTES)
        .open()
}

#[test]
fn a_full_response_queue_rejects_new_requests() {
    let mut engine = engine_with_small_response_queue();
    engine.append_durably(put("a", [1; 3 * RESPONSE_QUEUE_BYTES]));
    let fetch_the_entry = || engine.start_log_fetch(1..=1, /* bytes_max */ MIB);
    let fills_the_queue = fetch_the_entry();
    engine.run_until_idle();

    let rejected = fetch_the_entry();
    // The first response alone overfills the queue. Given too small a buffer, `take_responses`
    // leaves that response queued, and returns its size.
    let output = engine.take_responses(&mut [0; 20]);
    assert!(matches!(output, NeedsBytes(bytes) if bytes > 2 * RESPONSE_QUEUE_BYTES));
    assert_eq!(
        engine.take_request_outcomes(),
        [
            (fills_the_queue, Ok(())),
            (rejected, Err(ErrorCode::Overloaded))
        ]
    );

    // Taking the outcomes has emptied the queue.
    assert!(engine.await_response(fetch_the_entry()).is_ok());
}

#[test]
fn pending_requests_count_towards_the_response_limit() {
    let mut engine = engine_with_small_response_queue();
    engine.append_and_apply(put("a", "1"));
    // Until it completes, the fetch reserves `bytes_max` bytes of the queue.
    let pending_fetch =
        engine.start_log_fetch(1..=1, /* bytes_max */ 2 * RESPONSE_QUEUE_BYTES);

    let scan = engine.start_scan(ScanAt::CurrentState);
    assert_eq!(
        engine.take_request_outcomes(),
        [(scan, Err(ErrorCode::Overloaded))]
    );

    assert!(engine.await_response(pending_fetch).is_ok());
    assert!(engine.scan_first_two_keys(ScanAt::CurrentState).is_ok());
}

#[test]
fn log_entries_are_read_while_scans_fill_the_response_queue() {
    let mut engine = engine_with_small_response_queue();
    engine.append_and_apply(put("a", [1; RESPONSE_QUEUE_BYTES]));
    let fills_the_queue = engine.start_scan(ScanAt::CurrentState);
    engine.run_until_idle();

    let rejected = engine.start_scan(ScanAt::CurrentState);
    let fetch = engine.start_log_fetch(1..=1, /* bytes_max */ MIB);
    assert_eq!(
        engine.take_request_outcomes(),
        [
            (fills_the_queue, Ok(())),
            (rejected, Err(ErrorCode::Overloaded))
        ]
    );
    assert!(engine.await_response(fetch).is_ok());
}

/// A cache lookup looks for one key in RocksDB's memtables and block cache.
#[test]
fn a_cache_lookup_never_reads_the_disk() {
    let mut engine = engine_with_keys_only_on_disk(3);
    assert_eq!(
        engine.look_up_in_cache(key(1)),
        CacheLookup::CannotAnswerFromMemory
    );

    engine.append_and_apply(put(key(1), "12345").delete(key(2).as_bytes()));
    assert_eq!(
        engine.look_up_in_cache(key(1)),
        CacheLookup::Found(b"12345".to_vec())
    );
    assert_eq!(
        engine.look_up_in_cache_with_buffer(key(1), &mut [0; 3]),
        CacheLookup::NeedsBufferOf(CACHED_HEADER_BYTES + b"12345".len())
    );
    assert_eq!(engine.look_up_in_cache(key(2)), CacheLookup::Absent);
}

/// Several callers can share one engine, each through its own handle. Applying an entry with
/// `KeepResults` queues its *result* (the replies to its commands) for the handle that asked.
#[test]
fn each_handle_gets_only_its_own_responses_and_results() {
    let mut first_handle = TestEngine::in_memory();
    let second_handle = first_handle.second_handle();
    first_handle.append_durably(put("a", "1"));
    first_handle.append_durably(put("b", "2"));
    let handles_and_their_indexes = [(&first_handle, 1), (&second_handle, 2)];

    for (handle, index) in handles_and_their_indexes {
        handle.start_apply_up_to(index, KeepResults);
        handle.start_log_fetch(index..=index, /* bytes_max */ MIB);
    }
    first_handle.run_until_idle(); // Does the background work of both handles.

    for (handle, index) in handles_and_their_indexes {
        assert_eq!(handle.take_indexes_of_results(), [index]);
        let responses = handle.take_all_responses();
        assert_eq!(responses.len(), 1);
        assert_eq!(indexes_of(responses[0].outcome.as_ref().unwrap()), [index]);
    }
}

#[test]
fn closing_the_engine_through_one_handle_closes_it_for_all() {
    let first_handle = TestEngine::in_memory();
    let mut second_handle = first_handle.second_handle();
    first_handle.close();

    assert_eq!(
        error_code(second_handle.submit_vote_in_term(1)),
        ErrorCode::Closed
    );
    assert!(second_handle.poll().has_failed);
    assert_eq!(second_handle.failure().unwrap().code, ErrorCode::Closed);
}

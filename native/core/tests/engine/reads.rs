//! Reads, scans, log fetches and their limits. A key in memory is read synchronously. Other keys
//! are read later from the same RocksDB snapshot, and returned through the response queue.
//!
//! Each request has a *tag*, an id that the caller chooses and that the response repeats. A *frame*
//! is one read request with its tag. With `memory_options`, the engine has no threads and works
//! only in `step` or `run_until_idle`.

use eraft_core::engine::{Engine, EngineHandle, ErrorCode, Options, ReadOutcome};
use eraft_core::record;

use crate::support::batches::{
    Batch, GROUP, LogBuilder, ScanRequest, decode_read_result, decode_scan_page, encode_read_batch,
};
use crate::support::engines::*;

/// The status of a successful response.
const SUCCESS: u32 = 0;

// Special values of a scan's `snapshot`. Any other value is the id of a pinned snapshot.
const CURRENT_STATE: u64 = 0;
const NEW_SNAPSHOT: u64 = 1;

struct Response {
    tag: u32,
    status: u32,
    bytes: Vec<u8>,
}

fn drain_responses(handle: &EngineHandle) -> Vec<Response> {
    take_responses(handle)
        .into_iter()
        .map(|(tag, status, bytes)| Response { tag, status, bytes })
        .collect()
}

/// Applies and flushes records 1 to `count`, and reopens the engine so that its cache is empty.
/// Record n sets `key-000n` to `value-n`. Each record has two commands, and each command takes one
/// revision, so the next revision is `2 * count + 1`.
fn open_with_cold_cache(name: &str, count: u64) -> EngineHandle {
    let handle = open(memory_options(name)).unwrap();
    let mut log = LogBuilder::default();
    for n in 1..=count {
        // The filler values keep the test keys out of the blocks that are read at startup.
        let filler = Batch::new().put(format!("filler-{n}").as_bytes(), &[n as u8; 8_192]);
        submit(&handle, &mut log, &[put(n, n), filler]).unwrap();
    }
    run_until_idle(&handle);
    handle
        .apply(GROUP, count, /* want_results */ false)
        .unwrap();
    run_until_idle(&handle);
    close(handle);
    open(memory_options(name)).unwrap()
}

#[test]
fn an_uncached_read_completes_later_from_the_same_read_snapshot() {
    let handle = open_with_cold_cache(&disk_name("cold"), 20);
    // Continues the log after the 20 records, which took revisions 1 to 40.
    let mut log = LogBuilder {
        index: 20,
        next_revision: 41,
        ..LogBuilder::default()
    };
    submit(&handle, &mut log, &[put(100, 1)]).unwrap();
    run_until_idle(&handle);
    handle.apply(GROUP, 21, /* want_results */ false).unwrap();
    let frames = [
        frame(1, &encode_read_batch(&[b"key-0003"], /* keys only */ false)),
        frame(2, &encode_read_batch(&[b"key-0100"], /* keys only */ false)),
    ]
    .concat();
    let mut buffer = vec![0; MIB];
    let outcome = handle.read(GROUP, &frames, &mut buffer).unwrap();
    assert!(
        matches!(outcome, ReadOutcome::Written(bytes) if bytes > 0),
        "{outcome:?}"
    );
    // `Written` counts the bytes in `buffer`. Each result there starts with its length and its tag.
    // Length 0 means that the result comes later, through the response queue.
    let u32_at = |at: usize| u32::from_le_bytes(buffer[at..at + 4].try_into().unwrap());
    assert_eq!(
        (u32_at(0), u32_at(4)),
        (0, 1),
        "the read of the key on disk is deferred"
    );
    assert!(
        u32_at(8) > 0,
        "the key in the memtable is read synchronously"
    );
    assert_eq!(u32_at(12), 2);
    // A write that is applied after the read began is not in its read snapshot.
    submit(&handle, &mut log, &[put(3, 999)]).unwrap();
    step_wal_only(&handle);
    handle.apply(GROUP, 22, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    let responses = drain_responses(&handle);
    assert_eq!(responses.len(), 1);
    assert_eq!((responses[0].tag, responses[0].status), (1, SUCCESS));
    let (revision, entries) = decode_read_result(&responses[0].bytes);
    assert_eq!(revision, 41);
    assert_eq!(
        entries[0].as_ref().unwrap().value,
        Some(b"value-3".to_vec())
    );
    assert_eq!(value(&handle, 3), Some(b"value-999".to_vec()));
}

/// Steps only until the WAL queue is empty. WAL writes have priority, so queued reads stay queued.
fn step_wal_only(handle: &EngineHandle) {
    while handle.poll().queued_bytes > 0 {
        assert!(handle.step().unwrap());
    }
}

#[test]
fn a_read_serves_only_the_frames_that_fit_the_buffer() {
    let handle = open(memory_options(&disk_name("little"))).unwrap();
    let mut log = LogBuilder::default();
    submit(&handle, &mut log, &[put(1, 1)]).unwrap();
    run_until_idle(&handle);
    handle.apply(GROUP, 1, /* want_results */ false).unwrap();
    let frames = [
        frame(1, &encode_read_batch(&[b"key-0001"], /* keys only */ false)),
        frame(2, b"garbage."),
    ]
    .concat();
    let ReadOutcome::NeedsBytes(bytes) = handle.read(GROUP, &frames, &mut [0; 10]).unwrap() else {
        panic!("the response should not fit into 10 bytes")
    };
    let mut buffer = vec![0; bytes];
    assert_eq!(
        handle.read(GROUP, &frames, &mut buffer).unwrap(),
        ReadOutcome::Written(bytes),
        "only the first frame fits"
    );
    assert!(drain_responses(&handle).is_empty());
    // The invalid second frame adds only an 8-byte header. Its error goes to the response queue.
    buffer.resize(MIB, 0);
    assert_eq!(
        handle.read(GROUP, &frames, &mut buffer).unwrap(),
        ReadOutcome::Written(bytes + 8)
    );
    let responses = drain_responses(&handle);
    assert_eq!(responses.len(), 1);
    assert_eq!(
        (responses[0].tag, responses[0].status),
        (2, u32::from(ErrorCode::BadRequest.wire_code()))
    );
    assert!(
        !responses[0].bytes.is_empty(),
        "an error response has a message"
    );
    // Cuts the input inside the header of the second frame, and then of the first.
    for length in [frames.len() - 9, 5] {
        assert_eq!(
            error_code(handle.read(GROUP, &frames[..length], &mut buffer)),
            ErrorCode::BadRequest,
            "truncated to {length} bytes"
        );
    }
}

#[test]
fn synchronous_reads_are_bounded_by_the_buffer_size() {
    let handle = open(memory_options(&disk_name("pieces"))).unwrap();
    let mut log = LogBuilder::default();
    submit(
        &handle,
        &mut log,
        &[Batch::new().put(b"large", &[1; 10_000])],
    )
    .unwrap();
    run_until_idle(&handle);
    handle.apply(GROUP, 1, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    let request = frame(1, &encode_read_batch(&[b"large"], /* keys only */ false));
    let mut buffer = vec![0; 35_000];
    let outcome = handle
        .read(GROUP, &request.repeat(1_000), &mut buffer)
        .unwrap();
    assert!(
        matches!(outcome, ReadOutcome::Written(bytes) if (30_000..35_000).contains(&bytes)),
        "{outcome:?}"
    );
}

#[test]
fn a_scan_reads_from_its_pinned_snapshot_until_it_is_closed() {
    let handle = open_with_cold_cache(&disk_name("scan"), 10);
    // Reads one page. `NEW_SNAPSHOT` pins a RocksDB snapshot, and the page carries its id.
    let scan = |tag, snapshot| {
        handle
            .scan(
                GROUP,
                tag,
                &ScanRequest {
                    limit: 4,
                    snapshot,
                    ..ScanRequest::default()
                }
                .encode(),
            )
            .unwrap();
        run_until_idle(&handle);
        drain_responses(&handle).pop().expect("a response")
    };
    let Response { tag, status, bytes } = scan(/* tag */ 1, NEW_SNAPSHOT);
    assert_eq!((tag, status), (1, SUCCESS));
    let page = decode_scan_page(&bytes);
    assert!(page.more && page.snapshot > NEW_SNAPSHOT && page.keys().len() == 4);
    let mut log = LogBuilder {
        index: 10,
        next_revision: 21,
        ..LogBuilder::default()
    };
    submit(&handle, &mut log, &[Batch::new().delete(b"filler-1")]).unwrap();
    run_until_idle(&handle);
    handle.apply(GROUP, 11, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    assert_eq!(
        decode_scan_page(&scan(2, page.snapshot).bytes).keys()[0],
        b"filler-1"
    );
    assert_eq!(
        decode_scan_page(&scan(3, CURRENT_STATE).bytes).keys()[0],
        b"filler-10"
    );
    handle.close_scan_snapshot(page.snapshot).unwrap();
    assert_eq!(
        scan(4, page.snapshot).status,
        u32::from(ErrorCode::SnapshotLost.wire_code())
    );
    handle.scan(GROUP, /* tag */ 5, b"garbage").unwrap();
    run_until_idle(&handle);
    assert_eq!(
        drain_responses(&handle)[0].status,
        u32::from(ErrorCode::BadRequest.wire_code())
    );
}

#[test]
fn an_idle_scan_snapshot_expires() {
    let handle = open_with_cold_cache(&disk_name("idle"), 3);
    // Sets the engine's simulated clock, in ms.
    handle.set_now(10_000).unwrap();
    handle
        .scan(
            GROUP,
            /* tag */ 1,
            &ScanRequest {
                limit: 1,
                snapshot: NEW_SNAPSHOT,
                ..ScanRequest::default()
            }
            .encode(),
        )
        .unwrap();
    run_until_idle(&handle);
    let snapshot_id = decode_scan_page(&drain_responses(&handle)[0].bytes).snapshot;
    // The idle timeout in these tests is 1,000 ms.
    handle.set_now(11_500).unwrap();
    handle
        .scan(
            GROUP,
            /* tag */ 2,
            &ScanRequest {
                snapshot: snapshot_id,
                ..ScanRequest::default()
            }
            .encode(),
        )
        .unwrap();
    run_until_idle(&handle);
    assert_eq!(
        drain_responses(&handle)[0].status,
        u32::from(ErrorCode::SnapshotLost.wire_code())
    );
}

#[test]
fn log_records_are_read_from_memory_or_fetched_from_disk() {
    // `read_tail` reads only the records that are in memory. `fetch_records` reads from disk.
    let name = disk_name("records");
    let handle = open_with_cold_cache(&name, 30);
    let mut buffer = vec![0; MIB];
    assert_eq!(
        handle
            .read_tail(
                GROUP,
                /* from */ 1,
                /* to */ 30,
                /* bytes_max */ MIB,
                &mut buffer
            )
            .unwrap(),
        0,
        "no records are in memory after a restart"
    );
    handle
        .fetch_records(
            GROUP, /* from */ 5, /* to */ 9, /* bytes_max */ 100_000,
            /* tag */ 7,
        )
        .unwrap();
    // A fetch returns at least one record, even if it exceeds the byte limit.
    handle
        .fetch_records(GROUP, 5, 30, /* bytes_max */ 1, /* tag */ 8)
        .unwrap();
    // This range is beyond the end of the log.
    handle
        .fetch_records(GROUP, 31, 40, 100_000, /* tag */ 9)
        .unwrap();
    run_until_idle(&handle);
    let responses = drain_responses(&handle);
    let indexes = |bytes: &[u8]| -> Vec<u64> {
        record::records(bytes)
            .map(|r| r.unwrap().header().index)
            .collect()
    };
    assert_eq!(
        (responses[0].tag, indexes(&responses[0].bytes)),
        (7, vec![5, 6, 7, 8, 9])
    );
    assert_eq!(
        (responses[1].tag, indexes(&responses[1].bytes)),
        (8, vec![5])
    );
    assert_eq!(
        (responses[2].tag, responses[2].status),
        (9, u32::from(ErrorCode::BadRequest.wire_code()))
    );
    let mut log = LogBuilder {
        index: 30,
        next_revision: 61,
        ..LogBuilder::default()
    };
    submit(&handle, &mut log, &[put(1, 2)]).unwrap();
    submit(&handle, &mut log, &[put(1, 3)]).unwrap();
    let needed = handle
        .read_tail(GROUP, 31, 32, MIB, &mut buffer[..8])
        .unwrap();
    // A result of -n means that the buffer needs n bytes.
    assert!(needed < 0);
    assert_eq!(
        handle.read_tail(GROUP, 31, 32, MIB, &mut buffer).unwrap(),
        -needed
    );
    assert_eq!(indexes(&buffer[..-needed as usize]), [31, 32]);
}

#[test]
fn a_full_response_queue_rejects_new_requests() {
    let options = Options {
        responses_bytes_max: 1000,
        ..memory_options(&disk_name("bounded"))
    };
    let handle = open(options).unwrap();
    let mut log = LogBuilder::default();
    submit(&handle, &mut log, &[Batch::new().put(b"k", &[1; 2000])]).unwrap();
    run_until_idle(&handle);
    // Fetches the log range 1..=1, up to 1 MiB. This one response overfills the queue.
    handle.fetch_records(GROUP, 1, 1, MIB, /* tag */ 1).unwrap();
    run_until_idle(&handle);
    handle.fetch_records(GROUP, 1, 1, MIB, /* tag */ 2).unwrap();
    // The buffer is too small, so the method returns -n, where n is the size that it needs.
    let needed = handle.take_responses(&mut [0; 20]);
    assert!(needed < -2000, "{needed}");
    let responses = drain_responses(&handle);
    assert_eq!(
        responses
            .iter()
            .map(|response| (response.tag, response.status))
            .collect::<Vec<_>>(),
        [
            (1, SUCCESS),
            (2, u32::from(ErrorCode::Overloaded.wire_code()))
        ]
    );
    handle.fetch_records(GROUP, 1, 1, MIB, /* tag */ 3).unwrap();
    run_until_idle(&handle);
    assert_eq!(
        drain_responses(&handle)[0].status,
        SUCCESS,
        "the queue has space again"
    );
}

#[test]
fn pending_requests_count_towards_the_response_limit() {
    let options = Options {
        responses_bytes_max: 1000,
        ..memory_options(&disk_name("requests"))
    };
    let handle = open(options).unwrap();
    let mut log = LogBuilder::default();
    submit(&handle, &mut log, &[put(1, 1)]).unwrap();
    run_until_idle(&handle);
    handle.apply(GROUP, 1, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    // The pending fetch reserves its byte limit of 2,000, which exceeds `responses_bytes_max`.
    handle
        .fetch_records(GROUP, 1, 1, 2000, /* tag */ 1)
        .unwrap();
    handle
        .scan(GROUP, /* tag */ 2, &ScanRequest::default().encode())
        .unwrap();
    let responses = drain_responses(&handle);
    assert_eq!(responses.len(), 1);
    assert_eq!(
        (responses[0].tag, responses[0].status),
        (2, u32::from(ErrorCode::Overloaded.wire_code()))
    );
    run_until_idle(&handle);
    assert_eq!(drain_responses(&handle)[0].tag, 1);
    handle
        .scan(GROUP, /* tag */ 3, &ScanRequest::default().encode())
        .unwrap();
    run_until_idle(&handle);
    assert_eq!(drain_responses(&handle)[0].status, SUCCESS);
}

#[test]
fn a_cached_read_never_reads_the_disk() {
    let handle = open_with_cold_cache(&disk_name("peek"), 3);
    // `get_cached` returns the value's length or one of these negative statuses.
    const NOT_FOUND: i64 = -1;
    const NEEDS_DISK: i64 = -2;
    let needs_buffer_of = |bytes: i64| -3 - bytes;
    let mut buffer = [0; 64];
    assert_eq!(
        handle.get_cached(GROUP, b"key-0001", &mut buffer).unwrap(),
        NEEDS_DISK
    );
    let mut log = LogBuilder {
        index: 3,
        next_revision: 7,
        ..LogBuilder::default()
    };
    submit(
        &handle,
        &mut log,
        &[put(1, 5), Batch::new().delete(b"key-0002")],
    )
    .unwrap();
    run_until_idle(&handle);
    handle.apply(GROUP, 4, /* want_results */ false).unwrap();
    assert_eq!(
        handle.get_cached(GROUP, b"key-0001", &mut buffer).unwrap(),
        7
    );
    assert_eq!(&buffer[..7], b"value-5");
    assert_eq!(
        handle
            .get_cached(GROUP, b"key-0001", &mut buffer[..3])
            .unwrap(),
        needs_buffer_of(7)
    );
    assert_eq!(
        handle.get_cached(GROUP, b"key-0002", &mut buffer).unwrap(),
        NOT_FOUND
    );
}

#[test]
fn each_handle_gets_only_its_own_responses_and_results() {
    let one = open(memory_options(&disk_name("two"))).unwrap();
    // A second handle to the same engine, which is looked up by its token.
    let two = EngineHandle::new(
        Engine::find(one.engine().token()).unwrap(),
        /* no notification */ None,
    )
    .unwrap();
    let mut log = LogBuilder::default();
    submit(&one, &mut log, &[put(1, 1)]).unwrap();
    submit(&one, &mut log, &[put(2, 2)]).unwrap();
    run_until_idle(&one);
    // With `want_results`, an entry's replies are queued for the handle that called `apply`.
    one.apply(GROUP, 1, /* want_results */ true).unwrap();
    two.apply(GROUP, 2, /* want_results */ true).unwrap();
    one.fetch_records(GROUP, 1, 1, MIB, /* tag */ 1).unwrap();
    two.fetch_records(GROUP, 2, 2, MIB, /* tag */ 1).unwrap();
    run_until_idle(&one);
    for (handle, index) in [(&one, 1), (&two, 2)] {
        assert_eq!(
            take_results(handle)
                .iter()
                .map(|(index, ..)| *index)
                .collect::<Vec<_>>(),
            [index]
        );
        let responses = drain_responses(handle);
        assert_eq!(responses.len(), 1);
        assert_eq!(
            record::parse(&responses[0].bytes).unwrap().header().index,
            index
        );
    }
    one.engine().close(/* flush */ true);
    assert_eq!(
        error_code(two.submit(&[], hard_state(/* term */ 1, /* vote */ 1, /* commit */ 0))),
        ErrorCode::Closed
    );
    assert_eq!(two.poll().failure_code, ErrorCode::Closed.wire_code());
}

//! Reads and log entries whose rows are not in memory. An engine with threads prefetches those rows
//! in parallel, and a stepped engine does not. The outcome must be the same.

use std::collections::BTreeMap;

use eraft_core::engine::Output;

use crate::support::batches::{Batch, GROUP, Reply};
use crate::support::data_dirs::DataDir;
use crate::support::engine_requests::{
    READ_HEADER_BYTES, ReadData, read_request, send_reads, with_read_header,
};
use crate::support::stores::incompressible_bytes;
use crate::support::test_engine::ResultMode::KeepResults;
use crate::support::test_engine::{TestEngine, key, put};

const KEY_COUNT: u64 = 300;

/// Every fiftieth value is large enough to be stored in two parts.
fn stored_value(number: u64) -> Vec<u8> {
    let length = if number.is_multiple_of(50) {
        20_000
    } else {
        1_000
    };
    incompressible_bytes(/* seed */ number, length)
}

/// Returns a closed directory, so that the next engine starts with empty caches.
fn cold_dir() -> DataDir {
    let mut engine = DataDir::in_memory().with_large_wal_segments().open();
    engine.append_and_apply(Batch::each(0..KEY_COUNT, |batch, n| {
        batch.put(key(n).as_bytes(), &stored_value(n))
    }));
    engine.close_and_get_dir()
}

/// Returns numbers in no particular order. Those from `KEY_COUNT` on are of absent keys.
fn scattered(first: u64, count: u64) -> impl Iterator<Item = u64> {
    (first..first + count).map(|n| n * 37 % (KEY_COUNT + 20))
}

#[test]
fn a_read_from_memory_answers_a_miss_with_only_a_header_and_no_response() {
    let mut engine = cold_dir().open();
    engine.append_and_apply(put("cached", "1"));
    let requests = [read_request(7, &[key(151)]), read_request(8, &["cached"])].concat();
    let mut buffer = vec![0; 1024];

    let output = engine.read_from_memory(GROUP, &requests, &mut buffer);

    let Ok(Output::Written(length)) = output else {
        panic!("the answers must fit in the buffer")
    };
    let (miss, hit) = buffer[..length].split_at(READ_HEADER_BYTES);
    assert_eq!(miss, with_read_header(7, &[]));
    assert_eq!(
        ReadData::decode(&hit[READ_HEADER_BYTES..])
            .first_value()
            .unwrap(),
        "1"
    );
    engine.run_until_idle();
    assert!(!engine.has_response());
}

#[test]
fn concurrent_batches_with_many_misses_return_their_values_in_order() {
    let engine = cold_dir().with_threads().open();
    let numbers_of = |request_id: u32| scattered(u64::from(request_id) * 90, 100);
    let request = |id| read_request(id, &Vec::from_iter(numbers_of(id).map(key)));
    let answers = send_reads(&engine, GROUP, &Vec::from_iter((0..4).flat_map(request)));
    assert!(answers.iter().all(|answer| answer.data.is_none()));

    let mut responses = BTreeMap::new();
    while responses.len() < answers.len() {
        engine.wait_until(|| engine.has_response());
        for response in engine.take_all_responses() {
            assert!(
                responses
                    .insert(response.request_id, response.outcome.unwrap())
                    .is_none()
            );
        }
    }
    for (id, body) in responses {
        let expected = numbers_of(id).map(|n| (n < KEY_COUNT).then(|| stored_value(n)));
        assert!(
            ReadData::decode(&body).values() == Vec::from_iter(expected),
            "request {id}"
        );
    }
}

#[test]
fn closing_the_engine_ends_reads_that_are_being_prefetched() {
    let engine = cold_dir().with_threads().open();
    let keys = Vec::from_iter(scattered(0, KEY_COUNT).map(key));
    send_reads(&engine, GROUP, &read_request(1, &keys).repeat(8));
    // Opening fails if a queued row still keeps RocksDB open.
    assert_eq!(engine.restart().applied_index(), 1);
}

/// Applies entries whose commands read cold rows, and change rows that later entries read.
fn apply_conditional_writes(engine: &mut TestEngine) -> Vec<Vec<Reply>> {
    let mut replies = Vec::new();
    // The second round is appended while prefetching is active.
    for round in 0..2 {
        for entry in 0..40 {
            engine.append_durably(Batch::each(
                scattered(round * 150 + entry * 7, 10),
                |batch, n| {
                    let key = key(n).into_bytes();
                    match (n + entry) % 3 {
                        0 => batch
                            .transaction(|t| t.if_revision_is(&key, n + 1).put(&key, b"swapped")),
                        1 => batch.append_to_value(&key, b"suffix"),
                        _ => batch.delete_returning_previous(&key),
                    }
                },
            ));
        }
        let last_index = engine.last_log_index();
        engine.start_apply_up_to(last_index, KeepResults);
        engine.step_to_idle_or_wait_until(|| engine.applied_index() == last_index);
        replies.extend(
            engine
                .take_entry_results()
                .into_iter()
                .map(|result| result.replies),
        );
    }
    replies
}

#[test]
fn prefetching_changes_neither_results_nor_the_state() {
    let (mut plain, mut prefetching) = (cold_dir().open(), cold_dir().with_threads().open());
    let expected = apply_conditional_writes(&mut plain);
    assert_eq!(expected.len(), 80);

    assert!(apply_conditional_writes(&mut prefetching) == expected);
    assert_eq!(prefetching.state_hash(), plain.state_hash());
    // The flag is set only while entries are prefetched, which a stepped engine never does.
    assert!(!plain.poll().is_apply_reading_disk);
}

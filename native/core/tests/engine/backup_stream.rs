//! A backup stream yields the state at the time it was opened, in the format of a Raft snapshot
//! file. It is independent of any archive that the engine is creating.

use eraft_core::engine::{EngineError, ErrorCode};
use eraft_core::snapshot::snapshot_name;

use crate::support::batches::GROUP;
use crate::support::data_dirs::DataDir;
use crate::support::engines::error_code;
use crate::support::snapshot_files::parse_snapshot;
use crate::support::stores::incompressible_bytes;
use crate::support::test_engine::{TestEngine, key, put};

/// The engine's fixed limit.
const OPEN_STREAMS_MAX: usize = 8;

/// Each entry writes 50 KB. One step produces about 256 KiB of a snapshot or stream, so the data of
/// 20 entries takes several steps.
fn apply_large_entries(engine: &mut TestEngine, count: u64) {
    for _ in 0..count {
        let index = engine.last_log_index() + 1;
        engine.append_durably(put(
            key(index),
            incompressible_bytes(/* seed */ index, 50_000),
        ));
    }
    engine.apply_whole_log();
}

fn engine_with_large_entries(count: u64) -> TestEngine {
    let mut engine = DataDir::in_memory().with_large_wal_segments().open();
    apply_large_entries(&mut engine, count);
    engine
}

/// Returns the stream's id.
fn open_stream(engine: &TestEngine) -> Result<u32, EngineError> {
    // Any other value would be the id of a point-in-time view that was taken earlier.
    const AT_CURRENT_STATE: Option<u64> = None;
    let response = engine
        .request_and_wait(|request_id| engine.open_stream(GROUP, AT_CURRENT_STATE, request_id))?;
    Ok(u32::from_le_bytes(response.try_into().unwrap()))
}

fn open_streams(engine: &TestEngine, count: usize) -> Vec<u32> {
    (0..count).map(|_| open_stream(engine).unwrap()).collect()
}

fn read_chunk(engine: &TestEngine, stream: u32) -> Result<Vec<u8>, EngineError> {
    engine.request_and_wait(|request_id| engine.read_stream(stream, request_id))
}

fn read_to_end(engine: &TestEngine, stream: u32) -> Vec<u8> {
    let chunks = std::iter::repeat_with(|| read_chunk(engine, stream).unwrap());
    Vec::from_iter(chunks.take_while(|chunk| !chunk.is_empty())).concat()
}

#[test]
fn a_stream_contains_the_state_at_the_time_it_was_opened() {
    let mut engine = engine_with_large_entries(20);
    engine.start_archive();
    assert!(engine.step().unwrap());
    let is_archive_complete = engine.has_response();
    assert!(!is_archive_complete);

    apply_large_entries(&mut engine, 1);
    let stream_at_index_21 = open_stream(&engine).unwrap();
    let mut backup_at_index_21 = read_chunk(&engine, stream_at_index_21).unwrap();
    apply_large_entries(&mut engine, 20);
    let stream_at_index_41 = open_stream(&engine).unwrap();
    backup_at_index_21.extend(read_to_end(&engine, stream_at_index_21));
    let backup_at_index_41 = read_to_end(&engine, stream_at_index_41);

    assert_eq!(parse_snapshot(&backup_at_index_21).header.index, 21);
    assert_eq!(parse_snapshot(&backup_at_index_41).header.index, 41);
    // The engine has finished the archive while it served the streams.
    assert_eq!(engine.dir.archive_files(), [snapshot_name((GROUP, 20, 1))]);
}

#[test]
fn a_stream_cannot_be_opened_before_an_entry_is_applied() {
    assert_eq!(
        error_code(open_stream(&TestEngine::in_memory())),
        ErrorCode::BadRequest
    );
}

#[test]
fn streams_are_limited_in_number_and_released_when_closed() {
    let engine = engine_with_large_entries(1);
    let streams = open_streams(&engine, OPEN_STREAMS_MAX);
    assert_eq!(error_code(open_stream(&engine)), ErrorCode::Overloaded);

    assert!(
        engine.try_open_snapshot(GROUP).is_ok(),
        "backups must not keep a replica from catching up"
    );

    let closed_stream = streams[3];
    engine.close_stream(closed_stream);
    assert!(open_stream(&engine).is_ok());
    // Closing the stream has released the RocksDB snapshot from which it read.
    assert_eq!(
        error_code(read_chunk(&engine, closed_stream)),
        ErrorCode::SnapshotLost
    );
}

/// Several callers can share one engine, each through its own handle.
#[test]
fn dropping_a_handle_closes_its_streams() {
    let engine = engine_with_large_entries(1);
    open_streams(&engine, OPEN_STREAMS_MAX - 1);
    let second_handle = engine.second_handle();
    let abandoned_stream_id = open_stream(&second_handle).unwrap();
    assert_eq!(error_code(open_stream(&engine)), ErrorCode::Overloaded);

    drop(second_handle);
    let new_stream_id = open_stream(&engine).expect("there is room for a stream again");
    assert_ne!(new_stream_id, abandoned_stream_id);
}

/// There is no assertion: if the streams blocked the shutdown, this test would hang.
#[test]
fn open_streams_do_not_block_a_shutdown() {
    let engine = engine_with_large_entries(1);
    open_streams(&engine, OPEN_STREAMS_MAX);
    engine.close_without_flush();
}

/// A backup can take hours, so the engine alternates between its reads and other snapshot work. The
/// archive stands for all such work, which includes installs and replica removals.
#[test]
fn a_busy_backup_stream_does_not_starve_an_archive() {
    let engine = engine_with_large_entries(20);
    let stream = open_stream(&engine).unwrap();
    engine.start_archive();
    // A stream read is waiting at every step, so the archive completes only if the two take turns.
    let more_steps_than_the_archive_needs = 30;
    for _ in 0..more_steps_than_the_archive_needs {
        engine.start_request(|request_id| engine.read_stream(stream, request_id));
        engine.step().unwrap();
    }
    assert_eq!(engine.dir.archive_files(), [snapshot_name((GROUP, 20, 1))]);
}

#[test]
fn a_pinned_state_keeps_its_configuration_after_later_ones_are_applied() {
    const SNAPSHOT_ID: u64 = 1;
    let mut engine = DataDir::in_memory().open();
    engine.append_and_apply(put("a", "1"));
    engine.save_conf(GROUP, /* index */ 1, b"pinned").unwrap();
    engine.pin_cross_shard_snapshot(SNAPSHOT_ID, GROUP).unwrap();
    for index in 2..=3 {
        engine.append_and_apply(put("a", "2"));
        engine.save_conf(GROUP, index, b"later").unwrap();
    }

    let response = engine.request_and_wait(|id| engine.open_stream(GROUP, Some(SNAPSHOT_ID), id));
    let stream = u32::from_le_bytes(response.unwrap().try_into().unwrap());

    let header = parse_snapshot(&read_to_end(&engine, stream)).header;
    assert_eq!(header.conf, Some((1, b"pinned".to_vec())));
}

//! Some errors *fail* the storage engine, which stops it until a restart: unknown entry kinds, disk
//! errors and panics. Others only reject one request: overload and invalid input.
//!
//! A failed engine rejects further work with `ErrorCode::Failed`, and `failure` returns the
//! original error.

use std::sync::atomic::{AtomicBool, Ordering};

use eraft_core::engine::{Cause, ErrorCode};
use eraft_core::record::KIND_NOOP;
use eraft_core::sys::Fault;

use crate::support::batches::GROUP;
use crate::support::data_dirs::DataDir;
use crate::support::engines::{assert_error, error_code};
use crate::support::test_engine::ResultMode::KeepResults;
use crate::support::test_engine::{TestEngine, put};

#[track_caller]
fn assert_rejects_wal_writes(engine: &mut TestEngine) {
    let wal_write = engine.submit_vote_in_term(2);
    assert_eq!(error_code(wal_write), ErrorCode::Failed);
}

#[test]
fn an_unknown_entry_kind_fails_the_engine_and_stays_in_the_log() {
    const UNKNOWN_KIND: u8 = 99;
    let mut engine = TestEngine::in_memory();
    let first_index = engine.append_durably(put("a", "1"));
    let unknown_entry = engine.encode_next_entry_of_kind(UNKNOWN_KIND, /* payload */ b"");
    engine.submit_encoded(&unknown_entry).unwrap();
    let last_index = engine.append_durably(put("a", "2"));

    // `KeepResults` asks for the replies to the entries' commands, as a leader does.
    engine.start_apply_up_to(last_index, KeepResults);
    engine.run_until_idle();

    // The three entries are applied together, and the error names the first of them.
    let cause = Cause::ApplyFailed {
        group: GROUP,
        index: first_index,
    };
    assert_error(&engine.failure().unwrap(), ErrorCode::CannotApply, cause);
    assert!(engine.poll().has_failed);
    assert_rejects_wal_writes(&mut engine);
    assert_eq!(
        error_code(engine.try_start_apply_up_to(last_index, KeepResults)),
        ErrorCode::Failed
    );
    let (no_read_requests, mut buffer) = ([], [0; 64]);
    assert_eq!(
        error_code(engine.read(GROUP, &no_read_requests, &mut buffer)),
        ErrorCode::Failed
    );

    // A restart applies no entries by itself, so it does not run into the unknown one.
    let engine = engine.restart();
    assert_eq!(engine.recovered_state().log.last_index, last_index);
    assert!(!engine.has_failed());
}

#[test]
fn a_failed_wal_write_fails_the_engine() {
    let mut engine = TestEngine::in_memory();
    let wal_write = engine.submit_entry(put("a", "1"));
    engine.dir.fail_nth_file_operation_from_now(1, Fault::Error);
    engine.run_until_idle();

    assert!(!engine.is_durable(wal_write));
    assert_error(
        &engine.failure().unwrap(),
        ErrorCode::Failed,
        Cause::LogWriteFailed,
    );
    assert_rejects_wal_writes(&mut engine);
}

const PANIC_MESSAGE: &str = "injected panic";

/// Opens an engine in which the named thread panics when it first notifies the caller of progress.
fn engine_that_panics_in(thread_name: &'static str) -> TestEngine {
    let has_panicked = AtomicBool::new(false);
    // By default, the calling thread would apply small entries itself.
    let dir = DataDir::in_memory()
        .with_threads()
        .applying_only_on_the_apply_thread();
    dir.open_with_notification_callback(move || {
        if std::thread::current().name() == Some(thread_name)
            && !has_panicked.swap(true, Ordering::SeqCst)
        {
            panic!("{PANIC_MESSAGE}");
        }
    })
}

fn assert_fails_with_panic_in(mut engine: TestEngine, thread_name: &str) {
    engine.wait_until(|| engine.has_failed());
    let failure = engine.failure().unwrap();
    assert_eq!(failure.code, ErrorCode::Failed);
    assert!(failure.message.contains(thread_name), "{failure}");
    assert!(failure.message.contains(PANIC_MESSAGE), "{failure}");
    assert_rejects_wal_writes(&mut engine);
    engine.close();
}

#[test]
fn a_panic_in_the_apply_thread_fails_the_engine_but_not_the_process() {
    let mut engine = engine_that_panics_in("eraft-apply");
    let index = engine.append_durably(put("a", "1"));
    engine.start_apply_up_to(index, KeepResults);
    assert_fails_with_panic_in(engine, "eraft-apply");
}

#[test]
fn a_panic_in_a_read_thread_fails_the_engine_but_not_the_process() {
    let mut engine = engine_that_panics_in("eraft-read-0");
    engine.append_and_apply(put("a", "1"));
    // The engine notifies at most once between two polls. This poll lets the read thread notify.
    engine.poll();
    // The engine's only read thread serves this request for log entry 1.
    engine.start_log_fetch(1..=1, /* bytes_max */ 1000);
    assert_fails_with_panic_in(engine, "eraft-read-0");
}

#[test]
fn a_full_wal_queue_rejects_entries_but_accepts_votes() {
    let mut engine = DataDir::in_memory()
        .with_options(|options| options.queue_bytes_max = 1000)
        .open();
    // The limit applies to what is already queued, so this first entry may exceed it.
    engine.submit_entry(put("fills the queue", [0; 2000]));

    assert_eq!(
        error_code(engine.try_submit_entry(put("a", "1"))),
        ErrorCode::Overloaded
    );
    assert!(engine.submit_vote_in_term(1).is_ok());

    engine.run_until_idle();
    engine.append_and_apply(put("a", "1"));
    assert_eq!(engine.get("a").unwrap(), "1");
}

#[test]
fn invalid_entries_are_rejected_and_not_queued() {
    let mut engine = TestEngine::in_memory();
    let garbage = [1; 100];
    assert_eq!(
        error_code(engine.submit_encoded(&garbage)),
        ErrorCode::BadRequest
    );

    engine.leave_index_gap_before_next_entry(5);
    let entry_after_a_gap = engine.encode_next_entry_of_kind(KIND_NOOP, /* payload */ b"");
    assert_eq!(
        error_code(engine.submit_encoded(&entry_after_a_gap)),
        ErrorCode::BadRequest
    );

    // Nothing is waiting to be written to the WAL.
    assert_eq!(engine.poll().queued_bytes, 0);
    assert!(!engine.has_failed());
}

//! Errors that stop the whole storage engine (unknown record kinds, disk errors, panics), and
//! errors that only reject a request (overload, invalid input).
//!
//! A record is an encoded log entry. `put(k, v)` builds a write of "value-v" to key number k. With
//! `memory_options`, the engine has no threads and works only in `step` or `run_until_idle`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;

use eraft_core::engine::{Cause, Engine, EngineHandle, ErrorCode, Notify, Options};
use eraft_core::record::KIND_NOOP;

use crate::support::batches::{Batch, GROUP, LogBuilder};
use crate::support::engines::*;

const UNKNOWN_KIND: u8 = 99;

#[test]
fn an_unknown_record_kind_stops_apply_before_that_record() {
    let name = disk_name("kind");
    let handle = open(memory_options(&name)).unwrap();
    let mut log = LogBuilder::default();
    submit(&handle, &mut log, &[put(1, 1)]).unwrap();
    handle
        .submit(
            &log.raw_record(UNKNOWN_KIND, b"", /* command count */ 0),
            /* no hard state change */ Vec::new(),
        )
        .unwrap();
    submit(&handle, &mut log, &[put(1, 2)]).unwrap();
    run_until_idle(&handle);
    handle.apply(GROUP, 3, /* want_results */ true).unwrap();
    run_until_idle(&handle);
    let failure = handle.failure().expect("failed");
    // The cause names the first entry of the range that was being applied, not the faulty entry 2.
    let cause = Cause::ApplyFailed {
        group: GROUP,
        index: 1,
    };
    assert_error(&failure, ErrorCode::CannotApply, cause);
    assert_eq!(
        handle.poll().failure_code,
        ErrorCode::CannotApply.wire_code()
    );
    assert_eq!(
        error_code(handle.submit(&[], hard_state(/* term */ 2, /* vote */ 1, /* commit */ 0))),
        ErrorCode::Failed
    );
    assert_eq!(
        error_code(handle.apply(GROUP, 3, /* want_results */ true)),
        ErrorCode::Failed
    );
    // Reads are rejected too, even an empty one.
    let mut buffer = [0; 64];
    assert_eq!(
        error_code(handle.read(GROUP, &[], &mut buffer)),
        ErrorCode::Failed
    );
    close(handle);
    // After a restart, all acknowledged entries are still in the log, including the one that cannot
    // be applied.
    let handle = open(memory_options(&name)).unwrap();
    // `recovered` lists the Raft groups that were found on disk at startup.
    assert_eq!(handle.recovered()[0].log.last_index, 3);
    assert!(handle.failure().is_none());
}

#[test]
fn a_failed_wal_write_fails_the_engine() {
    use eraft_core::sys::Fault;
    let handle = open(memory_options(&disk_name("failed"))).unwrap();
    let mut log = LogBuilder::default();
    submit(&handle, &mut log, &[put(1, 1)]).unwrap();
    // Fail the next file operation, which is the WAL write.
    handle.engine().fail_operation(1, Fault::Error).unwrap();
    while handle.step().unwrap() {}
    // `durable_seq` is the number of the last submission that the WAL has synced.
    assert_eq!(handle.poll().durable_seq, 0, "nothing became durable");
    assert_eq!(handle.poll().failure_code, ErrorCode::Failed.wire_code());
    let failure = handle.failure().unwrap();
    assert_error(&failure, ErrorCode::Failed, Cause::LogWriteFailed);
    assert_eq!(
        error_code(handle.submit(&[], hard_state(/* term */ 2, /* vote */ 1, /* commit */ 0))),
        ErrorCode::Failed
    );
}

const PANIC_PAYLOAD: &str = "injected panic";

/// Returns a notification callback that panics the first time the named thread calls it.
fn notify_that_panics_in(thread: &'static str) -> (Notify, Receiver<()>) {
    let (send_notification, notifications) = notify_channel();
    let has_panicked = AtomicBool::new(false);
    let notify = move || {
        send_notification(); // Notify before panicking, or the test would wait forever.
        let current = std::thread::current();
        if current.name() == Some(thread) && !has_panicked.swap(true, Ordering::SeqCst) {
            panic!("{PANIC_PAYLOAD}");
        }
    };
    (Box::new(notify), notifications)
}

#[test]
fn a_panic_in_a_thread_fails_the_engine_but_not_the_process() {
    for thread in ["eraft-apply", "eraft-read-0"] {
        let (notify, notifications) = notify_that_panics_in(thread);
        let options = Options {
            // Apply nothing on the calling thread, so that the apply thread does the work.
            inline_bytes_max: 0,
            ..threaded_options(&disk_name("panic"))
        };
        let handle = EngineHandle::new(Engine::open(options).unwrap(), Some(notify)).unwrap();
        let mut log = LogBuilder::default();
        let (seq, index) = submit(&handle, &mut log, &[put(1, 1)]).unwrap();
        wait_notified(&handle, &notifications, || handle.poll().durable_seq >= seq);
        handle.apply(GROUP, index, /* want_results */ true).unwrap();
        if thread == "eraft-read-0" {
            wait_notified(&handle, &notifications, || {
                handle.applied(GROUP).unwrap() == index
            });
            // The engine notifies only once per poll, so poll to get the next notification.
            handle.poll();
            // Give the read thread some work: fetch entry 1 from disk.
            handle
                .fetch_records(
                    GROUP, /* from */ 1, /* to */ 1, /* bytes_max */ 1000,
                    /* request id */ 5,
                )
                .unwrap();
        }
        wait_notified(&handle, &notifications, || handle.poll().failure_code != 0);
        let failure = handle.failure().unwrap();
        assert_eq!(failure.code, ErrorCode::Failed);
        assert!(failure.message.contains(thread), "{failure}");
        assert!(failure.message.contains(PANIC_PAYLOAD), "{failure}");
        assert_eq!(
            error_code(handle.submit(&[], hard_state(/* term */ 2, /* vote */ 1, /* commit */ 0))),
            ErrorCode::Failed
        );
        close(handle);
    }
}

#[test]
fn a_full_wal_queue_rejects_records_but_accepts_votes() {
    let options = Options {
        queue_bytes_max: 1000,
        ..memory_options(&disk_name("queue"))
    };
    let handle = open(options).unwrap();
    let mut log = LogBuilder::default();
    // This record is accepted although it exceeds the limit, and fills the queue.
    submit(&handle, &mut log, &[Batch::new().put(b"k", &[0; 2000])]).unwrap();
    // A rejected submission still advances the builder's index, so save a copy to go back to.
    let log_before_rejection = log;
    assert_eq!(
        error_code(submit(&handle, &mut log, &[put(1, 1)])),
        ErrorCode::Overloaded
    );
    handle
        .submit(&[], hard_state(/* term */ 1, /* vote */ 1, /* commit */ 0))
        .unwrap();
    run_until_idle(&handle);
    log = log_before_rejection;
    submit(&handle, &mut log, &[put(1, 1)]).unwrap();
    run_until_idle(&handle);
    handle.apply(GROUP, 2, /* want_results */ false).unwrap();
    assert_eq!(value(&handle, 1), Some(b"value-1".to_vec()));
}

#[test]
fn invalid_records_are_rejected_and_not_queued() {
    let handle = open(memory_options(&disk_name("garbage"))).unwrap();
    assert_eq!(
        error_code(handle.submit(&[1; 100], Vec::new())),
        ErrorCode::BadRequest
    );
    // The next record has index 6, but the log is empty.
    let mut log_with_gap = LogBuilder {
        index: 5,
        ..LogBuilder::default()
    };
    let record = log_with_gap.raw_record(KIND_NOOP, b"", /* command count */ 0);
    assert_eq!(
        error_code(handle.submit(&record, Vec::new())),
        ErrorCode::BadRequest
    );
    assert_eq!(handle.poll().queued_bytes, 0);
    assert!(handle.failure().is_none());
}

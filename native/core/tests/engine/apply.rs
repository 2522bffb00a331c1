//! Log entries are applied once and in log order, inline (on the calling thread) or on the apply
//! thread, and their results keep that order.
//!
//! `apply` returns true if it has applied the entries inline, and false if it has queued them. With
//! `memory_options`, the engine has no threads and works only in `step` or `run_until_idle`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use eraft_core::engine::{Engine, EngineHandle, ErrorCode, Options};

use crate::support::batches::{Batch, GROUP, LogBuilder};
use crate::support::engines::*;
use crate::support::waiting::{HANG_TIMEOUT, wait_until};

#[test]
fn an_entry_is_not_applied_before_it_is_locally_durable() {
    let handle = open(memory_options(&disk_name("apply"))).unwrap();
    // `LogBuilder` assigns the log indexes. `put(k, v)` writes "value-v" to key number k.
    let mut log = LogBuilder::default();
    // `seq` numbers the submissions to the WAL, which reports the last durable one.
    let (seq, index) = submit(&handle, &mut log, &[put(1, 1)]).unwrap();
    assert!(handle.poll().durable_seq < seq);
    assert_eq!(
        error_code(handle.apply(GROUP, index, /* want_results */ true)),
        ErrorCode::BadRequest
    );
    run_until_idle(&handle);
    assert!(handle.poll().durable_seq >= seq);
    assert_eq!(
        error_code(handle.apply(GROUP, index + 1, /* want_results */ true)),
        ErrorCode::BadRequest
    );
    assert!(handle.apply(GROUP, index, /* want_results */ true).unwrap());
    assert!(
        handle.apply(GROUP, index, /* want_results */ true).unwrap(),
        "applying again does nothing"
    );
    // An entry's *result* holds the replies to its commands. With `want_results`, it is queued
    // until it is taken.
    assert_eq!(take_results(&handle).len(), 1);
    assert_eq!(handle.applied(GROUP).unwrap(), 1);
    // The revision counts the applied commands.
    assert_eq!(handle.revision(GROUP).unwrap(), 1);
}

#[test]
fn small_apply_batches_run_inline_and_large_ones_on_the_apply_thread() {
    let handle = open(memory_options(&disk_name("inline"))).unwrap();
    let mut log = LogBuilder::default();
    submit(
        &handle,
        &mut log,
        &[put(/* key */ 1, /* value */ 1), put(2, 2)],
    )
    .unwrap();
    // The test options allow at most 4,096 bytes inline.
    let (_, large) = submit(&handle, &mut log, &[Batch::new().put(b"large", &[1; 8000])]).unwrap();
    let (_, last) = submit(&handle, &mut log, &[put(1, 3)]).unwrap();
    run_until_idle(&handle);
    assert!(handle.apply(GROUP, 1, /* want_results */ true).unwrap());
    assert!(!handle.apply(GROUP, large, /* want_results */ true).unwrap());
    assert!(
        !handle.apply(GROUP, last, /* want_results */ true).unwrap(),
        "a small entry queued after a large one is not applied inline"
    );
    assert_eq!(handle.applied(GROUP).unwrap(), 1);
    run_until_idle(&handle);
    assert_eq!(handle.applied(GROUP).unwrap(), last);
    let results = take_results(&handle);
    let order: Vec<_> = results
        .iter()
        .map(|(index, group, replies)| (*index, *group, replies.len()))
        .collect();
    assert_eq!(order, [(1, GROUP, 2), (2, GROUP, 1), (3, GROUP, 1)]);
    // The first two entries have three commands, so the last entry starts at revision 4.
    let (_, _, last_replies) = &results[2];
    assert_eq!(last_replies[0].first_revision, 4);
    assert_eq!(value(&handle, 1), Some(b"value-3".to_vec()));
}

#[test]
fn results_are_queued_only_when_requested() {
    let handle = open(memory_options(&disk_name("wants"))).unwrap();
    let mut log = LogBuilder::default();
    for n in 0..3 {
        submit(&handle, &mut log, &[put(n, n)]).unwrap();
    }
    run_until_idle(&handle);
    handle.apply(GROUP, 2, /* want_results */ false).unwrap();
    handle.apply(GROUP, 3, /* want_results */ true).unwrap();
    assert_eq!(
        take_results(&handle)
            .iter()
            .map(|(index, ..)| *index)
            .collect::<Vec<_>>(),
        [3]
    );
}

#[test]
fn results_are_returned_in_whole_records() {
    let handle = open(memory_options(&disk_name("whole-results"))).unwrap();
    let mut log = LogBuilder::default();
    for n in 0..4 {
        submit(&handle, &mut log, &[put(n, n)]).unwrap();
    }
    run_until_idle(&handle);
    handle.apply(GROUP, 4, /* want_results */ true).unwrap();
    // Taking a result adds an 8-byte field with the group id, which `results_bytes` does not count.
    let total_bytes = handle.poll().results_bytes as usize + 4 * 8;
    // If the buffer is too small, the return value is minus the size of the first result.
    let needed = handle.take_results(&mut []);
    assert!(needed < 0 && -needed as usize <= total_bytes / 4);
    // Room for one result and a fraction of the next.
    let mut buffer = vec![0; (-needed) as usize + 3];
    let mut total = 0;
    for remaining in (0..4).rev() {
        let written = handle.take_results(&mut buffer);
        // Each call returns the result of one log entry, which starts with the log index.
        assert!(written > 0, "{remaining} left: {written}");
        assert_eq!(
            u64::from_le_bytes(buffer[..8].try_into().unwrap()),
            4 - remaining
        );
        total += written as usize;
    }
    assert_eq!((handle.take_results(&mut buffer), total), (0, total_bytes));
    assert_eq!(handle.poll().results_bytes, 0);
}

#[test]
fn apply_pauses_while_the_result_queue_is_full() {
    let options = Options {
        results_bytes_max: 100,
        ..memory_options(&disk_name("full"))
    };
    let handle = open(options).unwrap();
    let mut log = LogBuilder::default();
    for n in 0..200 {
        submit(&handle, &mut log, &[put(n, n)]).unwrap();
    }
    run_until_idle(&handle);
    handle.apply(GROUP, 2, /* want_results */ true).unwrap(); // Exceeds the limit, but is still accepted.
    assert!(
        !handle.apply(GROUP, 3, /* want_results */ true).unwrap(),
        "the result queue is full"
    );
    run_until_idle(&handle);
    assert_eq!(handle.applied(GROUP).unwrap(), 2);
    assert_eq!(take_results(&handle).len(), 2);
    // Entry 4 is small and the queue has space, but it is not applied inline: it must wait for
    // entry 3.
    assert!(!handle.apply(GROUP, 4, /* want_results */ false).unwrap());
    run_until_idle(&handle);
    assert_eq!(handle.applied(GROUP).unwrap(), 4);
    let results = take_results(&handle);
    assert_eq!(
        results.iter().map(|(index, ..)| *index).collect::<Vec<_>>(),
        [3]
    );
}

#[test]
fn the_apply_thread_resumes_when_results_are_taken() {
    // The engine's threads call `notify` when they make progress. `wait_notified` checks its
    // condition again after each call.
    let (notify, notifications) = notify_channel();
    let options = Options {
        results_bytes_max: 100,
        inline_bytes_max: 0,
        ..threaded_options(&disk_name("thread"))
    };
    let handle = EngineHandle::new(Engine::open(options).unwrap(), Some(notify)).unwrap();
    let mut log = LogBuilder::default();
    let (mut seq, mut applied) = (0, 0);
    for n in 0..50 {
        (seq, _) = submit(&handle, &mut log, &[put(n, n)]).unwrap();
        wait_notified(&handle, &notifications, || handle.poll().durable_seq >= seq);
        handle
            .apply(GROUP, log.index, /* want_results */ true)
            .unwrap();
    }
    assert!(seq > 0);
    while applied < 50 {
        wait_notified(&handle, &notifications, || handle.poll().results_bytes > 0);
        for (index, ..) in take_results(&handle) {
            applied += 1;
            assert_eq!(index, applied);
        }
    }
    close(handle);
}

#[test]
fn mixed_inline_and_threaded_applies_keep_log_order() {
    let (notify, notifications) = notify_channel();
    let handle = EngineHandle::new(
        Engine::open(threaded_options(&disk_name("order"))).unwrap(),
        Some(notify),
    )
    .unwrap();
    let mut log = LogBuilder::default();
    let (mut inline_count, mut next_index) = (0, 1);
    for n in 0..300u64 {
        let value = vec![n as u8; if n % 3 == 0 { 6000 } else { 10 }];
        let batch = Batch::new().append(b"all", &[n as u8]).put(b"last", &value);
        let (seq, index) = submit(&handle, &mut log, &[batch]).unwrap();
        if n % 7 == 0 {
            wait_notified(&handle, &notifications, || handle.poll().durable_seq >= seq);
            inline_count +=
                usize::from(handle.apply(GROUP, index, /* want_results */ true).unwrap());
        }
    }
    let seq = handle
        .submit(
            &[],
            hard_state(/* term */ 1, /* vote */ 1, /* commit */ 300),
        )
        .unwrap();
    wait_notified(&handle, &notifications, || handle.poll().durable_seq >= seq);
    handle.apply(GROUP, 300, /* want_results */ true).unwrap();
    wait_notified(&handle, &notifications, || {
        handle.applied(GROUP).unwrap() == 300
    });
    for (index, ..) in take_results(&handle) {
        assert_eq!(index, next_index);
        next_index += 1;
    }
    assert_eq!(next_index, 301);
    // Every entry appended one byte to this key, so its value shows the order of application.
    let (revision, entries) = read(&handle, &[b"all"]);
    // Each of the 300 entries has two commands, and each command takes one revision.
    assert_eq!(revision, 600);
    let all = entries[0].as_ref().unwrap().value.clone().unwrap();
    assert_eq!(all, (0..300u64).map(|n| n as u8).collect::<Vec<_>>());
    eprintln!("{inline_count} of 43 applies were inline");
    close(handle);
}

#[test]
fn notifications_are_coalesced_until_the_next_poll() {
    let notifications = Arc::new(AtomicUsize::new(0));
    let counter = notifications.clone();
    let (send_notification, receiver) = notify_channel();
    let notify = Box::new(move || {
        counter.fetch_add(1, Ordering::SeqCst);
        send_notification();
    });
    let handle = EngineHandle::new(
        Engine::open(threaded_options(&disk_name("calls"))).unwrap(),
        Some(notify),
    )
    .unwrap();
    let mut log = LogBuilder::default();
    let mut seq = 0;
    for n in 0..100 {
        (seq, _) = submit(&handle, &mut log, &[put(n, n)]).unwrap();
    }
    receiver.recv_timeout(HANG_TIMEOUT).unwrap();
    // Until `handle.poll` re-arms the notification, further durable writes do not trigger it. A
    // second handle observes the progress without re-arming the first.
    let second = EngineHandle::new(handle.engine().clone(), Some(notify_channel().0)).unwrap();
    wait_until(|| second.poll().durable_seq >= seq);
    assert_eq!(notifications.load(Ordering::SeqCst), 1);
    handle.poll();
    let (seq, _) = submit(&handle, &mut log, &[put(1, 1)]).unwrap();
    wait_notified(&handle, &receiver, || handle.poll().durable_seq >= seq);
    assert!(notifications.load(Ordering::SeqCst) >= 2);
    drop(second);
    close(handle);
}

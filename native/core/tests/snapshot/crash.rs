//! Receives and installs a snapshot, with a fault at every file operation and with a crash between
//! any two steps. The reopened engine must have either the whole old state or the whole new state.
//!
//! The engine has no threads here. Each *step* performs one unit of its background work. States are
//! compared by their *digest*: the applied index and a hash of the state.

use eraft_core::engine::{
    EngineError, EngineHandle, Options, SnapshotInfo, crash_memory_disk, delete_memory_disk,
    memory_files,
};
use eraft_core::sys::Fault;

use crate::support::batches::{Batch, GROUP, LogBuilder};
use crate::support::engines::*;
use crate::support::snapshots::*;

// A request carries an arbitrary tag, which its response repeats.
const ANNOUNCE_TAG: u32 = 1;
const PART_TAG: u32 = 2;
const INSTALL_TAG: u32 = 3;

/// A snapshot, in the parts in which it is transferred, and the sender's applied index and state
/// hash.
struct SentSnapshot {
    info: SnapshotInfo,
    parts: Vec<Vec<u8>>,
    digest: (u64, String),
}

/// Returns a snapshot in term 3 with a client session and `entries` data entries, each with a value
/// of `bytes` bytes.
fn build_snapshot(entries: u64, bytes: usize) -> SentSnapshot {
    let name = disk_name("sender");
    let handle = open(Options {
        segment_bytes: 256 * 1024,
        ..memory_options(&name)
    })
    .unwrap();
    let mut log = LogBuilder {
        term: 3,
        ..LogBuilder::default()
    };
    // Opens a client session, which deduplicates retries, and sends its first request.
    // `put_previous` is a put that returns the old value, so the session also stores a reply. It
    // keeps that until the client reports having received it.
    submit(&handle, &mut log, &[Batch::register()]).unwrap();
    submit(
        &handle,
        &mut log,
        &[Batch::in_session(
            /* id */ 1, /* sequence */ 1, /* replies received */ 0,
        )
        .put_previous(b"of a session", b"x")],
    )
    .unwrap();
    // Submits and applies the data entries. Their keys are numbered from 500.
    fill(&handle, &mut log, /* first key */ 500, entries, bytes);
    let info = create_snapshot(&handle);
    let sent = SentSnapshot {
        parts: read_parts(&handle, &info),
        digest: digest(&handle),
        info,
    };
    drop(handle);
    delete_memory_disk(&name);
    sent
}

/// Returns options with small memtables, so that RocksDB flushes on its own during a test.
fn small_options(name: &str) -> Options {
    Options {
        node_id: 2,
        segment_bytes: 8 * 1024,
        tail_bytes: 4 * 1024,
        frame_bytes_max: 4 * 1024,
        memtable_bytes: 64 * 1024,
        ..memory_options(name)
    }
}

/// Returns the engine that will receive the snapshot, and its digest. It has five entries of its
/// own. The first registers a client session, and the first two are flushed.
fn open_receiver(name: &str) -> Result<(EngineHandle, (u64, String)), EngineError> {
    let handle = open(small_options(name))?;
    // A real node calls this before it first votes or acknowledges an entry.
    handle.mark_initialized()?;
    let mut log = LogBuilder {
        term: 2,
        ..LogBuilder::default()
    };
    // Persists only the hard state, without entries.
    handle.submit(&[], hard_state(/* term */ 3, /* vote */ 0, /* commit */ 0))?;
    submit(&handle, &mut log, &[Batch::register()])?;
    submit(&handle, &mut log, &[put(2, 2)])?;
    run_until_idle(&handle);
    handle.apply(GROUP, 2, /* want_results */ false)?;
    run_until_idle(&handle);
    handle.flush()?;
    run_until_idle(&handle);
    for n in 3..6 {
        submit(&handle, &mut log, &[put(n, n)])?;
    }
    run_until_idle(&handle);
    handle.apply(GROUP, 5, /* want_results */ false)?;
    run_until_idle(&handle);
    let before = digest(&handle);
    Ok((handle, before))
}

fn receive(handle: &EngineHandle, sent: &SentSnapshot) -> Result<(), EngineError> {
    // The announcement describes the snapshot before its parts are sent.
    handle.receive_snapshot(GROUP, announcement(&sent.info), ANNOUNCE_TAG)?;
    // Each response is the number of the next part to send.
    let mut next = decode_u32(&try_await_response(handle, ANNOUNCE_TAG)?);
    while next < sent.info.part_count {
        handle.receive_part(GROUP, next, &sent.parts[next as usize], PART_TAG)?;
        next = decode_u32(&try_await_response(handle, PART_TAG)?);
    }
    Ok(())
}

fn install_sent(handle: &EngineHandle, sent: &SentSnapshot) -> Result<(), EngineError> {
    handle.install_snapshot(
        GROUP,
        sent.info.index,
        sent.info.term,
        /* keep the snapshot's Raft configuration */ None,
        INSTALL_TAG,
    )?;
    try_await_response(handle, INSTALL_TAG).map(drop)
}

/// Reopens the engine after a crash and checks that it has the old state (`before`) or the new one.
/// If it has the old one, repeats the installation. `must_be_installed` rules out the old state,
/// for example because the installation had reported success.
fn check_recovery(
    name: &str,
    sent: &SentSnapshot,
    before: &(u64, String),
    must_be_installed: bool,
    context: &str,
) {
    let handle = open(small_options(name)).unwrap_or_else(|e| panic!("{context}: {e}"));
    // The group's log as `open` found it.
    let log = handle
        .recovered()
        .first()
        .map(|group| group.log.clone())
        .unwrap_or_default();
    let installed = handle.applied(GROUP).unwrap() >= sent.info.index;
    assert!(
        installed || !must_be_installed,
        "{context}: an acknowledged installation was undone"
    );
    if installed {
        assert_eq!(digest(&handle), sent.digest, "{context}");
        assert_eq!(
            (log.compacted_index, log.compacted_term),
            (sent.info.index, sent.info.term),
            "{context}"
        );
        assert_eq!(log.last_index, sent.info.index, "{context}");
        assert!(
            log.hard_state.commit >= sent.info.index && log.hard_state.term == 3,
            "{context}"
        );
    } else {
        assert_eq!((log.compacted_index, log.last_index), (0, 5), "{context}");
        handle.apply(GROUP, 5, /* want_results */ false).unwrap();
        run_until_idle(&handle);
        assert_eq!(&digest(&handle), before, "{context}");
        receive(&handle, sent).unwrap_or_else(|e| panic!("{context}: {e}"));
        install_sent(&handle, sent).unwrap_or_else(|e| panic!("{context}: {e}"));
        assert_eq!(digest(&handle), sent.digest, "{context}");
    }
    // The recovered engine accepts new writes.
    let mut log = LogBuilder {
        index: sent.info.index,
        term: 3,
        next_revision: sent.info.next_revision,
        ..LogBuilder::default()
    };
    submit(&handle, &mut log, &[put(1, 1)]).unwrap();
    run_until_idle(&handle);
    handle
        .apply(GROUP, log.index, /* want_results */ false)
        .unwrap();
    run_until_idle(&handle);
    assert_eq!(value(&handle, 1), Some(b"value-1".to_vec()), "{context}");
    close(handle);
    let reopened = open(small_options(name)).unwrap_or_else(|e| panic!("{context}: {e}"));
    assert_eq!(reopened.applied(GROUP).unwrap(), log.index, "{context}");
}

/// Returns the number of disk operations after the setup, and after the whole installation.
fn count_operations(sent: &SentSnapshot) -> (u64, u64) {
    let name = disk_name("count");
    let (handle, _) = open_receiver(&name).unwrap();
    let setup = memory_files(&name).unwrap().operation_count();
    receive(&handle, sent).unwrap();
    install_sent(&handle, sent).unwrap();
    let total = memory_files(&name).unwrap().operation_count();
    drop(handle);
    delete_memory_disk(&name);
    (setup, total)
}

fn inject_fault_at_every_operation(sent: &SentSnapshot, fault: Fault) {
    let (setup, total) = count_operations(sent);
    assert!(total - setup > 30, "{setup} to {total}");
    for operation in setup + 1..=total {
        let name = disk_name("power");
        let (handle, before) = open_receiver(&name).unwrap();
        memory_files(&name).unwrap().fail_at(operation, fault);
        let outcome = receive(&handle, sent).and_then(|()| install_sent(&handle, sent));
        // The process dies too. The seed selects which unsynced writes are lost.
        handle.engine().crash(/* seed */ operation).unwrap();
        check_recovery(
            &name,
            sent,
            &before,
            outcome.is_ok(),
            &format!("{fault:?} at operation {operation} ({outcome:?})"),
        );
        delete_memory_disk(&name);
    }
}

#[test]
fn an_install_is_atomic_under_a_power_loss_at_any_operation() {
    inject_fault_at_every_operation(
        &build_snapshot(/* entries */ 12, /* bytes */ 200),
        Fault::PowerLoss,
    );
}

#[test]
fn an_install_is_atomic_under_a_power_loss_after_a_partial_flush() {
    // The snapshot is larger than a memtable, so RocksDB flushes part of it during the install.
    inject_fault_at_every_operation(
        &build_snapshot(/* entries */ 10, /* bytes */ 40_000),
        Fault::PowerLoss,
    );
}

#[test]
fn an_install_is_atomic_under_an_io_error_at_any_operation() {
    inject_fault_at_every_operation(
        &build_snapshot(/* entries */ 12, /* bytes */ 200),
        Fault::Error,
    );
}

#[test]
fn an_install_is_atomic_under_a_full_disk_at_any_operation() {
    inject_fault_at_every_operation(
        &build_snapshot(/* entries */ 12, /* bytes */ 200),
        Fault::Full,
    );
}

#[test]
fn an_install_is_atomic_under_a_crash_between_any_two_steps() {
    let sent = build_snapshot(/* entries */ 30, /* bytes */ 40_000);
    let mut steps = 0;
    loop {
        let name = disk_name("steps");
        let (handle, before) = open_receiver(&name).unwrap();
        receive(&handle, &sent).unwrap();
        handle
            .install_snapshot(
                GROUP,
                sent.info.index,
                sent.info.term,
                /* keep the snapshot's Raft configuration */ None,
                INSTALL_TAG,
            )
            .unwrap();
        let has_more_steps = (0..steps).all(|_| handle.step().unwrap());
        let acknowledged = take_responses(&handle)
            .iter()
            .any(|(tag, _status, _bytes)| *tag == INSTALL_TAG);
        if steps % 2 == 0 {
            handle.engine().crash(/* seed */ steps).unwrap();
        } else {
            handle.engine().close(/* flush */ true); // Flushes the partly installed state.
        }
        check_recovery(
            &name,
            &sent,
            &before,
            acknowledged,
            &format!("after {steps} steps"),
        );
        delete_memory_disk(&name);
        if !has_more_steps {
            break;
        }
        steps += 1;
    }
    assert!(steps > 8, "{steps}");
}

#[test]
fn an_install_is_not_acknowledged_until_the_log_is_durable() {
    let sent = build_snapshot(/* entries */ 80, /* bytes */ 50);
    let name = disk_name("waits");
    let (handle, before) = open_receiver(&name).unwrap();
    receive(&handle, &sent).unwrap();
    // The disk is too full for the WAL to grow, but small writes still fit.
    let fs = memory_files(&name).unwrap();
    fs.set_capacity(Some(fs.used_bytes() + 2000));
    let mut log = LogBuilder {
        index: 5,
        term: 2,
        next_revision: 6,
        ..LogBuilder::default()
    };
    // Counts the submissions that cannot become durable for lack of space.
    let mut stuck_submissions = 0;
    while stuck_submissions < 3 {
        let filler = Batch::new().put(b"filler", &[1; 700]);
        let (seq, index) = submit(&handle, &mut log, &[filler]).unwrap();
        run_until_idle(&handle);
        stuck_submissions += usize::from(handle.poll().durable_seq < seq);
        assert!(index < 60, "the disk never became full");
    }
    handle
        .install_snapshot(
            GROUP,
            sent.info.index,
            sent.info.term,
            /* keep the snapshot's Raft configuration */ None,
            INSTALL_TAG,
        )
        .unwrap();
    run_until_idle(&handle);
    assert_eq!(handle.failure(), None);
    assert_eq!(take_responses(&handle), []);
    handle.engine().crash(/* seed */ 7).unwrap();
    memory_files(&name).unwrap().set_capacity(None);
    let context = "the WAL is waiting for space";
    assert_eq!(
        digest(&open(small_options(&name)).unwrap()),
        sent.digest,
        "{context}"
    );
    // The install was not acknowledged, but startup has completed it, so the state must be new.
    check_recovery(
        &name, &sent, &before, /* must_be_installed */ true, context,
    );
}

#[test]
fn an_install_resumed_at_startup_survives_another_power_loss() {
    let sent = build_snapshot(/* entries */ 12, /* bytes */ 200);
    let crash_during_install = || {
        let name = disk_name("again");
        let (handle, before) = open_receiver(&name).unwrap();
        receive(&handle, &sent).unwrap();
        handle
            .install_snapshot(
                GROUP,
                sent.info.index,
                sent.info.term,
                /* keep the snapshot's Raft configuration */ None,
                INSTALL_TAG,
            )
            .unwrap();
        // Runs until the store has switched to the snapshot's state. The installation is then
        // *activated*, but not yet finished.
        while digest(&handle) == before {
            handle.step().unwrap();
        }
        handle.engine().crash(/* seed */ 1).unwrap();
        (name, before)
    };
    let (name, _) = crash_during_install();
    let fs = memory_files(&name).unwrap();
    let start = fs.operation_count();
    drop(open(small_options(&name)).unwrap());
    let operations = fs.operation_count() - start;
    for operation in 1..=operations {
        let (name, before) = crash_during_install();
        let fs = memory_files(&name).unwrap();
        fs.fail_at(fs.operation_count() + operation, Fault::PowerLoss);
        let opened = open(small_options(&name));
        if let Ok(handle) = opened {
            // The open succeeded, so the power failed during one of its last operations.
            let _ = handle.engine().crash(/* seed */ operation);
        } else {
            crash_memory_disk(&name, /* seed */ operation).unwrap();
        }
        let handle =
            open(small_options(&name)).unwrap_or_else(|e| panic!("operation {operation}: {e}"));
        assert_eq!(
            digest(&handle),
            sent.digest,
            "operation {operation}: an activated installation is completed at startup"
        );
        drop(handle);
        check_recovery(
            &name,
            &sent,
            &before,
            /* must_be_installed */ true,
            &format!("operation {operation}"),
        );
        delete_memory_disk(&name);
    }
}

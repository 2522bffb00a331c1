//! Cuts the power at every file operation of a scripted run. Everything acknowledged must be
//! recovered, and the recovered store must equal the result of some prefix of the log.
//!
//! A record is one log entry, and a submission is one write to the WAL. The store is the key-value
//! state machine on RocksDB. The engine has no threads here: `step` runs one unit of its work.
//!
//! With `want_results`, `apply` also queues the replies to the commands, for `take_results`.

use std::collections::BTreeMap;

use eraft_core::engine::{
    EngineError, EngineHandle, Options, crash_memory_disk, delete_memory_disk, memory_files,
};
use eraft_core::sys::Fault;

use crate::support::batches::{self, Batch, GROUP, LogBuilder};
use crate::support::engines::*;

/// An arbitrary request id, which the response repeats.
const READ_TAG: u32 = 1;
/// The status of a successful response.
const SUCCESS: u32 = 0;

/// The submissions that the script made, and the progress that the engine reported.
#[derive(Default)]
struct Observed {
    /// The random id that the data directory received when it was created.
    directory_id: Option<u64>,
    /// True once `mark_initialized` has returned. That call durably records that the node may have
    /// voted or acknowledged entries.
    is_initialized: bool,
    /// The highest term reported as durable.
    term: u64,
    /// The last log index reported as durable.
    durable: u64,
    /// The last log index submitted.
    submitted: u64,
    /// The last log index applied.
    applied: u64,
    submissions: Vec<Submission>,
}

struct Submission {
    /// The WAL numbers its submissions, and reports the last durable one.
    seq: u64,
    term: u64,
    /// The last log index, or 0 for a submission without entries.
    index: u64,
}

/// Returns the command batches of record `n`. They write a unique key, overwrite two keys and
/// append to another.
fn commands(n: u64) -> Vec<Batch> {
    let filler = vec![n as u8; 700];
    // `put(n, n)` writes `value-<n>` to `key-<n>`.
    let unique = put(n, n).put(b"often", format!("{n}").as_bytes());
    vec![
        unique,
        Batch::new()
            .append(b"all", &[n as u8])
            .put(b"filler", &filler),
    ]
}

/// Returns the expected contents of the store after records 1 to `n`.
fn expected(n: u64) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut map = BTreeMap::new();
    for n in 1..=n {
        map.insert(
            format!("key-{n:04}").into_bytes(),
            format!("value-{n}").into_bytes(),
        );
        map.insert(b"often".to_vec(), format!("{n}").into_bytes());
        map.insert(b"all".to_vec(), (1..=n).map(|n| n as u8).collect());
        map.insert(b"filler".to_vec(), vec![n as u8; 700]);
    }
    map
}

fn small_options(name: &str) -> Options {
    Options {
        segment_bytes: 8 * 1024,
        // The WAL keeps only this many bytes of recent entries in memory.
        tail_bytes: 4 * 1024,
        frame_bytes_max: 4 * 1024,
        // Larger RocksDB writes go to the apply thread.
        inline_bytes_max: 2_000,
        ..memory_options(name)
    }
}

/// Submits the next record of the script, and returns its WAL sequence number and log index.
fn submit_next(handle: &EngineHandle, log: &mut LogBuilder) -> Result<(u64, u64), EngineError> {
    let n = log.index + 1;
    submit(handle, log, &commands(n))
}

fn observe(handle: &EngineHandle, observed: &mut Observed) {
    let durable = handle.poll().durable_seq;
    for &Submission { seq, term, index } in &observed.submissions {
        if seq <= durable {
            observed.term = observed.term.max(term);
            observed.durable = observed.durable.max(index);
        }
    }
    observed.applied = observed.applied.max(handle.applied(GROUP).unwrap_or(0));
}

/// Steps the engine until it is idle, recording its progress after each step. Returns the engine's
/// failure, if any.
fn step_until_idle(handle: &EngineHandle, observed: &mut Observed) -> Result<(), EngineError> {
    loop {
        let more = handle.step()?;
        observe(handle, observed);
        if let Some(failure) = handle.failure() {
            return Err(failure);
        }
        if !more {
            return Ok(());
        }
    }
}

/// Runs the script on an empty disk. Returns early with an error if the disk fails.
fn run_script(name: &str, observed: &mut Observed) -> Result<(), EngineError> {
    let handle = open(small_options(name))?;
    observed.directory_id = Some(handle.identity()?.directory_id);
    let mut log = LogBuilder::default();
    handle.mark_initialized()?;
    observed.is_initialized = true;
    for term in 1..=4 {
        let seq = handle.submit(&[], hard_state(term, /* vote */ 1, /* commit */ log.index))?;
        observed.submissions.push(Submission {
            seq,
            term,
            index: 0,
        });
        log.term = term;
        for _ in 0..10 {
            let (seq, index) = submit_next(&handle, &mut log)?;
            observed.submitted = index;
            observed.submissions.push(Submission { seq, term, index });
            if index % 3 == 0 {
                step_until_idle(&handle, observed)?;
                handle.apply(
                    GROUP,
                    observed.durable,
                    /* want_results */ index % 2 == 0,
                )?;
                // Discards the replies, so that their queue does not fill up.
                take_results(&handle);
            }
        }
        step_until_idle(&handle, observed)?;
        handle.apply(GROUP, observed.durable, /* want_results */ true)?;
        step_until_idle(&handle, observed)?;
        take_results(&handle);
        // Allows compaction of entries whose effects the store has not flushed yet. The engine must
        // keep them anyway.
        handle.allow_compaction(GROUP, observed.applied)?;
        step_until_idle(&handle, observed)?;
        if term % 2 == 0 {
            handle.flush()?;
            step_until_idle(&handle, observed)?;
        }
    }
    handle.engine().close(/* flush */ true);
    Ok(())
}

/// Reopens the engine after a crash, and checks its state against `observed`.
fn check_recovery(name: &str, observed: &Observed, seed: u64) {
    let handle = open(small_options(name)).unwrap_or_else(|e| panic!("seed {seed}: {e}"));
    let identity = handle.identity().unwrap();
    if let Some(directory_id) = observed.directory_id {
        assert_eq!(
            identity.directory_id, directory_id,
            "the directory id changed, seed {seed}"
        );
    }
    assert!(
        !observed.is_initialized || !identity.uninitialized,
        "the node is uninitialized again, seed {seed}"
    );
    // `recovered` lists the Raft groups that were found on disk at startup.
    let Some(group) = handle.recovered().first().cloned() else {
        assert_eq!(
            (observed.term, observed.durable),
            (0, 0),
            "acknowledged state was lost entirely, seed {seed}"
        );
        return;
    };
    assert!(
        group.log.hard_state.term >= observed.term,
        "an acknowledged vote was lost, seed {seed}"
    );
    // The log has every entry that was reported as durable, and none that was not submitted.
    let last = group.log.last_index;
    assert!(
        (observed.durable..=observed.submitted).contains(&last),
        "last index {last}, reported as durable {}, seed {seed}",
        observed.durable
    );
    // `flushed` is the last index whose effects RocksDB has on disk. The log must have all entries
    // after it. `compacted_index` is the last index deleted from the log.
    assert!(group.flushed >= group.log.compacted_index && group.flushed <= last);
    assert_eq!(
        group.applied.index, group.flushed,
        "the store recovers only flushed state"
    );
    assert_state_at(&handle, group.applied.index, seed);
    handle.apply(GROUP, last, /* want_results */ false).unwrap();
    run_until_idle(&handle);
    assert!(
        handle.failure().is_none(),
        "seed {seed}: {:?}",
        handle.failure()
    );
    assert_state_at(&handle, last, seed);
    // The recovered engine accepts new writes.
    let mut log = LogBuilder {
        index: last,
        term: group.log.hard_state.term.max(1),
        // Revisions number the commands, starting at 1.
        next_revision: group.log.next_revision.max(1),
        ..LogBuilder::default()
    };
    submit(&handle, &mut log, &commands(last + 1)).unwrap();
    run_until_idle(&handle);
    handle
        .apply(GROUP, last + 1, /* want_results */ true)
        .unwrap();
    run_until_idle(&handle);
    assert_state_at(&handle, last + 1, seed);
    handle.engine().close(/* flush */ true);
}

fn assert_state_at(handle: &EngineHandle, index: u64, seed: u64) {
    let expected = expected(index);
    let keys: Vec<Vec<u8>> = expected
        .keys()
        .cloned()
        .chain([b"absent".to_vec()])
        .collect();
    if index == 0 {
        return;
    }
    // `frame` prefixes the request with its length and its tag.
    let frames = frame(
        READ_TAG,
        &batches::encode_read_batch(
            &keys.iter().map(Vec::as_slice).collect::<Vec<_>>(),
            /* keys only */ false,
        ),
    );
    let mut buffer = vec![0; MIB];
    handle.read(GROUP, &frames, &mut buffer).unwrap();
    run_until_idle(handle); // A read that needs the disk completes through the response queue.
    let (_, entries) = match take_responses(handle).pop() {
        Some((READ_TAG, SUCCESS, bytes)) => batches::decode_read_result(&bytes),
        Some(other) => panic!("seed {seed}: {other:?}"),
        None => {
            // The read was served from memory. `buffer` has the length, the tag and then the
            // result.
            let length = u32::from_le_bytes(buffer[..4].try_into().unwrap()) as usize;
            batches::decode_read_result(&buffer[8..8 + length])
        }
    };
    for (key, entry) in keys.iter().zip(entries) {
        let found = entry.and_then(|entry| entry.value);
        assert_eq!(
            found.as_ref(),
            expected.get(key),
            "key {:?} at {index}, seed {seed}",
            String::from_utf8_lossy(key)
        );
    }
}

#[test]
fn the_script_completes_without_faults() {
    let name = disk_name("script");
    let mut observed = Observed::default();
    run_script(&name, &mut observed).unwrap();
    assert_eq!(
        (observed.durable, observed.applied, observed.term),
        (40, 40, 4)
    );
    let handle = open(small_options(&name)).unwrap();
    let group = &handle.recovered()[0];
    assert!(
        group.log.compacted_index > 0,
        "the script must compact the log"
    );
    assert_eq!((group.applied.index, group.flushed), (40, 40));
}

#[test]
fn a_power_loss_at_any_file_operation_loses_nothing_acknowledged() {
    let counting_disk = disk_name("count");
    run_script(&counting_disk, &mut Observed::default()).unwrap();
    // The fault-free run above tells how many file operations the script performs.
    let operations = memory_files(&counting_disk).unwrap().operation_count();
    delete_memory_disk(&counting_disk);
    eprintln!("{operations} operations");
    for operation in 1..=operations {
        let name = disk_name("power");
        memory_files(&name)
            .unwrap()
            .fail_at(operation, Fault::PowerLoss);
        let mut observed = Observed::default();
        // The script may succeed if the power fails during one of its last operations.
        let _ = run_script(&name, &mut observed);
        // The seed decides which unsynced writes are lost.
        let seed = operation;
        crash_memory_disk(&name, seed).unwrap();
        check_recovery(&name, &observed, seed);
        delete_memory_disk(&name);
    }
}

#[test]
fn a_crash_between_any_two_steps_loses_nothing_acknowledged() {
    for steps_before_crash in 0..60 {
        let name = disk_name("between");
        let handle = open(small_options(&name)).unwrap();
        let mut observed = Observed {
            directory_id: Some(handle.identity().unwrap().directory_id),
            ..Observed::default()
        };
        let mut log = LogBuilder::default();
        let seq = handle
            .submit(&[], hard_state(/* term */ 1, /* vote */ 1, /* commit */ 0))
            .unwrap();
        observed.submissions.push(Submission {
            seq,
            term: 1,
            index: 0,
        });
        for n in 0..steps_before_crash {
            let (seq, index) = submit_next(&handle, &mut log).unwrap();
            observed.submitted = index;
            observed.submissions.push(Submission {
                seq,
                term: 1,
                index,
            });
            handle.step().unwrap();
            observe(&handle, &mut observed);
            if n % 4 == 3 {
                handle
                    .apply(GROUP, observed.durable, /* want_results */ false)
                    .unwrap();
            }
            if n % 10 == 9 {
                handle.flush().unwrap();
            }
        }
        let seed = steps_before_crash;
        handle.engine().crash(seed).unwrap();
        assert_eq!(
            handle.poll().failure_code,
            eraft_core::engine::ErrorCode::Closed.wire_code()
        );
        check_recovery(&name, &observed, seed);
        delete_memory_disk(&name);
    }
}

#[test]
fn submissions_accepted_on_a_full_disk_become_durable_once_space_is_free() {
    let name = disk_name("full");
    let handle = open(small_options(&name)).unwrap();
    let files = memory_files(&name).unwrap();
    let mut log = LogBuilder::default();
    files.set_capacity(Some(files.used_bytes() + 8 * 1024));
    let mut submissions = Vec::new();
    while !handle.poll().disk_full {
        assert!(log.index < 500, "the disk never became full");
        let (seq, _) = submit_next(&handle, &mut log).unwrap();
        submissions.push(seq);
        run_until_idle(&handle);
    }
    assert_eq!(
        handle.poll().failure_code,
        0,
        "a full disk must not fail the engine"
    );
    handle.apply(GROUP, 1, /* want_results */ false).unwrap(); // Apply and reads still work.
    run_until_idle(&handle);
    assert_eq!(value(&handle, 1), Some(b"value-1".to_vec()));
    files.set_capacity(None);
    run_until_idle(&handle);
    assert!(!handle.poll().disk_full);
    assert_eq!(handle.poll().durable_seq, *submissions.last().unwrap());
}

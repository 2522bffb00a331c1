//! One unit of execution or writing, with its bookkeeping and error handling.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::queue::{Due, Job};
use crate::engine::births;
use crate::engine::cause::Cause;
use crate::engine::core::{Core, Group};
use crate::engine::error::{EngineError, ErrorCode};
use crate::panics::caught;
use crate::record::{self, RecordView};
use crate::store::{Applied, ApplyMode, StoreError};
use crate::wal::WalError;

/// Maximum log bytes executed in one call. Bounds how long other threads wait for the store's
/// session lock.
const EVALUATE_BYTES_MAX: usize = 1024 * 1024;
/// The number of consecutive transient errors after which the engine fails. A full disk does not
/// count.
const ATTEMPTS_MAX: u32 = 5;

/// The outcome of one unit of work.
pub(super) enum End {
    /// The job is complete.
    Done,
    /// Progress was made, and work remains.
    Partly,
    /// No progress: the work would block, the disk is full, or a transient error occurred.
    Later,
}

/// The reason why a unit of work failed. It never becomes a command result (safety rule 6).
pub(super) enum Refusal {
    Busy,
    DiskFull,
    /// A retry may succeed.
    Passing(String),
    /// A retry cannot succeed.
    Final(EngineError),
}

/// Executes up to `EXECUTE_BYTES_MAX` of the job, queues the results and advances the group's
/// indexes. With `memory_only` it never waits for the disk.
pub(super) fn evaluate_some(
    core: &Core,
    job: &mut Job,
    memory_only: bool,
) -> Result<End, EngineError> {
    let group = job.group.clone();
    let from = group.evaluated.load(Ordering::Acquire) + 1;
    if from > job.to {
        return Ok(End::Done);
    }
    let mut results = Vec::new();
    match read_and_evaluate(core, job, from, memory_only, &mut results) {
        Ok((evaluated, bytes)) => {
            job.attempts = 0;
            // Queue the results first, so that a thread that sees the new index also finds them.
            job.owner.push_results(group.id, results);
            group.evaluated.store(evaluated.index, Ordering::Release);
            if job.results {
                group.answered.store(evaluated.index, Ordering::Release);
            }
            core.upkeep.evaluated(core, bytes);
            // Write a split immediately. Until then, the parent cannot execute further entries and
            // the child cannot be served.
            if core.store.is_splitting(group.id) {
                core.applying.push_urgent(Due::new(&group, &job.owner));
            }
            Ok(if evaluated.index >= job.to {
                End::Done
            } else {
                End::Partly
            })
        }
        Err(refusal) => judge(core, refusal, &mut job.attempts, |why| {
            apply_failed(group.id, from, why)
        }),
    }
}

/// Writes the apply batches of `groups` in one RocksDB write, and advances their applied indexes.
pub(super) fn write_all(
    core: &Core,
    groups: &[Arc<Group>],
    memory_only: bool,
) -> Result<(), Refusal> {
    let ids: Vec<u32> = groups.iter().map(|group| group.id).collect();
    caught(|| core.store.write_all(&ids, memory_only))
        .map_err(|panic| Refusal::Final(write_failed(&ids, &panic)))?
        .map_err(|error| refusal(error, |why| write_failed(&ids, why)))?;
    if core.store.has_many_deletions() {
        core.upkeep.ask_flush();
    }
    core.set_store_full(false);
    core.upkeep.stored(core);
    births::publish(core).map_err(Refusal::Final)?;
    for group in groups {
        let applied = core.store.applied(group.id);
        group.revision.store(applied.revision, Ordering::Release);
        group.applied.store(applied.index, Ordering::Release);
    }
    // Increment last, so that a thread that sees the new count also sees the new indexes.
    core.upkeep.apply_runs.fetch_add(1, Ordering::Release);
    Ok(())
}

/// Returns `RetryLater` if the failure is retryable, and otherwise the error that fails the engine.
/// Counts transient errors in `attempts`; at `ATTEMPTS_MAX`, `fatal_error` builds the error.
pub(super) fn judge(
    core: &Core,
    refusal: Refusal,
    attempts: &mut u32,
    failed: impl Fn(&str) -> EngineError,
) -> Result<End, EngineError> {
    match refusal {
        Refusal::Busy => Ok(End::Later),
        Refusal::DiskFull => {
            core.set_store_full(true);
            Ok(End::Later)
        }
        Refusal::Passing(why) => {
            *attempts += 1;
            if *attempts < ATTEMPTS_MAX {
                return Ok(End::Later);
            }
            Err(failed(&why))
        }
        Refusal::Final(error) => Err(error),
    }
}

/// Executes entries starting at index `from`. Reads them from the WAL's in-memory tail without
/// copying if possible, and otherwise from disk. Returns the new position and the log bytes
/// consumed.
fn read_and_evaluate(
    core: &Core,
    job: &Job,
    from: u64,
    memory_only: bool,
    results: &mut Vec<u8>,
) -> Result<(Applied, usize), Refusal> {
    let group = job.group.id;
    let mode = ApplyMode {
        results: job.results,
        no_slowdown: memory_only,
    };
    if let Some((chunks, _)) = core
        .wal
        .tail_chunks(group, from, job.to, EVALUATE_BYTES_MAX)
    {
        let bytes = chunks.iter().map(|chunk| chunk.len()).sum();
        let mut records = chunks
            .iter()
            .flat_map(|chunk| record::records_trusted(chunk))
            .map_while(Result::ok);
        return Ok((
            evaluate_records(core, group, from, &mut records, mode, results)?,
            bytes,
        ));
    }
    if memory_only {
        return Err(Refusal::Busy);
    }
    let chunk = core
        .wal
        .read(group, from, job.to, EVALUATE_BYTES_MAX)
        .map_err(|error| log_refusal(group, from, &error))?;
    let mut records = record::records_trusted(&chunk).map_while(Result::ok);
    Ok((
        evaluate_records(core, group, from, &mut records, mode, results)?,
        chunk.len(),
    ))
}

fn evaluate_records<'r>(
    core: &Core,
    group: u32,
    from: u64,
    records: &mut dyn Iterator<Item = RecordView<'r>>,
    mode: ApplyMode,
    results: &mut Vec<u8>,
) -> Result<Applied, Refusal> {
    let evaluated = core
        .store
        .evaluate(group, records, mode, results)
        .map_err(|error| refusal(error, |why| apply_failed(group, from, why)))?;
    // Success without progress would make the caller loop forever.
    if evaluated.index < from {
        return Err(Refusal::Final(apply_failed(
            group,
            from,
            "the log has no entry at that index",
        )));
    }
    Ok(evaluated)
}

fn refusal(error: StoreError, failed: impl Fn(&str) -> EngineError) -> Refusal {
    match error {
        StoreError::Busy => Refusal::Busy,
        StoreError::DiskFull { .. } => Refusal::DiskFull,
        StoreError::Io { .. } => Refusal::Passing(error.to_string()),
        other => Refusal::Final(failed(&other.to_string())),
    }
}

fn log_refusal(group: u32, from: u64, error: &WalError) -> Refusal {
    match error {
        WalError::Io { .. } => Refusal::Passing(error.to_string()),
        other => Refusal::Final(apply_failed(group, from, &other.to_string())),
    }
}

fn apply_failed(group: u32, index: u64, why: &str) -> EngineError {
    EngineError::told(
        ErrorCode::CannotApply,
        &format!("cannot apply entry {index} of group {group}; this node has stopped"),
        why,
        "if the entry's kind or version is unknown, upgrade eraft; if the entry is corrupt, copy the data from another replica",
        "neither this entry nor any later one was applied",
    ).with_cause(Cause::ApplyFailed { group, index })
}

pub(super) fn write_failed(groups: &[u32], why: &str) -> EngineError {
    let named: Vec<String> = groups.iter().map(u32::to_string).collect();
    let which = if named.len() == 1 { "group" } else { "groups" };
    EngineError::told(
        ErrorCode::Failed,
        &format!(
            "cannot write the store of {which} {}; this node has stopped",
            named.join(", ")
        ),
        why,
        "check the disk, then restart the node",
        "no acknowledged write was lost",
    )
    .with_cause(Cause::StoreWriteFailed)
}

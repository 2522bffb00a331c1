//! The two steps of applying log entries, with their bookkeeping and error handling: *executing*
//! the entries in memory, and *writing* their accumulated effects (an *apply batch*) to RocksDB.
//! Both run either on the apply thread or inline on the caller's thread.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::queue::{ExecuteJob, PendingWrite};
use crate::engine::cause::Cause;
use crate::engine::core::{Core, Group};
use crate::engine::error::{EngineError, ErrorCode};
use crate::engine::{os_error, split};
use crate::panics::catch_panic;
use crate::record::{self, RecordView};
use crate::store::{AppliedPosition, ApplyMode, CallLimits, StoreError};
use crate::wal::WalError;

/// Maximum log bytes executed in one call. Bounds how long other threads wait for the store's lock
/// on the group.
const EXECUTE_BYTES_MAX: usize = 1024 * 1024;
/// The number of consecutive transient errors after which the storage engine stops. A full disk
/// does not count.
const ATTEMPTS_MAX: u32 = 5;

/// The thread that executes a step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Runner {
    /// The caller's thread, which never waits for the disk.
    Inline,
    ApplyThread,
    ExpensiveThread,
}

impl Runner {
    fn call_limits(self) -> CallLimits {
        match self {
            Runner::Inline => CallLimits::NONBLOCKING,
            Runner::ApplyThread => CallLimits::SHORT,
            Runner::ExpensiveThread => CallLimits::ONE_EXPENSIVE_RECORD,
        }
    }
}

/// The outcome of one unit of work.
pub(super) enum StepOutcome {
    /// The job is complete.
    Done,
    /// Progress was made, and work remains.
    Partial,
    /// No progress: the work would block, or is too expensive for this thread.
    Busy,
    /// No progress: the disk is full, or a transient error occurred.
    RetryLater,
}

/// The reason why a unit of work failed. Such an error is local to this node, so it never becomes a
/// command's result, which must be equal on all replicas (safety rule 6, docs/design-safety.md).
pub(super) enum ApplyError {
    /// The store cannot do the work now without blocking.
    Busy,
    DiskFull,
    /// A retry may succeed.
    Transient(String),
    /// A retry cannot succeed.
    Fatal(EngineError),
}

/// Executes up to `EXECUTE_BYTES_MAX` of the job, queues the commands' results for the JavaScript
/// thread and advances `group.executed`.
pub(super) fn execute_step(
    core: &Core,
    job: &mut ExecuteJob,
    runner: Runner,
) -> Result<StepOutcome, EngineError> {
    let group = job.group.clone();
    let from = group.executed.load(Ordering::Acquire) + 1;
    if from > job.to {
        return Ok(StepOutcome::Done);
    }
    let mut results = Vec::new();
    match read_and_execute(core, job, from, runner, &mut results) {
        Ok(executed) => {
            job.attempts = 0;
            // Queue the results first, so that a thread that sees the new index also finds them.
            job.completions.push_results(group.id, results);
            group.executed.store(executed.index, Ordering::Release);
            // Clients may see these results from now on. Record the index, so that a later read can
            // first have these entries written to RocksDB.
            if job.want_results {
                group
                    .results_queued
                    .store(executed.index, Ordering::Release);
            }
            // Write a shard split immediately. Until it is written, the group that was split cannot
            // execute further entries, and the new group cannot serve requests.
            if core.store.has_pending_split(group.id) {
                core.apply_queue
                    .push_urgent_write(PendingWrite::new(&group, &job.completions));
            }
            Ok(if executed.index >= job.to {
                StepOutcome::Done
            } else {
                StepOutcome::Partial
            })
        }
        Err(error) => retry_or_fail(core, error, &mut job.attempts, |reason| {
            apply_failed(group.id, from, reason)
        }),
    }
}

/// Writes the apply batches of `groups` in one RocksDB write, and advances their applied indexes.
/// With `non_blocking` it fails with `Busy` if RocksDB would stall the write.
pub(super) fn write_all(
    core: &Core,
    groups: &[Arc<Group>],
    non_blocking: bool,
) -> Result<(), ApplyError> {
    let ids: Vec<u32> = groups.iter().map(|group| group.id).collect();
    catch_panic(|| core.store.write_all(&ids, non_blocking))
        .map_err(|panic| ApplyError::Fatal(write_failed(&ids, &panic)))?
        .map_err(|error| classify_store_error(error, |reason| write_failed(&ids, reason)))?;
    // Scans slow down while many deletions are in the memtables.
    if core.store.has_many_deletions() {
        core.maintenance.request_flush();
    }
    core.set_store_full(false);
    // Requests a flush if the memtables are large, and checks the free disk space.
    core.maintenance.on_store_write(core);
    // If this write split a group, create the new (child) group's log in the WAL and notify the
    // JavaScript threads. This comes first, so that a thread that sees the parent's new applied
    // index also finds the child.
    split::start_and_report_children(core).map_err(ApplyError::Fatal)?;
    for group in groups {
        let applied = core.store.applied(group.id);
        // A revision is the sequence number of a command, as in etcd.
        group.revision.store(applied.revision, Ordering::Release);
        group.applied.store(applied.index, Ordering::Release);
    }
    // Threads poll this count to detect progress. Increment it last, so that a thread that sees the
    // new count also sees the new indexes.
    core.maintenance.apply_count.fetch_add(1, Ordering::Release);
    Ok(())
}

/// Returns `Busy` or `RetryLater` if the failure is retryable, and otherwise the error that stops
/// the storage engine. Counts transient errors in `attempts`. Once that count reaches
/// `ATTEMPTS_MAX`, calls `fatal_error` with the last error's text.
pub(super) fn retry_or_fail(
    core: &Core,
    failure: ApplyError,
    attempts: &mut u32,
    fatal_error: impl Fn(&str) -> EngineError,
) -> Result<StepOutcome, EngineError> {
    match failure {
        ApplyError::Busy => Ok(StepOutcome::Busy),
        ApplyError::DiskFull => {
            core.set_store_full(true);
            Ok(StepOutcome::RetryLater)
        }
        ApplyError::Transient(reason) => {
            *attempts += 1;
            if *attempts < ATTEMPTS_MAX {
                return Ok(StepOutcome::RetryLater);
            }
            Err(fatal_error(&reason))
        }
        ApplyError::Fatal(error) => Err(error),
    }
}

/// Executes entries starting at index `from`. Reads them from the WAL's in-memory tail without
/// copying if possible, and otherwise from disk. Returns the position of the last executed entry.
fn read_and_execute(
    core: &Core,
    job: &ExecuteJob,
    from: u64,
    runner: Runner,
    results: &mut Vec<u8>,
) -> Result<AppliedPosition, ApplyError> {
    let group = job.group.id;
    if let Some((chunks, _)) = core.wal.tail_chunks(group, from, job.to, EXECUTE_BYTES_MAX) {
        // A record is one encoded log entry. `records_without_checksum_check` does not verify their
        // checksums again.
        let mut records = chunks
            .iter()
            .flat_map(|chunk| record::records_without_checksum_check(chunk))
            .map_while(Result::ok);
        return execute_records(core, job, from, &mut records, runner, results);
    }
    if runner == Runner::Inline {
        return Err(ApplyError::Busy);
    }
    let chunk = core
        .wal
        .read(group, from, job.to, EXECUTE_BYTES_MAX)
        .map_err(|error| classify_wal_error(group, from, &error))?;
    let mut records = record::records_without_checksum_check(&chunk).map_while(Result::ok);
    execute_records(core, job, from, &mut records, runner, results)
}

fn execute_records<'r>(
    core: &Core,
    job: &ExecuteJob,
    from: u64,
    records: &mut dyn Iterator<Item = RecordView<'r>>,
    runner: Runner,
    results: &mut Vec<u8>,
) -> Result<AppliedPosition, ApplyError> {
    let group = job.group.id;
    let mode = ApplyMode {
        wants_results: job.want_results,
        no_slowdown: runner == Runner::Inline,
    };
    let mut log_bytes = 0;
    let mut records = records.inspect(|record| log_bytes += record.bytes().len());
    let (executed, cost) = core
        .store
        .execute_within(runner.call_limits(), group, &mut records, mode, results)
        .map_err(|error| classify_store_error(error, |reason| apply_failed(group, from, reason)))?;
    // Success without progress would make the caller loop forever.
    if executed.index < from {
        return Err(ApplyError::Fatal(apply_failed(
            group,
            from,
            "the log has no entry at that index",
        )));
    }
    core.maintenance.on_executed(core, log_bytes, cost);
    Ok(executed)
}

fn classify_store_error(
    error: StoreError,
    fatal_error: impl Fn(&str) -> EngineError,
) -> ApplyError {
    match error {
        StoreError::Busy => ApplyError::Busy,
        StoreError::DiskFull { .. } => ApplyError::DiskFull,
        StoreError::Io { .. } => ApplyError::Transient(error.to_string()),
        other => ApplyError::Fatal(fatal_error(&other.to_string())),
    }
}

fn classify_wal_error(group: u32, from: u64, error: &WalError) -> ApplyError {
    match error {
        WalError::Io { .. } => ApplyError::Transient(error.to_string()),
        other => ApplyError::Fatal(apply_failed(group, from, &other.to_string())),
    }
}

fn apply_failed(group: u32, index: u64, reason: &str) -> EngineError {
    EngineError::detailed(
        ErrorCode::CannotApply,
        &format!("cannot apply entry {index} of group {group}; this node has stopped"),
        reason,
        "if the entry's kind or version is unknown, upgrade eraft; if the entry is corrupt, copy the data from another replica",
        "neither this entry nor any later one was applied",
    ).with_cause(Cause::ApplyFailed { group, index })
}

pub(super) fn write_failed(groups: &[u32], reason: &str) -> EngineError {
    let ids: Vec<String> = groups.iter().map(u32::to_string).collect();
    let noun = if ids.len() == 1 { "group" } else { "groups" };
    EngineError::detailed(
        ErrorCode::Failed,
        &format!(
            "cannot write the store of {noun} {}; this node has stopped",
            ids.join(", ")
        ),
        reason,
        &os_error::restart_remedy(reason),
        "no acknowledged write was lost",
    )
    .with_cause(Cause::StoreWriteFailed)
}

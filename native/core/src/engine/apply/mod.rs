//! Applies committed log entries to the store in two steps. Entries are first *executed* in memory,
//! in log order, which produces their results. The accumulated apply batch is *written* to RocksDB
//! later.
//!
//! Both steps run inline on the caller's thread when they are cheap, and on the apply thread
//! otherwise. `store/store.rs` explains why results may be returned before the write.
//!
//! All groups share the apply thread, so it gives up on an entry that takes more than a few
//! milliseconds, such as a long script. The *expensive-entry thread* then executes that entry. It
//! serves the waiting groups in turn, one entry each, and delays no group with only cheap entries.
//!
//! ```text
//! mod      entry points and the inline fast paths
//! queue    pending work, and the permits to execute and to write
//! thread   the apply thread and the expensive-entry thread
//! steps    one unit of execution or writing, and its error handling
//! ```
//! SAFETY: each group's entries are executed in log order, exactly once.
//! Claim:   no entry is executed before its predecessor, twice, or concurrently with another entry
//!          of its group.
//! Why:     execution requires the group's permit, also when inline, and the inline path is refused
//!          while the group has a queued job. Each call starts after `group.executed`, which
//!          advances only after the store has accepted the entries.
//! Assumes: the store accepts all entries of one call or none; an engine has one apply queue.
//! Tested:  tests/engine/apply.rs, tests/engine/crash.rs.
//!
//! SAFETY: reads see only written entries, and every executed entry is eventually written.
//! Claim:   when `group.applied` is n, a read sees all entries up to n and no later ones.
//! Why:     only the holder of the write permit advances `applied`, after the store's write has
//!          succeeded. After a failed write the apply batch stays in the store and the
//!          request stays in the queue, so the apply thread retries until it succeeds or the engine
//!          fails. The entries stay in the log meanwhile: it is compacted only up to the index that
//!          RocksDB has flushed, which never exceeds `applied`.
//! Assumes: the store writes apply batches in order; `Store::write_all` writes everything that was
//!          executed before the call.
//! Tested:  tests/engine/execute.rs.

mod queue;
mod steps;
mod thread;

use std::sync::Arc;
use std::sync::atomic::Ordering;

pub(crate) use self::queue::ApplyQueue;
use self::queue::{ExecuteJob, PendingWrite};
use self::steps::{Runner, StepOutcome, execute_step, write_all};
pub(crate) use self::thread::{run, run_expensive, step};
use super::completions::CompletionQueues;
use super::core::{Core, Group};
use super::error::EngineError;

/// Limit on the total size of all groups' unwritten apply batches. At the limit, execution waits
/// until the largest batch is written. Groups that cannot be written now do not count, because they
/// must not block the others (see `ApplyQueue::unwritable_groups`).
const UNWRITTEN_BYTES_MAX: usize = 16 * 1024 * 1024;
/// `Options::inline_bytes_max` limits inline writes. Executing is much cheaper, so its inline limit
/// is this many times larger.
const EXECUTE_INLINE_FACTOR: usize = 8;

/// Executes the group's entries up to index `to`, and queues their results in `completions` for the
/// calling JavaScript thread. Returns true if this finished inline, and false if it was queued for
/// the apply thread.
///
/// @throws ERAFT_BAD_REQUEST if `to` is not yet durable on this node. Safety rule 4
///   (docs/design-safety.md) allows only committed, durable entries to be applied.
pub(crate) fn execute(
    core: &Core,
    group_id: u32,
    to: u64,
    completions: &Arc<CompletionQueues>,
) -> Result<bool, EngineError> {
    let mut job = new_job(
        core,
        group_id,
        to,
        /* want_results */ true,
        completions,
    )?;
    let done = try_execute_inline(core, &mut job);
    if !done {
        core.apply_queue.push(job);
        core.apply_queue.wake_thread();
    }
    Ok(done)
}

/// Executes the group's entries up to index `to` and writes them to RocksDB. Returns true if they
/// are written when the call returns. Otherwise the apply thread writes them, together with the
/// pending writes of other groups.
///
/// A client is waiting for the execution if `want_results`, and for the write if `is_urgent`. A
/// step with a waiting client runs inline when it is cheap.
///
/// Queued work that is not urgent starts at the next `ApplyQueue::wake_thread`. That is called only
/// once per event-loop iteration for all groups, because waking a thread costs CPU time.
///
/// @throws ERAFT_BAD_REQUEST in the same case as `execute`
pub(crate) fn apply(
    core: &Core,
    group_id: u32,
    to: u64,
    want_results: bool,
    is_urgent: bool,
    completions: &Arc<CompletionQueues>,
) -> Result<bool, EngineError> {
    let mut job = new_job(core, group_id, to, want_results, completions)?;
    if to <= job.group.applied.load(Ordering::Acquire) {
        return Ok(true);
    }
    let is_executed = to <= job.group.executed.load(Ordering::Acquire);
    if is_executed || (want_results || is_urgent) && try_execute_inline(core, &mut job) {
        if is_urgent {
            return Ok(write_inline_or_queue(core, &job.group, completions));
        }
        core.apply_queue
            .push_write(PendingWrite::new(&job.group, completions));
    } else {
        job.write_after = true;
        core.apply_queue.push(job);
        if is_urgent {
            core.apply_queue.wake_thread();
        }
    }
    Ok(false)
}

/// Writes the group's apply batch if it holds entries whose results were already returned, so that
/// reads see every acknowledged client write. Returns true if reads see them all now, and false if
/// the RocksDB write was queued for the apply thread.
///
/// Reads that do not wait for a specific index use this to see their client's own writes.
pub(crate) fn expose_acknowledged_writes(
    core: &Core,
    group: u32,
    completions: &Arc<CompletionQueues>,
) -> bool {
    let group = core.group(group);
    let acknowledged = group.results_queued.load(Ordering::Acquire);
    acknowledged <= group.applied.load(Ordering::Acquire)
        || write_inline_or_queue(core, &group, completions)
}

fn new_job(
    core: &Core,
    group: u32,
    to: u64,
    want_results: bool,
    completions: &Arc<CompletionQueues>,
) -> Result<ExecuteJob, EngineError> {
    let group = core.group(group);
    let durable = group.durable_index(core.wal.durable_seq());
    if to > durable {
        return Err(EngineError::bad_request(format!(
            "cannot apply group {} up to index {to}: the log is durable only up to index {durable}",
            group.id
        )));
    }
    Ok(ExecuteJob {
        group,
        to,
        completions: completions.clone(),
        want_results,
        write_after: false,
        attempts: 0,
    })
}

/// Tries to execute the job on the caller's thread. Returns false if the job must go to the apply
/// thread, which also retries and classifies any error.
fn try_execute_inline(core: &Core, job: &mut ExecuteJob) -> bool {
    let Some(_permit) = core.apply_queue.try_execute_permit(job.group.id) else {
        return false;
    };
    if job.to <= job.group.executed.load(Ordering::Acquire) {
        return true;
    }
    fits_inline(core, job)
        && matches!(
            execute_step(core, job, Runner::Inline),
            Ok(StepOutcome::Done)
        )
}

/// Returns true if the job's remaining entries are in memory and within the inline limit, and there
/// is capacity for their results and their apply batch.
fn fits_inline(core: &Core, job: &ExecuteJob) -> bool {
    let group = job.group.id;
    if !job.completions.has_results_capacity() || group_to_write_first(core).is_some() {
        return false;
    }
    let from = job.group.executed.load(Ordering::Acquire) + 1;
    let bytes_max = core.options.inline_bytes_max * EXECUTE_INLINE_FACTOR;
    // The WAL's tail is its in-memory copy of the newest entries.
    let Some((chunks, last)) = core.wal.tail_chunks(group, from, job.to, bytes_max) else {
        return false;
    };
    let bytes: usize = chunks.iter().map(|chunk| chunk.len()).sum();
    bytes <= bytes_max && last == job.to
}

/// Returns the group with the largest apply batch if the unwritten batches have reached
/// `UNWRITTEN_BYTES_MAX`. That batch must be written before execution continues.
fn group_to_write_first(core: &Core) -> Option<u32> {
    let unwritable = core.apply_queue.unwritable_groups();
    // *Open batch* is the store's name for an unwritten apply batch.
    let is_full = core.store.open_batch_bytes_excluding(&unwritable) >= UNWRITTEN_BYTES_MAX;
    is_full
        .then(|| core.store.largest_group_excluding(&unwritable))
        .flatten()
}

/// Writes the group's apply batch inline if it is small and the apply queue is idle, and returns
/// true. Otherwise queues an urgent write and returns false.
fn write_inline_or_queue(
    core: &Core,
    group: &Arc<Group>,
    completions: &Arc<CompletionQueues>,
) -> bool {
    let done = try_write_inline(core, group);
    if !done {
        core.apply_queue
            .push_urgent_write(PendingWrite::new(group, completions));
    }
    done
}

fn try_write_inline(core: &Core, group: &Arc<Group>) -> bool {
    let Some(_permit) = core.apply_queue.try_write_permit(group.id) else {
        return false;
    };
    core.store.open_batch_bytes(group.id) <= core.options.inline_bytes_max
        && write_all(
            core,
            std::slice::from_ref(group),
            /* non_blocking */ true,
        )
        .is_ok()
}

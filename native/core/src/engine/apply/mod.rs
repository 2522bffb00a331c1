//! Applies committed log entries to the store in two steps. Entries are first *executed* in memory,
//! in log order, which produces their results. The accumulated apply batch is *written* to RocksDB
//! later.
//!
//! Both steps run inline on the caller's thread when they are cheap, and on the apply thread
//! otherwise. `store/store.rs` explains why results may be returned before the write.
//!
//! ```text
//! mod      entry points and the inline fast paths
//! queue    pending work, and the permits to execute and to write
//! thread   the apply thread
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
//!          succeeded. After a failed write the sealed apply batch stays in the store and the
//!          request stays in the queue, so the apply thread retries until it succeeds or the engine
//!          fails. The log is compacted only up to the flushed index, which never exceeds
//!          `applied`.
//! Assumes: the store writes sealed apply batches in order; `Store::write` writes everything that
//!          was executed before the call.
//! Tested:  tests/engine/evaluate.rs.

mod queue;
mod steps;
mod thread;

use std::sync::Arc;
use std::sync::atomic::Ordering;

pub(crate) use self::queue::ApplyQueue;
use self::queue::{Due, Job};
use self::steps::{End, evaluate_some, write_all};
pub(crate) use self::thread::{run, step};
use super::core::{Core, Group};
use super::error::EngineError;
use super::queues::Queues;

/// Limit on the total size of all groups' open apply batches. At the limit, execution waits until
/// the largest batch is written. Excluded groups do not count: they cannot be written now and must
/// not block the others.
const OPEN_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Executing is much cheaper than writing, so its inline limit is this many times
/// `inline_bytes_max`.
const EVALUATE_INLINE_FACTOR: usize = 8;

/// Executes the group's entries up to index `to` and queues their results. Returns true if this
/// finished inline, and false if it was queued for the apply thread.
///
/// @throws ERAFT_BAD_REQUEST if `to` is not yet durable on this node (safety rule 4: applied index
///   <= min(commit index, durable index))
pub(crate) fn evaluate(
    core: &Core,
    group: u32,
    to: u64,
    owner: &Arc<Queues>,
) -> Result<bool, EngineError> {
    let mut job = accept(core, group, to, true, owner)?;
    let done = evaluate_inline(core, &mut job);
    if !done {
        core.applying.push(job);
        core.applying.interrupt();
    }
    Ok(done)
}

/// Executes the group's entries up to index `to` and writes them to RocksDB. Returns true if they
/// are written when the call returns. Otherwise the apply thread writes them, together with the
/// pending writes of other groups.
///
/// If `is_urgent`, a caller is waiting, so the work is done inline when it is cheap. Non-urgent
/// work starts at the next `ApplyQueue::interrupt`, which is called once per turn for all groups:
/// every wake-up of the apply thread takes CPU time from the busy threads.
///
/// @throws ERAFT_BAD_REQUEST in the same case as `execute`
pub(crate) fn apply(
    core: &Core,
    group: u32,
    to: u64,
    results: bool,
    is_urgent: bool,
    owner: &Arc<Queues>,
) -> Result<bool, EngineError> {
    let mut job = accept(core, group, to, results, owner)?;
    if to <= job.group.applied.load(Ordering::Acquire) {
        return Ok(true);
    }
    let is_evaluated = to <= job.group.evaluated.load(Ordering::Acquire);
    if is_evaluated || (results || is_urgent) && evaluate_inline(core, &mut job) {
        if is_urgent {
            return Ok(write_soon(core, &job.group, owner));
        }
        core.applying.push_due(Due::new(&job.group, owner));
    } else {
        job.write = true;
        core.applying.push(job);
        if is_urgent {
            core.applying.interrupt();
        }
    }
    Ok(false)
}

/// Makes all writes that this node has acknowledged visible to reads. Returns true if they are
/// visible now, and false if the write was queued for the apply thread.
///
/// This gives read-your-writes consistency to reads that do not wait for a specific index.
pub(crate) fn show(core: &Core, group: u32, owner: &Arc<Queues>) -> bool {
    let group = core.group(group);
    let answered = group.answered.load(Ordering::Acquire);
    answered <= group.applied.load(Ordering::Acquire) || write_soon(core, &group, owner)
}

fn accept(
    core: &Core,
    group: u32,
    to: u64,
    results: bool,
    owner: &Arc<Queues>,
) -> Result<Job, EngineError> {
    let group = core.group(group);
    let durable = group.durable_index(core.wal.durable());
    if to > durable {
        return Err(EngineError::bad_request(format!(
            "cannot apply group {} up to index {to}: the log is durable only up to index {durable}",
            group.id
        )));
    }
    Ok(Job {
        group,
        to,
        owner: owner.clone(),
        results,
        write: false,
        attempts: 0,
    })
}

/// Tries to execute the job on the caller's thread. Returns false if the job must go to the apply
/// thread, which also retries and classifies any error.
fn evaluate_inline(core: &Core, job: &mut Job) -> bool {
    let Some(_right) = core.applying.evaluate_if_idle(job.group.id) else {
        return false;
    };
    if job.to <= job.group.evaluated.load(Ordering::Acquire) {
        return true;
    }
    fits_inline(core, job) && matches!(evaluate_some(core, job, true), Ok(End::Done))
}

/// Returns true if the job's remaining entries are in memory and within the inline limit, and there
/// is capacity for their results and their apply batch.
fn fits_inline(core: &Core, job: &Job) -> bool {
    let group = job.group.id;
    if !job.owner.results_room() || group_to_write(core).is_some() {
        return false;
    }
    let from = job.group.evaluated.load(Ordering::Acquire) + 1;
    let bytes_max = core.options.inline_bytes_max * EVALUATE_INLINE_FACTOR;
    let Some((chunks, last)) = core.wal.tail_chunks(group, from, job.to, bytes_max) else {
        return false;
    };
    let bytes: usize = chunks.iter().map(|chunk| chunk.len()).sum();
    bytes <= bytes_max && last == job.to
}

/// Returns the group that must be written before execution continues, if the open apply batches
/// have reached `UNWRITTEN_BYTES_MAX`.
fn group_to_write(core: &Core) -> Option<u32> {
    let excluded = core.applying.excluded();
    let is_full = core.store.open_bytes_without(&excluded) >= OPEN_BYTES_MAX;
    is_full
        .then(|| core.store.fullest_without(&excluded))
        .flatten()
}

/// Writes the group's apply batch inline if it is small and the apply queue is idle, and returns
/// true. Otherwise queues an urgent write and returns false.
fn write_soon(core: &Core, group: &Arc<Group>, owner: &Arc<Queues>) -> bool {
    let done = write_inline(core, group);
    if !done {
        core.applying.push_urgent(Due::new(group, owner));
    }
    done
}

fn write_inline(core: &Core, group: &Arc<Group>) -> bool {
    let Some(_right) = core.applying.write_if_idle(group.id) else {
        return false;
    };
    core.store.open_bytes(group.id) <= core.options.inline_bytes_max
        && write_all(core, std::slice::from_ref(group), true).is_ok()
}

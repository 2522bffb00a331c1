//! The apply thread. It takes work from the apply queue: jobs that *execute* log entries in memory,
//! and *writes* of their effects to RocksDB. Each job or write has `completions`, the queues that
//! deliver command results and wake-ups to the JavaScript thread that requested it.
//!
//! The expensive-entry thread runs the same loop, but takes only the jobs that were too expensive
//! for the apply thread.

use std::time::Duration;

use super::group_to_write_first;
use super::queue::{ExecuteJob, PendingWrite, Work};
use super::steps::{Runner, StepOutcome, execute_step, retry_or_fail, write_all, write_failed};
use crate::engine::core::Core;

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Body of the apply thread. Returns when the engine stops.
pub(crate) fn run(core: &Core) {
    run_as(core, Runner::ApplyThread);
}

/// Body of the expensive-entry thread. Returns when the engine stops.
pub(crate) fn run_expensive(core: &Core) {
    run_as(core, Runner::ExpensiveThread);
}

fn run_as(core: &Core, runner: Runner) {
    let mut backoff = BACKOFF_MIN;
    while !core.stopped() {
        match run_once(core, runner, /* may_wait */ true) {
            Some(true) => backoff = BACKOFF_MIN,
            Some(false) => {
                core.apply_queue.back_off(backoff, || core.stopped());
                backoff = (backoff * 2).min(BACKOFF_MAX);
            }
            None if runner == Runner::ExpensiveThread => {
                core.apply_queue.wait_for_expensive_work(|| core.stopped())
            }
            None => core.apply_queue.wait_for_work(|| core.stopped()),
        }
    }
}

/// Runs one unit of work on the caller's thread, for the simulator, which has no apply thread.
/// Returns false if there is no work or it cannot make progress.
pub(crate) fn step(core: &Core) -> bool {
    [Runner::ApplyThread, Runner::ExpensiveThread]
        .into_iter()
        .any(|runner| run_once(core, runner, /* may_wait */ false) == Some(true))
}

/// Runs one unit of queued work and requeues the remainder. Returns `None` if there is no work,
/// `Some(true)` after progress, and `Some(false)` if the work must be retried later. With
/// `may_wait`, blocks while the job's queue of command results is full.
fn run_once(core: &Core, runner: Runner, may_wait: bool) -> Option<bool> {
    let work = match runner {
        Runner::ExpensiveThread => core.apply_queue.take_expensive_work(),
        _ => core.apply_queue.take_work(),
    };
    // Until it is dropped, the permit keeps other threads from doing conflicting work.
    match work? {
        Work::Write(pending, _permit) => Some(write_pending(core, pending)),
        Work::Execute(job, permit) => {
            let has_progressed = execute_job(core, job, runner, may_wait);
            drop(permit);
            if runner == Runner::ExpensiveThread {
                // The apply thread may have gone to sleep, and the job may be back in its queue.
                core.apply_queue.wake_thread();
            }
            Some(has_progressed)
        }
    }
}

/// Writes the executed entries of all `pending` groups in one RocksDB write. Returns false if that
/// failed.
fn write_pending(core: &Core, pending: Vec<PendingWrite>) -> bool {
    let groups: Vec<_> = pending.iter().map(|write| write.group.clone()).collect();
    let Err(failure) = write_all(core, &groups, /* non_blocking */ false) else {
        pending.iter().for_each(|write| write.completions.wake());
        return true;
    };
    let ids: Vec<u32> = groups.iter().map(|group| group.id).collect();
    let mut attempts = pending
        .iter()
        .map(|write| write.attempts)
        .max()
        .unwrap_or(0);
    match retry_or_fail(core, failure, &mut attempts, |reason| {
        write_failed(&ids, reason)
    }) {
        Ok(_) => core.apply_queue.push_failed_writes(pending, attempts),
        Err(error) => core.fail(error),
    }
    false
}

/// Executes one step of the job and requeues the remainder. Returns false if it must be retried
/// later.
fn execute_job(core: &Core, mut job: ExecuteJob, runner: Runner, may_wait: bool) -> bool {
    // Backpressure: produce no more results until the JavaScript thread has consumed earlier ones.
    if job.want_results && may_wait {
        job.completions
            .wait_for_results_capacity(&|| core.stopped());
    } else if job.want_results && !job.completions.has_results_capacity() {
        core.apply_queue.push_remainder(job);
        return false;
    }
    // If unwritten effects take too much memory, first write those of the group that has the most.
    if let Some(group) = group_to_write_first(core) {
        let group = core.group(group);
        core.apply_queue
            .push_urgent_write(PendingWrite::new(&group, &job.completions));
        core.apply_queue.push_remainder(job);
        return true;
    }
    let outcome = execute_step(core, &mut job, runner);
    if runner == Runner::ExpensiveThread
        && matches!(outcome, Ok(StepOutcome::Done | StepOutcome::Partial))
    {
        // Write after each expensive entry. Only written entries are flushed, and a flush is what
        // keeps them from being executed again after a crash.
        core.apply_queue.push_urgent_write(job.pending_write());
    }
    match outcome {
        Ok(StepOutcome::Done) => {
            if job.write_after {
                core.apply_queue.push_write(job.pending_write());
            }
            job.completions.wake();
        }
        Ok(StepOutcome::Partial) => {
            job.completions.wake();
            core.apply_queue.push_remainder(job);
        }
        Ok(StepOutcome::Busy) if runner == Runner::ApplyThread => {
            core.apply_queue.push_expensive(job)
        }
        Ok(StepOutcome::Busy | StepOutcome::RetryLater) => {
            core.apply_queue.push_remainder(job);
            return false;
        }
        Err(error) => core.fail(error),
    }
    true
}

//! The apply thread, which runs the pending writes and execute jobs of the apply queue.

use std::time::Duration;

use super::group_to_write;
use super::queue::{Due, Job, Work};
use super::steps::{End, evaluate_some, judge, write_all, write_failed};
use crate::engine::core::Core;

const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_LONGEST: Duration = Duration::from_secs(1);

/// Body of the apply thread. Returns when the engine stops.
pub(crate) fn run(core: &Core) {
    let mut pause = PAUSE_FIRST;
    while !core.stopped() {
        match work(core, true) {
            Some(true) => pause = PAUSE_FIRST,
            Some(false) => {
                core.applying.pause(pause, || core.stopped());
                pause = (pause * 2).min(PAUSE_LONGEST);
            }
            None => core.applying.wait_for_work(|| core.stopped()),
        }
    }
}

/// Runs one unit of work in stepped mode. Returns false if there is none or it cannot make
/// progress.
pub(crate) fn step(core: &Core) -> bool {
    work(core, false) == Some(true)
}

/// Runs one unit of the oldest work and requeues the remainder. Returns `None` if there is no work,
/// `Some(true)` after progress, and `Some(false)` if the work must be retried later.
fn work(core: &Core, may_wait: bool) -> Option<bool> {
    match core.applying.take_work()? {
        Work::Write(due, _right) => Some(write_due(core, due)),
        Work::Evaluate(job, _right) => Some(evaluate_job(core, job, may_wait)),
    }
}

fn write_due(core: &Core, due: Vec<Due>) -> bool {
    let groups: Vec<_> = due.iter().map(|due| due.group.clone()).collect();
    let Err(refusal) = write_all(core, &groups, false) else {
        due.iter().for_each(|due| due.owner.wake());
        return true;
    };
    let ids: Vec<u32> = groups.iter().map(|group| group.id).collect();
    let mut attempts = due.iter().map(|due| due.attempts).max().unwrap_or(0);
    match judge(core, refusal, &mut attempts, |why| write_failed(&ids, why)) {
        Ok(_) => core.applying.push_failed(due, attempts),
        Err(error) => core.fail(error),
    }
    false
}

fn evaluate_job(core: &Core, mut job: Job, may_wait: bool) -> bool {
    if job.results && may_wait {
        job.owner.wait_for_results_room(&|| core.stopped());
    } else if job.results && !job.owner.results_room() {
        core.applying.push_rest(job);
        return false;
    }
    if let Some(group) = group_to_write(core) {
        let group = core.group(group);
        core.applying.push_urgent(Due::new(&group, &job.owner));
        core.applying.push_rest(job);
        return true;
    }
    match evaluate_some(core, &mut job, false) {
        Ok(End::Done) => {
            if job.write {
                core.applying.push_due(job.due());
            }
            job.owner.wake();
        }
        Ok(End::Partly) => {
            job.owner.wake();
            core.applying.push_rest(job);
        }
        Ok(End::Later) => {
            core.applying.push_rest(job);
            return false;
        }
        Err(error) => core.fail(error),
    }
    true
}

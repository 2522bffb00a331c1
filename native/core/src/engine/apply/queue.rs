//! The apply thread's work queue, and the permits that serialize execution and writing.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::engine::core::Group;
use crate::engine::queues::Queues;

/// Maximum number of execute jobs that may run ahead of a pending write in order to share it.
const JOINED_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct ApplyQueue {
    state: Mutex<State>,
    wake: Condvar,
}

/// At most one thread executes a given group. At most one thread writes, and its write may cover
/// several groups.
#[derive(Default)]
struct State {
    /// Jobs to execute: in order within a group, round-robin across groups.
    jobs: VecDeque<Job>,
    evaluating: Vec<u32>,
    /// Groups whose apply batches are waiting to be written.
    due: VecDeque<Due>,
    /// The number of jobs executed since the last write. Set to `JOBS_PER_WRITE_MAX` to make the
    /// next write run immediately.
    joined: usize,
    writing: Vec<u32>,
    /// True from a wake-up of the apply thread until it has drained the queue. While false, queued
    /// work waits for the next `interrupt`.
    is_awake: bool,
    /// Groups whose work is suspended until `readmit`, during a snapshot install or a replica
    /// removal.
    excluded: Vec<u32>,
}

/// A request to execute a group's entries up to index `to`.
pub(super) struct Job {
    pub group: Arc<Group>,
    pub to: u64,
    pub owner: Arc<Queues>,
    pub results: bool,
    /// Whether to write the entries after executing them.
    pub write: bool,
    pub attempts: u32,
}

/// A request to write everything that the group has executed so far.
pub(super) struct Due {
    pub group: Arc<Group>,
    pub owner: Arc<Queues>,
    pub attempts: u32,
}

pub(super) enum Work<'a> {
    /// Contains each group at most once.
    Write(Vec<Due>, Right<'a>),
    Evaluate(Job, Right<'a>),
}

/// The permission to execute a group or to write. Released on drop, also during a panic.
pub(super) struct Right<'a> {
    queue: &'a ApplyQueue,
    end: fn(&mut State, u32),
    group: u32,
}

impl Drop for Right<'_> {
    fn drop(&mut self) {
        let mut state = self.queue.state.lock();
        (self.end)(&mut state, self.group);
        if state.is_awake {
            self.queue.wake.notify_all(); // the apply thread may be waiting for this permit
        }
    }
}

impl ApplyQueue {
    /// Wakes the apply thread.
    pub fn interrupt(&self) {
        self.state.lock().is_awake = true;
        self.wake.notify_all();
    }

    pub fn clear(&self) {
        let mut state = self.state.lock();
        state.jobs.clear();
        state.due.clear();
    }

    pub(super) fn push(&self, job: Job) {
        let mut state = self.state.lock();
        let mut others = state.jobs.iter_mut().rev();
        match others.find(|other| other.group.id == job.group.id) {
            Some(last) if last.is_continued_by(&job) => {
                last.to = last.to.max(job.to);
                last.write |= job.write;
            }
            _ => state.jobs.push_back(job),
        }
    }

    /// Requeues a partly executed job: ahead of its group's other jobs, or at the back if there are
    /// none.
    pub(super) fn push_rest(&self, job: Job) {
        let jobs = &mut self.state.lock().jobs;
        let next = jobs.iter().position(|other| other.group.id == job.group.id);
        jobs.insert(next.unwrap_or(jobs.len()), job);
    }

    pub(super) fn push_due(&self, due: Due) {
        let mut state = self.state.lock();
        if !state.due.iter().any(|other| other.is_met_with(&due)) {
            state.due.push_back(due);
        }
    }

    /// Queues a write that runs before any further jobs, because a caller is waiting for it or for
    /// the memory that it frees.
    pub(super) fn push_urgent(&self, due: Due) {
        self.push_due(due);
        self.state.lock().joined = JOINED_MAX;
        self.interrupt();
    }

    /// Requeues writes that have failed `attempts` times, ahead of all other work. No job runs
    /// first, because the store rejects entries that read from RocksDB until the write succeeds.
    pub(super) fn push_failed(&self, failed: Vec<Due>, attempts: u32) {
        let state = &mut *self.state.lock();
        for each in failed.into_iter().rev() {
            state.due.push_front(Due { attempts, ..each });
        }
        state.joined = JOINED_MAX;
    }

    /// Returns a permit to execute inline, unless the group is executing, queued or excluded. A
    /// write may run concurrently.
    pub(super) fn evaluate_if_idle(&self, group: u32) -> Option<Right<'_>> {
        let state = &mut *self.state.lock();
        let queued = state.jobs.iter().any(|job| job.group.id == group);
        let busy = queued || state.evaluating.contains(&group) || state.is_excluded(group);
        (!busy).then(|| self.evaluate(state, group))
    }

    /// Returns a permit to write inline, if no other work is running or ready to run.
    pub(super) fn write_if_idle(&self, group: u32) -> Option<Right<'_>> {
        let state = &mut *self.state.lock();
        let busy = !state.evaluating.is_empty() || state.is_writing() || state.is_excluded(group);
        let idle = !busy && state.next_due().or(state.next_job()).is_none();
        idle.then(|| self.write(state, vec![group]))
    }

    /// Takes the oldest runnable work together with its permit. Writes have priority, because they
    /// were requested earlier and they free memory. The exception is a job that will also need a
    /// write: it runs first, so that one write covers both.
    pub(super) fn take_work(&self) -> Option<Work<'_>> {
        let state = &mut *self.state.lock();
        if !state.has_work() {
            state.is_awake = !state.jobs.is_empty() || !state.due.is_empty();
            return None;
        }
        if !state.may_join() {
            let due = state.take_due();
            let right = self.write(state, due.iter().map(|due| due.group.id).collect());
            return Some(Work::Write(due, right));
        }
        let at = state.next_job()?;
        state.joined += 1;
        let job = state.jobs.remove(at)?;
        let right = self.evaluate(state, job.group.id);
        Some(Work::Evaluate(job, right))
    }

    /// Suspends the group until `readmit`; later requests stay queued. Returns false, and does
    /// nothing, if the group has running or queued work or is already excluded.
    pub(crate) fn exclude(&self, group: u32) -> bool {
        let state = &mut *self.state.lock();
        let busy = state.evaluating.contains(&group)
            || state.writing.contains(&group)
            || state.jobs.iter().any(|job| job.group.id == group)
            || state.due.iter().any(|due| due.group.id == group)
            || state.is_excluded(group);
        if !busy {
            state.excluded.push(group);
        }
        !busy
    }

    pub(super) fn excluded(&self) -> Vec<u32> {
        self.state.lock().excluded.clone()
    }

    /// Undoes `exclude`. Does nothing if the group is not excluded.
    pub(crate) fn readmit(&self, group: u32) {
        let state = &mut *self.state.lock();
        state.excluded.retain(|excluded| *excluded != group);
        self.wake.notify_all();
    }

    /// Discards the queued work of an excluded group that has been removed, and ends its exclusion.
    pub(crate) fn forget(&self, group: u32) {
        let mut state = self.state.lock();
        state.jobs.retain(|job| job.group.id != group);
        state.due.retain(|due| due.group.id != group);
        drop(state);
        self.readmit(group);
    }

    fn evaluate(&self, state: &mut State, group: u32) -> Right<'_> {
        state.evaluating.push(group);
        let end = |state: &mut State, group| state.evaluating.retain(|other| *other != group);
        Right {
            queue: self,
            end,
            group,
        }
    }

    fn write(&self, state: &mut State, groups: Vec<u32>) -> Right<'_> {
        state.writing = groups;
        let end = |state: &mut State, _| state.writing.clear();
        Right {
            queue: self,
            end,
            group: 0,
        }
    }

    /// Sleeps until there may be work.
    pub(super) fn wait_for_work(&self, stopped: impl Fn() -> bool) {
        let mut state = self.state.lock();
        if !state.has_work() && !stopped() {
            self.wake.wait(&mut state);
        }
    }

    /// Sleeps for `duration` even if new work arrives, because an immediate retry would fail again.
    pub(super) fn pause(&self, pause: Duration, stopped: impl Fn() -> bool) {
        let until = Instant::now() + pause;
        let mut state = self.state.lock();
        while !stopped() && !self.wake.wait_until(&mut state, until).timed_out() {}
    }
}

impl State {
    fn is_excluded(&self, group: u32) -> bool {
        self.excluded.contains(&group)
    }

    fn is_writing(&self) -> bool {
        !self.writing.is_empty()
    }

    /// Returns true if the next job should run before the next write.
    fn may_join(&self) -> bool {
        let next = self.next_job().map(|at| &self.jobs[at]);
        let joins = next.is_some_and(|job| job.write) && self.joined < JOINED_MAX;
        self.next_due().is_none() || joins
    }

    /// Takes all writes that can run now, one per group. A second request for the same group, from
    /// another handle, stays queued for the next write.
    fn take_due(&mut self) -> Vec<Due> {
        self.joined = 0;
        let mut taken: Vec<Due> = Vec::new();
        let all = std::mem::take(&mut self.due);
        for due in all {
            let again = taken.iter().any(|other| other.group.id == due.group.id);
            if again || self.is_excluded(due.group.id) {
                self.due.push_back(due);
            } else {
                taken.push(due);
            }
        }
        taken
    }

    fn next_due(&self) -> Option<usize> {
        let mut due = self.due.iter();
        due.position(|due| !self.is_excluded(due.group.id))
    }

    fn next_job(&self) -> Option<usize> {
        let mut jobs = self.jobs.iter();
        jobs.position(|job| {
            !self.is_excluded(job.group.id) && !self.evaluating.contains(&job.group.id)
        })
    }

    /// Returns true if the apply thread can make progress. It does not execute during an inline
    /// write, because the store would reject entries that read from RocksDB.
    fn has_work(&self) -> bool {
        !self.is_writing() && self.next_due().or(self.next_job()).is_some()
    }
}

impl Job {
    /// Returns true if `next`, a later job of the same group, can be merged into this one.
    fn is_continued_by(&self, next: &Job) -> bool {
        self.results == next.results && Arc::ptr_eq(&self.owner, &next.owner)
    }

    pub(super) fn due(&self) -> Due {
        Due::new(&self.group, &self.owner)
    }
}

impl Due {
    pub(super) fn new(group: &Arc<Group>, owner: &Arc<Queues>) -> Due {
        Due {
            group: group.clone(),
            owner: owner.clone(),
            attempts: 0,
        }
    }

    /// Returns true if both requests are for the same group and handle.
    fn is_met_with(&self, other: &Due) -> bool {
        self.group.id == other.group.id && Arc::ptr_eq(&self.owner, &other.owner)
    }
}

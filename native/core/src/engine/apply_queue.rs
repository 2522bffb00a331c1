//! The apply thread's work queue, and the permits that serialize execution and writing.
//!
//! A caller may also execute or write *inline*, on its own thread, if it obtains the permit. The
//! callers are JavaScript threads. Each has its own `CompletionQueues`, through which it receives
//! results and notifications.
//!
//! While a group's batch is being written, or after that write has failed, RocksDB is *stale*: it
//! lacks that batch. The store then executes only those entries of the group that need no read from
//! RocksDB, and refuses others.
//!
//! An entry is *expensive* if it would occupy the apply thread for more than a few milliseconds, as
//! a long script does. A second thread executes such entries, so that other groups need not wait.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::completions::CompletionQueues;
use super::groups::Group;
use crate::debug_invariant;

/// A pending write waits for at most this many execute jobs. Waiting lets one RocksDB write cover
/// them all.
const JOBS_PER_WRITE_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct ApplyQueue {
    state: Mutex<State>,
    wake: Condvar,
    wake_expensive: Condvar,
}

/// At most one thread executes a given group. At most one thread writes, and its write may cover
/// several groups.
#[derive(Default)]
struct State {
    /// Jobs to execute: in order within a group, round-robin across groups.
    jobs: VecDeque<ExecuteJob>,
    /// The ids of the groups that are being executed.
    executing: Vec<u32>,
    /// The groups whose first job waits for the expensive-entry thread, in order of arrival.
    awaiting_expensive: VecDeque<u32>,
    /// The group that the expensive-entry thread is executing. It is also in `executing`. It must
    /// not be written meanwhile, because the writing thread would wait for the group's lock.
    executing_expensive: Option<u32>,
    /// Groups whose apply batches are waiting to be written.
    pending_writes: VecDeque<PendingWrite>,
    /// The number of jobs executed since the last write.
    jobs_since_write: usize,
    /// True if the next write must run before any further job.
    is_write_urgent: bool,
    /// The ids of the groups in the running write.
    writing: Vec<u32>,
    /// True from a call of `wake_thread` until the queue is empty. Releasing a permit wakes the
    /// apply thread only while this is set, so that inline work alone causes no wake-ups.
    is_draining: bool,
    /// Groups whose work is suspended until `resume`, during a snapshot install or a replica
    /// removal.
    suspended: Vec<u32>,
}

/// A request to execute a group's entries up to index `to`.
pub(super) struct ExecuteJob {
    pub group: Arc<Group>,
    pub to: u64,
    pub completions: Arc<CompletionQueues>,
    /// Whether to queue the commands' results in `completions`.
    pub want_results: bool,
    /// Whether to write the entries' effects to RocksDB after executing them.
    pub write_after: bool,
    /// The number of consecutive transient failures so far.
    pub attempts: u32,
}

/// A request to write everything that the group has executed so far.
pub(super) struct PendingWrite {
    pub group: Arc<Group>,
    pub completions: Arc<CompletionQueues>,
    /// The number of consecutive transient failures so far.
    pub attempts: u32,
}

pub(super) enum Work<'a> {
    /// Contains each group at most once.
    Write(Vec<PendingWrite>, Permit<'a>),
    Execute(ExecuteJob, Permit<'a>),
}

/// The permission to execute a group or to write. Released on drop, also during a panic.
pub(super) struct Permit<'a> {
    queue: &'a ApplyQueue,
    /// The group that the holder may execute, or `None` for the permit to write.
    group: Option<u32>,
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = self.queue.state.lock();
        match self.group {
            Some(group) => {
                state.executing.retain(|other| *other != group);
                state.executing_expensive.take_if(|other| *other == group);
            }
            None => state.writing.clear(),
        }
        if state.is_draining {
            self.queue.wake.notify_all(); // the apply thread may be waiting for this permit
        }
        if state.next_expensive_group().is_some() {
            self.queue.wake_expensive.notify_all();
        }
    }
}

impl ApplyQueue {
    /// Wakes the apply thread, which then works until the queue is empty.
    pub fn wake_thread(&self) {
        self.state.lock().is_draining = true;
        self.wake.notify_all();
    }

    /// Wakes both threads, so that they notice that the engine has stopped.
    pub fn wake_all_threads(&self) {
        self.wake_thread();
        self.wake_expensive.notify_all();
    }

    /// Returns true if no work is queued or running.
    pub fn is_idle(&self) -> bool {
        let state = self.state.lock();
        let is_running = state.is_writing() || !state.executing.is_empty();
        !is_running && state.jobs.is_empty() && state.pending_writes.is_empty()
    }

    pub fn clear(&self) {
        let mut state = self.state.lock();
        state.awaiting_expensive.clear();
        state.jobs.clear();
        state.pending_writes.clear();
    }

    /// Queues a job, or merges it into the last queued job of its group.
    pub(super) fn push(&self, job: ExecuteJob) {
        let mut state = self.state.lock();
        let mut newest_first = state.jobs.iter_mut().rev();
        match newest_first.find(|other| other.group.id == job.group.id) {
            Some(last) if last.can_merge_with(&job) => {
                last.to = last.to.max(job.to);
                last.write_after |= job.write_after;
            }
            _ => state.jobs.push_back(job),
        }
    }

    /// Requeues a partly executed job ahead of its group's other jobs. All of them move behind the
    /// jobs of other groups.
    pub(super) fn push_remainder(&self, job: ExecuteJob) {
        let jobs = &mut self.state.lock().jobs;
        let (same_group, other_groups): (VecDeque<_>, _) = jobs
            .drain(..)
            .partition(|other| other.group.id == job.group.id);
        *jobs = other_groups;
        jobs.push_back(job);
        jobs.extend(same_group);
    }

    /// Requeues a job for the expensive-entry thread. The caller must hold the group's permit,
    /// whose release wakes that thread.
    pub(super) fn push_expensive(&self, job: ExecuteJob) {
        self.state.lock().awaiting_expensive.push_back(job.group.id);
        self.push_remainder(job);
    }

    /// Queues a write, unless an equal request is already queued. Does not wake the apply thread.
    pub(super) fn push_write(&self, write: PendingWrite) {
        let writes = &mut self.state.lock().pending_writes;
        if !writes.iter().any(|other| other.is_duplicate_of(&write)) {
            writes.push_back(write);
        }
    }

    /// Queues a write that runs before any further jobs, because a caller is waiting for it or for
    /// the memory that it frees.
    pub(super) fn push_urgent_write(&self, write: PendingWrite) {
        self.push_write(write);
        self.state.lock().is_write_urgent = true;
        self.wake_thread();
    }

    /// Requeues writes that have failed `attempts` times. They go ahead of all execute jobs,
    /// because RocksDB stays stale until they succeed.
    pub(super) fn push_failed_writes(&self, failed: Vec<PendingWrite>, attempts: u32) {
        let state = &mut *self.state.lock();
        for write in failed.into_iter().rev() {
            state
                .pending_writes
                .push_front(PendingWrite { attempts, ..write });
        }
        state.is_write_urgent = true;
    }

    /// Returns a permit to execute inline, unless the group is executing, queued or suspended. A
    /// running write does not prevent this: if the store refuses an entry because RocksDB is stale,
    /// the caller queues the job.
    pub(super) fn try_execute_permit(&self, group: u32) -> Option<Permit<'_>> {
        let state = &mut *self.state.lock();
        (!state.is_occupied(group)).then(|| self.grant_execute(state, group))
    }

    /// Returns a permit to write inline, if no other work is running or ready to run.
    pub(super) fn try_write_permit(&self, group: u32) -> Option<Permit<'_>> {
        let state = &mut *self.state.lock();
        let is_executing_cheap = state.executing.len() > state.executing_expensive.iter().len();
        let busy = is_executing_cheap || state.is_writing() || !state.is_writable(group);
        (!busy && !state.has_runnable_work()).then(|| self.grant_write(state, vec![group]))
    }

    /// Takes the next runnable work together with its permit. Pending writes go before jobs,
    /// because writes free memory. The exception is a job that will also need a write: it runs
    /// first, so that one write covers both.
    pub(super) fn take_work(&self) -> Option<Work<'_>> {
        let state = &mut *self.state.lock();
        if !state.has_runnable_work() {
            state.is_draining = !state.jobs.is_empty() || !state.pending_writes.is_empty();
            return None;
        }
        if !state.should_execute_next() {
            let writes = state.take_pending_writes();
            let permit =
                self.grant_write(state, writes.iter().map(|write| write.group.id).collect());
            return Some(Work::Write(writes, permit));
        }
        let position = state.next_job_position()?;
        state.jobs_since_write += 1;
        let job = state.jobs.remove(position)?;
        let permit = self.grant_execute(state, job.group.id);
        Some(Work::Execute(job, permit))
    }

    /// Takes the next job for the expensive-entry thread, together with its permit.
    pub(super) fn take_expensive_work(&self) -> Option<Work<'_>> {
        let state = &mut *self.state.lock();
        let group = state.next_expensive_group()?;
        state.awaiting_expensive.retain(|other| *other != group);
        let position = state.jobs.iter().position(|job| job.group.id == group)?;
        let job = state.jobs.remove(position)?;
        state.executing_expensive = Some(group);
        Some(Work::Execute(job, self.grant_execute(state, group)))
    }

    /// Suspends the group until `resume`; later requests stay queued. Returns false, and does
    /// nothing, if the group has running or queued work or is already suspended.
    pub(crate) fn suspend(&self, group: u32) -> bool {
        let state = &mut *self.state.lock();
        let busy = state.is_occupied(group) || state.has_write(group);
        if !busy {
            state.suspended.push(group);
        }
        !busy
    }

    pub(crate) fn is_suspended(&self, group: u32) -> bool {
        self.state.lock().is_suspended(group)
    }

    /// Returns the groups that are suspended or are executing an expensive entry.
    pub(super) fn unwritable_groups(&self) -> Vec<u32> {
        let state = self.state.lock();
        let suspended = state.suspended.iter().copied();
        suspended.chain(state.executing_expensive).collect()
    }

    /// Undoes `suspend`. Does nothing if the group is not suspended.
    pub(crate) fn resume(&self, group: u32) {
        let state = &mut *self.state.lock();
        state.suspended.retain(|other| *other != group);
        self.wake.notify_all();
    }

    /// Discards the queued work of a suspended group that has been removed, and ends its
    /// suspension.
    pub(crate) fn remove_group(&self, group: u32) {
        let mut state = self.state.lock();
        state.jobs.retain(|job| job.group.id != group);
        state.pending_writes.retain(|write| write.group.id != group);
        drop(state);
        self.resume(group);
    }

    fn grant_execute(&self, state: &mut State, group: u32) -> Permit<'_> {
        debug_invariant!(
            !state.executing.contains(&group) && !state.is_suspended(group),
            "only one thread may execute a group, and none while it is suspended"
        );
        state.executing.push(group);
        Permit {
            queue: self,
            group: Some(group),
        }
    }

    fn grant_write(&self, state: &mut State, groups: Vec<u32>) -> Permit<'_> {
        debug_invariant!(
            !state.is_writing() && !groups.iter().any(|group| state.is_suspended(*group)),
            "only one thread may write, and it must not write a suspended group"
        );
        state.writing = groups;
        Permit {
            queue: self,
            group: None,
        }
    }

    /// Sleeps until there may be work.
    pub(super) fn wait_for_work(&self, stopped: impl Fn() -> bool) {
        let mut state = self.state.lock();
        if !state.has_runnable_work() && !stopped() {
            self.wake.wait(&mut state);
        }
    }

    /// Sleeps until there may be work for the expensive-entry thread.
    pub(super) fn wait_for_expensive_work(&self, stopped: impl Fn() -> bool) {
        let mut state = self.state.lock();
        if state.next_expensive_group().is_none() && !stopped() {
            self.wake_expensive.wait(&mut state);
        }
    }

    /// Sleeps for `duration` even if new work arrives, because an immediate retry would fail again.
    pub(super) fn back_off(&self, duration: Duration, stopped: impl Fn() -> bool) {
        let deadline = Instant::now() + duration;
        let mut state = self.state.lock();
        while !stopped() && !self.wake.wait_until(&mut state, deadline).timed_out() {}
    }
}

impl State {
    fn is_suspended(&self, group: u32) -> bool {
        self.suspended.contains(&group)
    }

    fn is_writable(&self, group: u32) -> bool {
        !self.is_suspended(group) && self.executing_expensive != Some(group)
    }

    /// Returns true if the group has a queued or running job, or is suspended.
    fn is_occupied(&self, group: u32) -> bool {
        let is_queued = self.jobs.iter().any(|job| job.group.id == group);
        is_queued || self.executing.contains(&group) || self.is_suspended(group)
    }

    /// Returns true if the group has a queued or running write.
    fn has_write(&self, group: u32) -> bool {
        let mut writes = self.pending_writes.iter();
        self.writing.contains(&group) || writes.any(|write| write.group.id == group)
    }

    fn is_writing(&self) -> bool {
        !self.writing.is_empty()
    }

    /// Returns true if the next job should run before the next write.
    fn should_execute_next(&self) -> bool {
        let next = self
            .next_job_position()
            .map(|position| &self.jobs[position]);
        let can_share_next_write =
            next.is_some_and(|job| job.write_after) && self.jobs_since_write < JOBS_PER_WRITE_MAX;
        !self.has_runnable_write() || (can_share_next_write && !self.is_write_urgent)
    }

    /// Takes all writes that can run now, one per group. A second request for the same group, from
    /// another JavaScript thread, stays queued for the next write.
    fn take_pending_writes(&mut self) -> Vec<PendingWrite> {
        self.jobs_since_write = 0;
        self.is_write_urgent = false;
        let mut taken: Vec<PendingWrite> = Vec::new();
        let all = std::mem::take(&mut self.pending_writes);
        for write in all {
            let is_duplicate = taken.iter().any(|other| other.group.id == write.group.id);
            if is_duplicate || !self.is_writable(write.group.id) {
                self.pending_writes.push_back(write);
            } else {
                taken.push(write);
            }
        }
        taken
    }

    fn has_runnable_write(&self) -> bool {
        let mut writes = self.pending_writes.iter();
        writes.any(|write| self.is_writable(write.group.id))
    }

    fn next_job_position(&self) -> Option<usize> {
        let mut jobs = self.jobs.iter();
        jobs.position(|job| {
            let group = job.group.id;
            !self.is_suspended(group)
                && !self.executing.contains(&group)
                && !self.awaiting_expensive.contains(&group)
        })
    }

    /// Returns the next group that the expensive-entry thread can execute. A group's pending write
    /// goes first, because it would otherwise have to wait for the expensive entry.
    fn next_expensive_group(&self) -> Option<u32> {
        let mut waiting = self.awaiting_expensive.iter().copied();
        waiting.find(|group| !self.executing.contains(group) && !self.has_write(*group))
    }

    /// Returns true if the apply thread can make progress. It cannot during an inline write, which
    /// excludes other writes and leaves RocksDB stale for execute jobs.
    fn has_runnable_work(&self) -> bool {
        !self.is_writing() && (self.has_runnable_write() || self.next_job_position().is_some())
    }
}

impl ExecuteJob {
    /// Returns true if `next`, a later job of the same group, can be merged into this one.
    fn can_merge_with(&self, next: &ExecuteJob) -> bool {
        self.want_results == next.want_results && Arc::ptr_eq(&self.completions, &next.completions)
    }

    pub(super) fn pending_write(&self) -> PendingWrite {
        PendingWrite::new(&self.group, &self.completions)
    }
}

impl PendingWrite {
    pub(super) fn new(group: &Arc<Group>, completions: &Arc<CompletionQueues>) -> PendingWrite {
        PendingWrite {
            group: group.clone(),
            completions: completions.clone(),
            attempts: 0,
        }
    }

    /// Returns true if both requests are for the same group and notify the same completion queues.
    fn is_duplicate_of(&self, other: &PendingWrite) -> bool {
        self.group.id == other.group.id && Arc::ptr_eq(&self.completions, &other.completions)
    }
}

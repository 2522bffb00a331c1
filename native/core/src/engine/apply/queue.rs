//! What is left to the apply thread, and the rights to evaluate and to write.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::engine::core::Group;
use crate::engine::queues::Queues;

/// So many jobs are done before a write that waits for them, at most.
const JOINED_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct ApplyQueue {
    state: Mutex<State>,
    wake: Condvar,
}

/// Each group is evaluated by one at a time, and one writes, any number of them.
#[derive(Default)]
struct State {
    /// To be evaluated: those of a group in order, and groups by turns.
    jobs: VecDeque<Job>,
    evaluating: Vec<u32>,
    /// To be written.
    due: VecDeque<Due>,
    /// Records that were evaluated since something is due, to be written with it.
    joined: usize,
    writing: Vec<u32>,
    /// The apply thread was woken, and has not come to the end since. What is queued otherwise waits until it is.
    is_awake: bool,
    /// Nothing of these groups is done until `readmit`.
    excluded: Vec<u32>,
}

/// Records to be evaluated, up to `to`.
pub(super) struct Job {
    pub group: Arc<Group>,
    pub to: u64,
    pub owner: Arc<Queues>,
    pub results: bool,
    /// Then to be written.
    pub write: bool,
    pub attempts: u32,
}

/// What is evaluated by now is to be written.
pub(super) struct Due {
    pub group: Arc<Group>,
    pub owner: Arc<Queues>,
    pub attempts: u32,
}

pub(super) enum Work<'a> {
    /// Each group once.
    Write(Vec<Due>, Right<'a>),
    Evaluate(Job, Right<'a>),
}

/// The right to evaluate, or to write; given back on drop, also by a panic.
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
            self.queue.wake.notify_all(); // it may have found nothing to do but what was under way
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

    /// What is left of a job: in front of those of its group, and behind the others.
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

    /// The same, and nothing more joins it: somebody waits for the write, or for its memory.
    pub(super) fn push_urgent(&self, due: Due) {
        self.push_due(due);
        self.state.lock().joined = JOINED_MAX;
        self.interrupt();
    }

    /// A write that has failed so often, to be tried again before anything else. Nothing joins it: a record that looks into the store
    /// is refused until that write is done.
    pub(super) fn push_failed(&self, failed: Vec<Due>, attempts: u32) {
        let state = &mut *self.state.lock();
        for each in failed.into_iter().rev() {
            state.due.push_front(Due { attempts, ..each });
        }
        state.joined = JOINED_MAX;
    }

    /// Takes the right to evaluate inline: only while nothing of the group is evaluated, or queued for it. Somebody may write.
    pub(super) fn evaluate_if_idle(&self, group: u32) -> Option<Right<'_>> {
        let state = &mut *self.state.lock();
        let queued = state.jobs.iter().any(|job| job.group.id == group);
        let busy = queued || state.evaluating.contains(&group) || state.is_excluded(group);
        (!busy).then(|| self.evaluate(state, group))
    }

    /// Takes the right to write inline: only while there is nothing else to do.
    pub(super) fn write_if_idle(&self, group: u32) -> Option<Right<'_>> {
        let state = &mut *self.state.lock();
        let busy = !state.evaluating.is_empty() || state.is_writing() || state.is_excluded(group);
        let idle = !busy && state.next_due().or(state.next_job()).is_none();
        idle.then(|| self.write(state, vec![group]))
    }

    /// Takes the oldest work and the right to it. Writes come first, as they were asked for before, and bound the memory; but what is to
    /// be written, too, is evaluated before, so that one write has it all.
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

    /// Shuts a group out until `readmit`, if nothing of it is done or asked for now; else false. What is asked for from then on waits.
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

    /// The groups that are shut out now.
    pub(super) fn excluded(&self) -> Vec<u32> {
        self.state.lock().excluded.clone()
    }

    /// Ends what `exclude` has begun; nothing if it has begun nothing.
    pub(crate) fn readmit(&self, group: u32) {
        let state = &mut *self.state.lock();
        state.excluded.retain(|excluded| *excluded != group);
        self.wake.notify_all();
    }

    /// The group that is shut out is gone, and with it what was asked for meanwhile.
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

    /// Sleeps, however much is asked for meanwhile: what has just failed would only fail again.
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

    /// Whether the next job comes before the next write.
    fn may_join(&self) -> bool {
        let next = self.next_job().map(|at| &self.jobs[at]);
        let joins = next.is_some_and(|job| job.write) && self.joined < JOINED_MAX;
        self.next_due().is_none() || joins
    }

    /// All that may be written now. What is due twice, for two owners, is written twice.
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

    /// Whether the apply thread can do anything. It evaluates beside nobody's write: a record that has to look into RocksDB
    /// would only be refused.
    fn has_work(&self) -> bool {
        !self.is_writing() && self.next_due().or(self.next_job()).is_some()
    }
}

impl Job {
    /// `next` is of the same group.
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

    /// Whether writing for the one is writing for the other.
    fn is_met_with(&self, other: &Due) -> bool {
        self.group.id == other.group.id && Arc::ptr_eq(&self.owner, &other.owner)
    }
}

//! The snapshot thread. It handles requests and advances long-running tasks round-robin.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use super::install::Installing;
use super::make::Making;
use super::remove::Removing;
use super::stream::Stream;
use super::{Asker, Job, Request, install, make, receive, remove, stream, tidy};
use crate::engine::core::Core;
use crate::snapshot::Receiver;

/// The backoff for a task that is waiting for disk space, WAL durability or an apply batch.
const PAUSE_FIRST: Duration = Duration::from_millis(2);
const PAUSE_LONGEST: Duration = Duration::from_millis(500);

/// Upper bound of the pause after a step, so that a step that waited for the disk does not cause a
/// long pause.
const REST_LONGEST: Duration = Duration::from_millis(50);
/// The rate limit for the keys and values that an install writes to the store.
const INSTALLED_BYTES_PER_SECOND: f64 = 32.0 * 1024.0 * 1024.0;

/// The state of running tasks, streams and receives. Only the snapshot thread accesses it.
#[derive(Default)]
pub(super) struct Work {
    /// The number of snapshots and streams started since the engine was opened.
    pub(super) made: u64,
    /// At most one task per group, in round-robin order.
    pub(super) tasks: VecDeque<(Task, Asker)>,
    pub(super) streams: Vec<Stream>,
    pub(super) receiving: BTreeMap<u32, Receiver>,
    /// If true, a task runs next, before another job.
    pub(super) read_along: bool,
}

/// An operation that takes many steps.
pub(super) enum Task {
    Make(Box<Making>),
    Install(Box<Installing>),
    Remove(Removing),
}

impl Task {
    pub(super) fn group(&self) -> u32 {
        match self {
            Task::Make(making) => making.group(),
            Task::Install(installing) => installing.group(),
            Task::Remove(removing) => removing.group,
        }
    }
}

impl Work {
    pub(super) fn task_of(&self, group: u32) -> Option<&Task> {
        let mut tasks = self.tasks.iter().map(|(task, _)| task);
        tasks.find(|task| task.group() == group)
    }

    pub(super) fn is_installing(&self, group: u32) -> bool {
        matches!(self.task_of(group), Some(Task::Install(_)))
    }
}

/// The outcome of one step of the worker.
pub(super) enum Turn {
    Done,
    /// This many bytes of keys and values were written to the store.
    Wrote(usize),
    /// There is work, but it cannot proceed now.
    Later,
    Nothing,
}

/// Body of the snapshot thread. Returns when the engine stops.
///
/// Snapshot work is throttled, because it competes with client requests. After each step the thread
/// pauses for as long as the step took. Installs are limited to `INSTALL_BYTES_PER_SECOND`, because
/// of the store's write amplification.
pub(crate) fn run(core: &Core) {
    let mut pause = PAUSE_FIRST;
    while !core.stopped() {
        let started = Instant::now();
        match turn(core) {
            Turn::Done => {
                pause = PAUSE_FIRST;
                wait(core, started.elapsed().min(REST_LONGEST));
            }
            Turn::Wrote(bytes) => {
                pause = PAUSE_FIRST;
                let due = Duration::from_secs_f64(bytes as f64 / INSTALLED_BYTES_PER_SECOND);
                wait(core, due.saturating_sub(started.elapsed()));
            }
            Turn::Later => {
                wait(core, pause);
                pause = (pause * 2).min(PAUSE_LONGEST);
            }
            Turn::Nothing => {
                let mut jobs = core.snapshots.jobs.lock();
                if jobs.is_empty() && !core.stopped() {
                    core.snapshots.wake.wait(&mut jobs);
                }
            }
        }
    }
}

fn wait(core: &Core, pause: Duration) {
    let mut jobs = core.snapshots.jobs.lock();
    if jobs.is_empty() && !core.stopped() {
        core.snapshots.wake.wait_for(&mut jobs, pause);
    }
}

/// Handles one request or advances one task in stepped mode. Returns false if nothing can make
/// progress.
pub(crate) fn step(core: &Core) -> bool {
    matches!(turn(core), Turn::Done | Turn::Wrote(_))
}

fn turn(core: &Core) -> Turn {
    let work = &mut *core.snapshots.work.lock();
    // Alternate between stream reads and tasks, so that backup readers cannot starve a snapshot
    // that a follower needs.
    if std::mem::take(&mut work.read_along) {
        let turn = go_on(core, work);
        if matches!(turn, Turn::Done | Turn::Wrote(_)) {
            return turn;
        }
    }
    let job = core.snapshots.jobs.lock().pop_front();
    if let Some(job) = job {
        work.read_along = matches!(job, Job::Asked(Request::StreamNext { .. }, _));
        begin(core, work, job);
        return Turn::Done;
    }
    go_on(core, work)
}

/// Advances the first task, in round-robin order, that can make progress.
fn go_on(core: &Core, work: &mut Work) -> Turn {
    let mut turn = Turn::Nothing;
    for _ in 0..work.tasks.len() {
        let Some((task, asker)) = work.tasks.pop_front() else {
            break;
        };
        turn = match task {
            Task::Install(installing) => install::turn(core, work, installing, asker),
            Task::Make(making) => make::turn(core, work, making, asker),
            Task::Remove(removing) => remove::turn(core, work, removing, asker),
        };
        if !matches!(turn, Turn::Later) {
            break;
        }
    }
    turn
}

fn begin(core: &Core, work: &mut Work, job: Job) {
    let (request, asker) = match job {
        Job::Asked(request, asker) => (request, asker),
        Job::EndStream(number) => return stream::end(work, number),
        Job::EndAbandoned => return stream::end_abandoned(work),
        Job::Tidy => return tidy(core),
        Job::Outgrown(group) => return receive::give_up(core, work, group),
    };
    match request {
        Request::Create { group } => make::begin(core, work, group, asker),
        Request::Stream { group, cut } => {
            let begun = stream::begin(core, work, group, cut, asker.queues.clone());
            asker.tell(begun.as_ref().map(|number| &number[..]));
        }
        Request::StreamNext { stream } => {
            let bytes = stream::next(work, stream);
            asker.tell(bytes.as_ref().map(|bytes| &bytes[..]));
        }
        Request::Begin { group, announced } => {
            let next = receive::begin(core, work, group, announced);
            asker.tell(next.as_ref().map(|next| &next[..]));
        }
        Request::Part {
            group,
            number,
            bytes,
        } => {
            let next = receive::part(core, work, group, (number, &bytes));
            asker.tell(next.as_ref().map(|next| &next[..]));
        }
        Request::Install {
            group,
            index,
            term,
            conf,
        } => install::begin(core, work, (group, index, term), conf, asker),
        Request::Remove { group, replica } => remove::begin(core, work, (group, replica), asker),
    }
}

//! The snapshot thread. It handles short *jobs* from its queue, and advances long-running *tasks*
//! (snapshot creation, snapshot install and replica removal) round-robin, one step at a time.
//!
//! `Core` is the storage engine's shared state, and the *store* is its RocksDB database. A
//! `Responder` sends the response to the JavaScript thread that made a request.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use super::create::{CreateTask, Purpose};
use super::install::InstallTask;
use super::remove::RemoveTask;
use super::stream::Stream;
use super::{
    Job, Responder, SnapshotRequest, create, delete_dropped_files, install, receive, remove, stream,
};
use crate::engine::core::{Core, store_error};
use crate::snapshot::Receiver;

/// The bounds of the backoff for a task that is waiting for disk space, for a WAL write to become
/// durable, or for its group's entries to be applied.
const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// Upper bound of the throttling pause after a step (see `run`). Without it, a step that was slow
/// because of the disk would be followed by an equally long pause.
const THROTTLE_MAX: Duration = Duration::from_millis(50);
/// The rate limit for the keys and values that an install writes to the store.
const INSTALL_BYTES_PER_SECOND: f64 = 32.0 * 1024.0 * 1024.0;

/// The state of the running tasks and transfers. Only the snapshot thread accesses it.
#[derive(Default)]
pub(super) struct Worker {
    /// The number of snapshots and backup streams started since the engine was opened. Their ids
    /// are derived from it.
    pub(super) started_count: u64,
    /// At most one task per group, in round-robin order.
    pub(super) tasks: VecDeque<(Task, Responder)>,
    /// The snapshots that are being streamed to backup readers.
    pub(super) streams: Vec<Stream>,
    /// The snapshot that each group is receiving from a peer.
    pub(super) receiving: BTreeMap<u32, Receiver>,
    /// If true, the next step advances a task before it takes another job.
    pub(super) last_job_was_stream_read: bool,
}

/// An operation that takes many steps.
pub(super) enum Task {
    Create(Box<CreateTask>),
    Install(Box<InstallTask>),
    Remove(RemoveTask),
}

impl Task {
    pub(super) fn group(&self) -> u32 {
        match self {
            Task::Create(task) => task.group(),
            Task::Install(task) => task.group(),
            Task::Remove(task) => task.group,
        }
    }
}

impl Worker {
    pub(super) fn task_of(&self, group: u32) -> Option<&Task> {
        let mut tasks = self.tasks.iter().map(|(task, _)| task);
        tasks.find(|task| task.group() == group)
    }

    pub(super) fn is_installing(&self, group: u32) -> bool {
        matches!(self.task_of(group), Some(Task::Install(_)))
    }
}

/// The outcome of one step of the worker.
pub(super) enum StepOutcome {
    Progress,
    /// This many bytes of keys and values were written to the store.
    Wrote(usize),
    /// There is work, but it cannot proceed now.
    RetryLater,
    Idle,
}

/// Body of the snapshot thread. Returns when the engine stops.
///
/// Snapshot work is throttled, because it competes with client requests. After a step in which an
/// install wrote to the store, the thread pauses to stay within `INSTALL_BYTES_PER_SECOND`, because
/// RocksDB's compactions multiply those writes. After any other step, it pauses for as long as the
/// step took.
pub(crate) fn run(core: &Core) {
    let mut backoff = BACKOFF_MIN;
    while !core.stopped() {
        let started = Instant::now();
        match step_once(core) {
            StepOutcome::Progress => {
                backoff = BACKOFF_MIN;
                sleep_unless_woken(core, started.elapsed().min(THROTTLE_MAX));
            }
            StepOutcome::Wrote(bytes) => {
                backoff = BACKOFF_MIN;
                let min_duration = Duration::from_secs_f64(bytes as f64 / INSTALL_BYTES_PER_SECOND);
                sleep_unless_woken(core, min_duration.saturating_sub(started.elapsed()));
            }
            StepOutcome::RetryLater => {
                sleep_unless_woken(core, backoff);
                backoff = (backoff * 2).min(BACKOFF_MAX);
            }
            StepOutcome::Idle => {
                let mut jobs = core.snapshots.jobs.lock();
                if jobs.is_empty() && !core.stopped() {
                    core.snapshots.wake.wait(&mut jobs);
                }
            }
        }
    }
}

fn sleep_unless_woken(core: &Core, duration: Duration) {
    let mut jobs = core.snapshots.jobs.lock();
    if jobs.is_empty() && !core.stopped() {
        core.snapshots.wake.wait_for(&mut jobs, duration);
    }
}

/// Handles one job or advances one task in stepped mode (the simulator's mode, without threads).
/// Returns false if nothing can make progress.
pub(crate) fn step(core: &Core) -> bool {
    matches!(
        step_once(core),
        StepOutcome::Progress | StepOutcome::Wrote(_)
    )
}

fn step_once(core: &Core) -> StepOutcome {
    let worker = &mut *core.snapshots.worker.lock();
    // Alternate between stream reads and tasks, so that backup readers cannot starve a snapshot
    // that a follower needs.
    if std::mem::take(&mut worker.last_job_was_stream_read) {
        let outcome = step_next_task(core, worker);
        if matches!(outcome, StepOutcome::Progress | StepOutcome::Wrote(_)) {
            return outcome;
        }
    }
    let job = core.snapshots.jobs.lock().pop_front();
    if let Some(job) = job {
        worker.last_job_was_stream_read =
            matches!(job, Job::Request(SnapshotRequest::ReadStream { .. }, _));
        handle_job(core, worker, job);
        return StepOutcome::Progress;
    }
    step_next_task(core, worker)
}

/// Advances the first task, in round-robin order, that can make progress. Each `step` function puts
/// its task back in the queue unless the task has ended.
fn step_next_task(core: &Core, worker: &mut Worker) -> StepOutcome {
    let mut outcome = StepOutcome::Idle;
    for _ in 0..worker.tasks.len() {
        let Some((task, responder)) = worker.tasks.pop_front() else {
            break;
        };
        outcome = match task {
            Task::Install(task) => install::step(core, worker, task, responder),
            Task::Create(task) => create::step(core, worker, task, responder),
            Task::Remove(task) => remove::step(core, worker, task, responder),
        };
        if !matches!(outcome, StepOutcome::RetryLater) {
            break;
        }
    }
    outcome
}

fn handle_job(core: &Core, worker: &mut Worker, job: Job) {
    let (request, responder) = match job {
        Job::Request(request, responder) => (request, responder),
        Job::CloseStream(stream_id) => return stream::close(worker, stream_id),
        Job::CloseAbandonedStreams => return stream::close_abandoned(worker),
        Job::DeleteFiles => return delete_dropped_files(core),
        Job::CancelReceive(group) => return receive::cancel(core, worker, group),
    };
    match request {
        SnapshotRequest::Create { group } => {
            create::begin(core, worker, group, Purpose::Replication, responder)
        }
        SnapshotRequest::Archive { group } => {
            create::begin(core, worker, group, Purpose::Archive, responder)
        }
        SnapshotRequest::AdvanceDigest(digest) => {
            let digest = digest.advance().map_err(|e| store_error(&e));
            let digest = digest.map(Option::unwrap_or_default);
            responder.respond(digest.as_ref().map(String::as_bytes));
        }
        SnapshotRequest::OpenStream {
            group,
            cross_shard_snapshot_id,
        } => {
            // A nonzero `cross_shard_snapshot_id` selects a point-in-time view of several shards
            // instead of the current state. `completions` identifies the JavaScript thread that
            // reads the stream.
            let opened = stream::open(
                core,
                worker,
                group,
                cross_shard_snapshot_id,
                responder.completions.clone(),
            );
            responder.respond(opened.as_ref().map(|stream_id| &stream_id[..]));
        }
        SnapshotRequest::ReadStream { stream_id } => {
            let bytes = stream::read_next(worker, stream_id);
            responder.respond(bytes.as_ref().map(|bytes| &bytes[..]));
        }
        SnapshotRequest::BeginReceive {
            group,
            announcement,
        } => {
            // `announcement` describes the snapshot that the leader offers. It then arrives in
            // numbered *parts*: the header, each chunk of rows, and the trailer. Each response
            // names the part to send next.
            let next_part_number = receive::begin(core, worker, group, announcement);
            responder.respond(
                next_part_number
                    .as_ref()
                    .map(|next_part_number| &next_part_number[..]),
            );
        }
        SnapshotRequest::ReceivePart {
            group,
            part_number,
            bytes,
        } => {
            let next_part_number =
                receive::receive_part(core, worker, group, (part_number, &bytes));
            responder.respond(
                next_part_number
                    .as_ref()
                    .map(|next_part_number| &next_part_number[..]),
            );
        }
        SnapshotRequest::Install {
            group,
            index,
            term,
            conf,
        } => install::begin(core, worker, (group, index, term), conf, responder),
        SnapshotRequest::RemoveReplica { group, replica_id } => {
            remove::begin(core, worker, (group, replica_id), responder)
        }
    }
}

//! The snapshot thread. It handles short *jobs* from its queue, and advances long-running *tasks*
//! (snapshot creation, snapshot install and replica removal) round-robin, one step at a time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::create::{CreateTask, Creator, Purpose};
use super::discard::{DiscardTask, advance_discard};
use super::install::{InstallTask, abort_install, advance_install, prepare_install};
use super::manager::{Job, SnapshotManager, SnapshotRequest};
use super::receive::Receivers;
use super::remove::{RemoveTask, abort_removal, advance_removal};
use super::stream::{StreamContent, Streams};
use super::task::{ReplicaLifecycle, StepOutcome, busy_error};
use crate::engine::completions::{CompletionQueues, Responder};
use crate::engine::error::EngineError;
use crate::engine::health::Health;
use crate::engine::job_queue::JobQueue;
use crate::snapshot::SnapshotKey;

/// The bounds of the backoff for a task that is waiting for disk space, for a WAL write to become
/// durable, or for its group's entries to be applied.
const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// Upper bound of the throttling pause after a step (see `run`). Without it, a step that was slow
/// because of the disk would be followed by an equally long pause.
const THROTTLE_MAX: Duration = Duration::from_millis(50);
/// The rate limit for the keys and values that an install writes to the store.
const INSTALL_BYTES_PER_SECOND: f64 = 32.0 * 1024.0 * 1024.0;

/// No snapshot is started while the snapshot thread has this many tasks, because each task's export
/// keeps RocksDB from discarding overwritten data.
const CONCURRENT_TASKS_MAX: usize = 4;

/// An operation that takes many steps.
enum Task {
    Create(Box<CreateTask>),
    Install(Box<InstallTask>),
    Remove(RemoveTask),
    Discard(DiscardTask),
}

impl Task {
    fn concerns(&self, group: u32) -> bool {
        match self {
            Task::Create(task) => task.header.group == group,
            Task::Install(task) => task.group == group,
            Task::Remove(task) => task.group == group,
            Task::Discard(_) => true,
        }
    }
}

/// The state of the snapshot thread.
pub(crate) struct SnapshotWorker {
    jobs: Arc<JobQueue<Job>>,
    snapshots: Arc<SnapshotManager>,
    health: Arc<Health>,
    creator: Creator,
    lifecycle: ReplicaLifecycle,
    receivers: Receivers,
    streams: Streams,
    /// At most one task per group, in round-robin order.
    tasks: VecDeque<(Task, Responder)>,
    /// The number of snapshots and backup streams started since the engine was opened. Their ids
    /// are derived from it.
    started_count: u64,
    /// If true, the next step advances a task before it takes another job.
    last_job_was_stream_read: bool,
}

impl SnapshotWorker {
    pub fn new(creator: Creator, lifecycle: ReplicaLifecycle, receivers: Receivers) -> Self {
        Self {
            jobs: lifecycle.snapshots.jobs.clone(),
            snapshots: lifecycle.snapshots.clone(),
            health: lifecycle.health.clone(),
            creator,
            lifecycle,
            receivers,
            started_count: 0,
            last_job_was_stream_read: false,
            streams: Default::default(),
            tasks: Default::default(),
        }
    }

    /// Drops all jobs, tasks and streams, and with them their RocksDB snapshots. Partly received
    /// files are kept.
    pub fn clear(&mut self) {
        self.jobs.clear();
        self.tasks.clear();
        self.streams = Streams::default();
    }

    /// Body of the snapshot thread. Returns when the engine stops.
    ///
    /// Snapshot work is throttled, because it competes with client requests. After a step in which
    /// an install wrote to the store, the thread pauses to stay within `INSTALL_BYTES_PER_SECOND`,
    /// because RocksDB's compactions multiply those writes. After any other step, it pauses for as
    /// long as the step took.
    pub fn run(&mut self) {
        let mut backoff = BACKOFF_MIN;
        while !self.health.stopped() {
            let started = Instant::now();
            let pause = match self.step_once() {
                StepOutcome::Progress => {
                    backoff = BACKOFF_MIN;
                    Some(started.elapsed().min(THROTTLE_MAX))
                }
                StepOutcome::Wrote(bytes) => {
                    backoff = BACKOFF_MIN;
                    let min_duration =
                        Duration::from_secs_f64(bytes as f64 / INSTALL_BYTES_PER_SECOND);
                    Some(min_duration.saturating_sub(started.elapsed()))
                }
                StepOutcome::RetryLater => {
                    let pause = backoff;
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                    Some(pause)
                }
                StepOutcome::Idle => None,
            };
            self.jobs.wait(pause, &self.health);
        }
    }

    /// Handles one job or advances one task in stepped mode. Returns false if nothing can make
    /// progress.
    pub fn step(&mut self) -> bool {
        matches!(
            self.step_once(),
            StepOutcome::Progress | StepOutcome::Wrote(_)
        )
    }

    fn step_once(&mut self) -> StepOutcome {
        // Alternate between stream reads and tasks, so that backup readers cannot starve a snapshot
        // that a follower needs.
        if std::mem::take(&mut self.last_job_was_stream_read) {
            let outcome = self.step_next_task();
            if matches!(outcome, StepOutcome::Progress | StepOutcome::Wrote(_)) {
                return outcome;
            }
        }
        if let Some(job) = self.jobs.pop() {
            self.last_job_was_stream_read =
                matches!(job, Job::Request(SnapshotRequest::ReadStream { .. }, _));
            self.handle_job(job);
            return StepOutcome::Progress;
        }
        self.step_next_task()
    }

    /// Advances the first task, in round-robin order, that can make progress.
    fn step_next_task(&mut self) -> StepOutcome {
        let mut outcome = StepOutcome::Idle;
        for _ in 0..self.tasks.len() {
            let (task, responder) = self.tasks.pop_front().expect("a task is queued");
            outcome = self.step_task(task, responder);
            if !matches!(outcome, StepOutcome::RetryLater) {
                break;
            }
        }
        outcome
    }

    /// Runs one step of the task, then requeues it or responds.
    fn step_task(&mut self, task: Task, responder: Responder) -> StepOutcome {
        let lifecycle = &self.lifecycle;
        let unfinished = match task {
            Task::Create(task) => {
                if let Some((task, responder)) = self.creator.step(task, responder) {
                    self.tasks.push_back((Task::Create(task), responder));
                }
                return StepOutcome::Progress;
            }
            Task::Install(mut task) => match advance_install(lifecycle, &mut task) {
                Ok(outcome) => Ok(outcome.zip(Some(Task::Install(task)))),
                Err(error) => {
                    abort_install(lifecycle, *task, error.clone());
                    Err(error)
                }
            },
            Task::Discard(mut task) => {
                self.streams = Streams::default(); // they keep the old store open
                advance_discard(lifecycle, &mut self.receivers, &mut task)
                    .map(|outcome| outcome.zip(Some(Task::Discard(task))))
            }
            Task::Remove(mut task) => {
                match advance_removal(lifecycle, &mut self.receivers, &mut task) {
                    Ok(outcome) => Ok(outcome.zip(Some(Task::Remove(task)))),
                    Err(error) => {
                        abort_removal(lifecycle, task, error.clone());
                        Err(error)
                    }
                }
            }
        };
        match unfinished {
            Ok(Some((outcome, task))) => {
                self.tasks.push_back((task, responder));
                outcome
            }
            ended => {
                responder.respond(ended.map(|_| []));
                StepOutcome::Progress
            }
        }
    }

    fn handle_job(&mut self, job: Job) {
        match job {
            Job::Request(request, responder) => self.handle_request(request, responder),
            Job::CloseStream(stream_id) => self.streams.close(stream_id),
            Job::CloseAbandonedStreams => self.streams.close_abandoned(),
            Job::DeleteFiles => self.snapshots.delete_dropped_files(),
            Job::CancelReceive(group) => self.receivers.cancel(group),
        }
    }

    /// Responds at once, or queues a task that responds when it ends.
    fn handle_request(&mut self, request: SnapshotRequest, responder: Responder) {
        let task = match request {
            SnapshotRequest::Create { group } => self.begin_create(group, Purpose::Replication),
            SnapshotRequest::Archive { group } => self.begin_create(group, Purpose::Archive),
            SnapshotRequest::Install {
                group,
                index,
                term,
                conf,
            } => self.begin_install((group, index, term), conf).map(Some),
            SnapshotRequest::RemoveReplica { group, replica_id } => {
                self.begin_removal(group, replica_id).map(Some)
            }
            SnapshotRequest::DiscardStore if self.tasks.is_empty() => {
                Ok(Some(Task::Discard(DiscardTask::StopApply)))
            }
            SnapshotRequest::DiscardStore => Err(busy_error("a snapshot operation is in progress")),
            SnapshotRequest::AdvanceDigest(digest) => {
                let digest = digest.advance().map_err(EngineError::from);
                return responder.respond(digest.map(Option::unwrap_or_default));
            }
            SnapshotRequest::OpenStream {
                group,
                cross_shard_snapshot_id,
                content,
            } => {
                let completions = responder.completions.clone();
                let id = self.open_stream(group, cross_shard_snapshot_id, content, completions);
                return responder.respond(id.map(u32::to_le_bytes));
            }
            SnapshotRequest::ReadStream { stream_id } => {
                return responder.respond(self.streams.read_next(stream_id));
            }
            SnapshotRequest::BeginReceive {
                group,
                announcement,
            } => return responder.respond(self.receivers.begin(group, announcement)),
            SnapshotRequest::ReceivePart {
                group,
                part_number,
                bytes,
            } => return responder.respond(self.receivers.receive_part(group, part_number, &bytes)),
        };
        match task {
            Ok(Some(task)) => self.tasks.push_back((task, responder)),
            ended => responder.respond(ended.map(|_| [])),
        }
    }

    /// Returns `None` if the group's latest snapshot is up to date.
    fn begin_create(&mut self, group: u32, purpose: Purpose) -> Result<Option<Task>, EngineError> {
        if self.task_of(group).is_some() {
            return Err(busy_error(
                "another snapshot operation on this group is in progress",
            ));
        }
        if self.tasks.len() >= CONCURRENT_TASKS_MAX {
            return Err(busy_error(
                "too many snapshot operations are in progress; retry later",
            ));
        }
        let task = self.creator.prepare(group, purpose, self.started_count)?;
        self.started_count += u64::from(task.is_some());
        Ok(task.map(Task::Create))
    }

    fn begin_install(
        &mut self,
        key: SnapshotKey,
        conf: Option<(u64, Vec<u8>)>,
    ) -> Result<Task, EngineError> {
        let (group, ..) = key;
        self.reject_if_replacing_state(group)?;
        let task = prepare_install(&self.lifecycle, key, conf)?;
        // A snapshot that is being created would be older than the installed state.
        self.cancel_create(group, "by a snapshot install");
        Ok(Task::Install(Box::new(task)))
    }

    fn begin_removal(&mut self, group: u32, replica_id: u64) -> Result<Task, EngineError> {
        self.reject_if_replacing_state(group)?;
        self.cancel_create(group, "because the replica is being removed");
        Ok(Task::Remove(RemoveTask::new(group, replica_id)))
    }

    /// Returns the id of the new stream.
    fn open_stream(
        &mut self,
        group: u32,
        cross_shard_snapshot_id: Option<u64>,
        content: StreamContent,
        completions: Arc<CompletionQueues>,
    ) -> Result<u32, EngineError> {
        if cross_shard_snapshot_id.is_none()
            && matches!(self.task_of(group), Some(Task::Install(_)))
        {
            return Err(busy_error("a snapshot is being installed"));
        }
        if self.streams.is_full() {
            return Err(busy_error("too many backups are in progress; retry later"));
        }
        let export = self.creator.export(group, cross_shard_snapshot_id)?;
        let header = self
            .creator
            .build_header(group, &export, self.started_count);
        self.started_count += 1;
        let id = self.started_count as u32;
        self.streams
            .open(id, content, header, export, completions)?;
        Ok(id)
    }

    fn task_of(&self, group: u32) -> Option<&Task> {
        let mut tasks = self.tasks.iter().map(|(task, _)| task);
        tasks.find(|task| task.concerns(group))
    }

    fn reject_if_replacing_state(&self, group: u32) -> Result<(), EngineError> {
        if self.lifecycle.store.damage.is_store_damaged() {
            return Err(busy_error(
                "the store is damaged, and must be replaced first",
            ));
        }
        match self.task_of(group) {
            None | Some(Task::Create(_)) => Ok(()),
            Some(_) => Err(busy_error(
                "a snapshot install or removal of this group is in progress",
            )),
        }
    }

    fn cancel_create(&mut self, group: u32, reason: &str) {
        let is_create = |task: &Task| matches!(task, Task::Create(_)) && task.concerns(group);
        let position = self.tasks.iter().position(|(task, _)| is_create(task));
        if let Some((Task::Create(task), responder)) = position.and_then(|at| self.tasks.remove(at))
        {
            let error = busy_error(&format!("snapshot creation was cancelled {reason}"));
            self.creator.cancel(*task, responder, error);
        }
    }
}

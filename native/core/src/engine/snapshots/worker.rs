//! The snapshot thread. It handles short *jobs* from its queue, and advances long-running *tasks*
//! (archives, snapshot installs, replica removals and the discard of a store) round-robin, one step
//! at a time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use super::archive::ArchiveTask;
use super::discard::{DiscardTask, advance_discard};
use super::export::Exporter;
use super::install::{InstallTask, abort_install, advance_install, prepare_install};
use super::receive::Receivers;
use super::remove::{RemoveTask, abort_removal, advance_removal};
use super::requests::{Job, SnapshotRequest};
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
/// At a full compaction backlog, the pause after a received part is this many times as long.
const BACKLOG_FACTOR_MAX: f64 = 1024.0;
/// Limits the pause after a received part, during which its sender and all other jobs wait.
const BACKLOG_PAUSE_MAX: Duration = Duration::from_millis(250);

/// No archive is started while the snapshot thread has this many tasks, because each archive's
/// export keeps RocksDB from discarding overwritten data.
const CONCURRENT_TASKS_MAX: usize = 4;

/// An operation that takes many steps.
enum Task {
    Archive(Box<ArchiveTask>),
    Install(Box<InstallTask>),
    Remove(RemoveTask),
    Discard(DiscardTask),
}

impl Task {
    fn concerns(&self, group: u32) -> bool {
        match self {
            Task::Archive(task) => task.group == group,
            Task::Install(task) => task.group == group,
            Task::Remove(task) => task.group == group,
            Task::Discard(_) => true,
        }
    }
}

/// The state of the snapshot thread.
pub(crate) struct SnapshotWorker {
    jobs: Arc<JobQueue<Job>>,
    health: Arc<Health>,
    exporter: Exporter,
    lifecycle: ReplicaLifecycle,
    receivers: Receivers,
    streams: Streams,
    /// At most one task per group, in round-robin order.
    tasks: VecDeque<(Task, Responder)>,
    /// If true, the next step advances a task before it takes another job.
    last_job_was_part: bool,
}

impl SnapshotWorker {
    pub fn new(jobs: Arc<JobQueue<Job>>, exporter: Exporter, lifecycle: ReplicaLifecycle) -> Self {
        Self {
            jobs,
            health: lifecycle.health.clone(),
            exporter,
            lifecycle,
            receivers: Default::default(),
            streams: Default::default(),
            tasks: Default::default(),
            last_job_was_part: false,
        }
    }

    /// Drops all jobs, tasks and streams, and with them their RocksDB snapshots.
    pub fn clear(&mut self) {
        self.jobs.clear();
        self.tasks.clear();
        self.streams.close_all();
    }

    /// Body of the snapshot thread. Returns when the engine stops.
    ///
    /// Snapshot work competes with client requests, so the thread pauses after each step for as
    /// long as the step took. A busy disk or CPU makes steps longer, and so slows a transfer down.
    /// After a received part, the pause also grows with the compaction backlog, which such parts
    /// add to.
    pub fn run(&mut self) {
        let mut backoff = BACKOFF_MIN;
        while !self.health.stopped() {
            let started = Instant::now();
            let outcome = self.step_once();
            let pause = started.elapsed().min(THROTTLE_MAX);
            match outcome {
                StepOutcome::ReadPart => thread::sleep(pause),
                StepOutcome::WrotePart => {
                    let backlog = self.lifecycle.store.get().compaction_backlog();
                    let pause = pause.mul_f64(BACKLOG_FACTOR_MAX.powf(backlog));
                    thread::sleep(pause.min(BACKLOG_PAUSE_MAX));
                }
                // A new job ends these waits.
                StepOutcome::Progress => self.jobs.wait(Some(pause), &self.health),
                StepOutcome::RetryLater => self.jobs.wait(Some(backoff), &self.health),
                StepOutcome::Idle => self.jobs.wait(None, &self.health),
            }
            backoff = match outcome {
                StepOutcome::RetryLater => (backoff * 2).min(BACKOFF_MAX),
                _ => BACKOFF_MIN,
            };
        }
    }

    /// Handles one job or advances one task in stepped mode. Returns false if nothing can make
    /// progress.
    pub fn step(&mut self) -> bool {
        !matches!(
            self.step_once(),
            StepOutcome::RetryLater | StepOutcome::Idle
        )
    }

    fn step_once(&mut self) -> StepOutcome {
        // Alternate between parts and tasks, so that transfers cannot starve an install.
        if std::mem::take(&mut self.last_job_was_part)
            && matches!(self.step_next_task(), StepOutcome::Progress)
        {
            return StepOutcome::Progress;
        }
        let Some(job) = self.jobs.pop() else {
            return self.step_next_task();
        };
        let outcome = match job {
            Job::Request(SnapshotRequest::ReadStream { .. }, _) => StepOutcome::ReadPart,
            Job::Request(SnapshotRequest::ReceivePart { .. }, _) => StepOutcome::WrotePart,
            _ => StepOutcome::Progress,
        };
        self.last_job_was_part = !matches!(outcome, StepOutcome::Progress);
        self.handle_job(job);
        outcome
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
    fn step_task(&mut self, mut task: Task, responder: Responder) -> StepOutcome {
        let lifecycle = &self.lifecycle;
        let outcome = match &mut task {
            Task::Archive(task) => task.advance(lifecycle),
            Task::Install(task) => advance_install(lifecycle, task),
            Task::Remove(task) => advance_removal(lifecycle, task),
            Task::Discard(task) => {
                self.streams.close_all(); // they keep the old store open
                advance_discard(lifecycle, &mut self.receivers, task)
            }
        };
        match (outcome, task) {
            (Ok(Some(outcome)), task) => {
                self.tasks.push_back((task, responder));
                return outcome;
            }
            (Ok(None), Task::Archive(task)) => responder.respond(Ok(task.path)),
            (Ok(None), _) => responder.respond(Ok([])),
            (Err(error), task) => self.abort(task, responder, error),
        }
        StepOutcome::Progress
    }

    fn abort(&self, task: Task, responder: Responder, error: EngineError) {
        match task {
            Task::Archive(task) => task.abort(&self.lifecycle),
            Task::Install(task) => abort_install(&self.lifecycle, *task, error.clone()),
            Task::Remove(task) => abort_removal(&self.lifecycle, task, error.clone()),
            Task::Discard(_) => {}
        }
        responder.respond_with(|_| Err(error));
    }

    fn handle_job(&mut self, job: Job) {
        match job {
            Job::Request(request, responder) => self.handle_request(request, responder),
            Job::CloseStream(stream_id) => self.streams.close(stream_id),
            Job::CloseAbandonedStreams => self.streams.close_abandoned(),
            Job::CancelReceive(group) => self.receivers.cancel(&self.lifecycle, group),
        }
    }

    /// Responds at once, or queues a task that responds when it ends.
    fn handle_request(&mut self, request: SnapshotRequest, responder: Responder) {
        let task = match request {
            SnapshotRequest::Archive { group } => self.begin_archive(group),
            SnapshotRequest::Install {
                group,
                index,
                term,
                conf,
            } => self.begin_install((group, index, term), conf),
            SnapshotRequest::RemoveReplica { group, replica_id } => {
                self.begin_removal(group, replica_id)
            }
            SnapshotRequest::DiscardStore if self.tasks.is_empty() => {
                Ok(Task::Discard(DiscardTask::StopApply))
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
                let id =
                    self.open_stream(group, cross_shard_snapshot_id, Some(content), completions);
                return responder.respond(id.map(u32::to_le_bytes));
            }
            SnapshotRequest::OpenSnapshot { group } => {
                let completions = responder.completions.clone();
                return responder.respond_with(|out| self.open_snapshot(group, completions, out));
            }
            SnapshotRequest::ReadStream { stream_id } => {
                return responder.respond_with(|out| self.streams.read_next(stream_id, out));
            }
            SnapshotRequest::BeginReceive {
                group,
                announcement,
            } => {
                return responder.respond_with(|_| {
                    self.check_can_replace_state(group)?;
                    self.receivers.begin(&self.lifecycle, group, announcement)
                });
            }
            SnapshotRequest::ReceivePart { group, bytes } => {
                let header = self.receivers.receive_part(&self.lifecycle, group, &bytes);
                return responder.respond(header);
            }
        };
        match task {
            Ok(task) => self.tasks.push_back((task, responder)),
            Err(error) => responder.respond_with(|_| Err(error)),
        }
    }

    fn begin_archive(&mut self, group: u32) -> Result<Task, EngineError> {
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
        let source = self.exporter.start(group, None)?;
        let task =
            ArchiveTask::begin(&self.lifecycle, source, self.exporter.estimate_bytes(group))?;
        Ok(Task::Archive(Box::new(task)))
    }

    fn begin_install(
        &mut self,
        key: SnapshotKey,
        conf: Option<(u64, Vec<u8>)>,
    ) -> Result<Task, EngineError> {
        let (group, ..) = key;
        self.check_can_replace_state(group)?;
        let task = prepare_install(&mut self.receivers, key, conf)?;
        self.cancel_archive(group, "by a snapshot install");
        Ok(Task::Install(Box::new(task)))
    }

    fn begin_removal(&mut self, group: u32, replica_id: u64) -> Result<Task, EngineError> {
        self.check_can_replace_state(group)?;
        self.cancel_archive(group, "because the replica is being removed");
        self.receivers.cancel(&self.lifecycle, group);
        Ok(Task::Remove(RemoveTask::new(group, replica_id)))
    }

    /// Returns the id of the new stream. `backup` is `None` if the stream is for a replica.
    fn open_stream(
        &mut self,
        group: u32,
        cross_shard_snapshot_id: Option<u64>,
        backup: Option<StreamContent>,
        completions: Arc<CompletionQueues>,
    ) -> Result<u32, EngineError> {
        if cross_shard_snapshot_id.is_none()
            && matches!(self.task_of(group), Some(Task::Install(_)))
        {
            return Err(busy_error("a snapshot is being installed"));
        }
        let source = self.exporter.start(group, cross_shard_snapshot_id)?;
        self.streams.open(backup, source, completions)
    }

    /// Appends the response of `SnapshotRequest::OpenSnapshot` to `out`.
    fn open_snapshot(
        &mut self,
        group: u32,
        completions: Arc<CompletionQueues>,
        out: &mut Vec<u8>,
    ) -> Result<(), EngineError> {
        let id = self.open_stream(group, None, /* backup */ None, completions)?;
        out.extend([id, /* padding */ 0].map(u32::to_le_bytes).as_flattened());
        out.extend(self.exporter.estimate_bytes(group).to_le_bytes());
        self.streams.read_next(id, out)
    }

    fn task_of(&self, group: u32) -> Option<&Task> {
        let mut tasks = self.tasks.iter().map(|(task, _)| task);
        tasks.find(|task| task.concerns(group))
    }

    fn check_can_replace_state(&self, group: u32) -> Result<(), EngineError> {
        if self.lifecycle.store.damage.is_store_damaged() {
            return Err(busy_error(
                "the store is damaged, and must be replaced first",
            ));
        }
        match self.task_of(group) {
            None | Some(Task::Archive(_)) => Ok(()),
            Some(_) => Err(busy_error(
                "a snapshot install or removal of this group is in progress",
            )),
        }
    }

    fn cancel_archive(&mut self, group: u32, reason: &str) {
        let is_archive = |task: &Task| matches!(task, Task::Archive(_)) && task.concerns(group);
        let position = self.tasks.iter().position(|(task, _)| is_archive(task));
        if let Some((task, responder)) = position.and_then(|at| self.tasks.remove(at)) {
            let error = busy_error(&format!("the archive was cancelled {reason}"));
            self.abort(task, responder, error);
        }
    }
}

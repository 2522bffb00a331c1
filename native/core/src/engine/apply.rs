//! Applies committed log entries to the store in two steps. Entries are first executed, in log
//! order, and the accumulated apply batch is written later.
//!
//! `ts/multiraft/log/applier.ts` decides *when* a replica asks for each step, and up to which
//! index, because it knows what is committed and whether a client waits. This file decides *on
//! which thread* a requested step runs, and retries it. It has no batching timer, and starts a
//! write on its own only to bound memory, after a split or an expensive entry, and for a read.
//!
//! Both steps run inline on the caller's thread when they are cheap, and on the apply thread
//! otherwise. `store/store.rs` explains why results may be returned before the write.
//!
//! All groups share the apply thread, so it gives up on an entry that takes more than a few
//! milliseconds, such as a long script. The expensive-entry thread then executes that entry. It
//! serves the waiting groups in turn, one entry each, and delays no group with only cheap entries.
//!
//! `apply_queue.rs` holds the pending work, and the permits to execute and to write.
//!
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
//!          succeeded. After a failed write the apply batch stays in the store and the
//!          request stays in the queue, so the apply thread retries until it succeeds or the engine
//!          fails. The entries stay in the log meanwhile: it is compacted only up to the index that
//!          RocksDB has flushed, which never exceeds `applied`.
//! Assumes: the store writes apply batches in order; `Store::write_all` writes everything that was
//!          executed before the call.
//! Tested:  tests/engine/execute.rs.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::apply_queue::{ApplyQueue, ExecuteJob, PendingWrite, Work};
use super::cause::Cause;
use super::completions::CompletionQueues;
use super::entry_prefetch::EntryPrefetcher;
use super::error::{EngineError, ErrorCode};
use super::groups::{Group, Groups};
use super::health::Health;
use super::maintenance::MaintenanceScheduler;
use super::os_error;
use super::reserve::DiskSpace;
use super::split::SplitChildren;
use super::store_slot::StoreSlot;
use crate::debug_invariant;
use crate::panics::catch_panic;
use crate::record;
use crate::store::{AppliedPosition, ApplyMode, CallLimits, ExecutionObserver, StoreError};
use crate::wal::{Chunk, Wal, WalError};

/// Limit on the total size of all groups' unwritten apply batches. At the limit, execution waits
/// until the largest batch is written. Groups that cannot be written now do not count, because they
/// must not block the others (see `ApplyQueue::unwritable_groups`).
const UNWRITTEN_BYTES_MAX: usize = 16 * 1024 * 1024;
/// `Options::inline_bytes_max` limits inline writes. Executing is much cheaper, so its inline limit
/// is this many times larger.
const EXECUTE_INLINE_FACTOR: usize = 8;

/// Entries that cost this much in one call (see `store/apply/cost.rs`) are written at once. Only
/// written entries are flushed, and a flush keeps them from being executed again after a crash.
const WRITE_AT_ONCE_COST: usize = 16 * 1024 * 1024;

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Maximum log bytes executed in one call. Bounds how long other threads wait for the store's lock
/// on the group.
const EXECUTE_BYTES_MAX: usize = 1024 * 1024;
/// A call that keeps missing the cache has more of its entries prefetched after this many misses.
const MISSES_PER_PREFETCH: u32 = 64;
/// The number of consecutive transient errors after which the storage engine stops. A full disk
/// does not count.
const ATTEMPTS_MAX: u32 = 5;

/// The thread that executes a step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Runner {
    /// The caller's thread, which never waits for the disk.
    Inline,
    ApplyThread,
    ExpensiveThread,
}

impl Runner {
    fn call_limits(self) -> CallLimits {
        match self {
            Runner::Inline => CallLimits::NONBLOCKING,
            Runner::ApplyThread => CallLimits::SHORT,
            Runner::ExpensiveThread => CallLimits::ONE_EXPENSIVE_RECORD,
        }
    }
}

/// The reason why a unit of work failed. Such an error is local to this node, so it never becomes a
/// command's result, which must be equal on all replicas (safety rule 6,
/// docs/internals/safety-rules.md).
enum ApplyError {
    /// The work would block, or is too expensive for this thread.
    Busy,
    DiskFull,
    /// A retry may succeed.
    Transient(EngineError),
    /// A retry cannot succeed.
    Fatal(EngineError),
}

/// Executes and writes log entries. Each request comes with `completions`, the queues that deliver
/// results and wake-ups to the JavaScript thread that made it.
pub(crate) struct Applier {
    pub apply_queue: Arc<ApplyQueue>,
    pub wal: Arc<Wal>,
    pub store: Arc<StoreSlot>,
    pub groups: Arc<Groups>,
    pub split_children: Arc<SplitChildren>,
    pub maintenance: Arc<MaintenanceScheduler>,
    pub disk_space: Arc<DiskSpace>,
    pub health: Arc<Health>,
    pub prefetcher: EntryPrefetcher,
    pub inline_bytes_max: usize,
}

impl Applier {
    /// Executes the group's entries up to index `to`, and queues their results in `completions` for
    /// the calling JavaScript thread. Returns true if this finished inline, and false if it was
    /// queued for the apply thread.
    ///
    /// @throws ERAFT_BAD_REQUEST if `to` is not yet durable on this node. Safety rule 4
    ///   (docs/internals/safety-rules.md) allows only committed, durable entries to be applied.
    pub fn execute(
        &self,
        group_id: u32,
        to: u64,
        completions: &Arc<CompletionQueues>,
    ) -> Result<bool, EngineError> {
        let mut job = self.new_job(group_id, to, /* want_results */ true, completions)?;
        let done = self.try_execute_inline(&mut job);
        if !done {
            self.apply_queue.push(job);
            self.apply_queue.wake_thread();
        }
        Ok(done)
    }

    /// Executes the group's entries up to index `to` and writes them to RocksDB. Returns true if
    /// they are written when the call returns. Otherwise the apply thread writes them, together
    /// with the pending writes of other groups.
    ///
    /// A client is waiting for the execution if `want_results`, and for the write if `is_urgent`. A
    /// step with a waiting client runs inline when it is cheap.
    ///
    /// Queued work that is not urgent starts at the next `ApplyQueue::wake_thread`. That is called
    /// only once per event-loop iteration for all groups, because waking a thread costs CPU time.
    ///
    /// @throws ERAFT_BAD_REQUEST in the same case as `execute`
    pub fn apply(
        &self,
        group_id: u32,
        to: u64,
        want_results: bool,
        is_urgent: bool,
        completions: &Arc<CompletionQueues>,
    ) -> Result<bool, EngineError> {
        let mut job = self.new_job(group_id, to, want_results, completions)?;
        if to <= job.group.applied.load(Ordering::Acquire) {
            return Ok(true);
        }
        let is_executed = to <= job.group.executed.load(Ordering::Acquire);
        if is_executed || (want_results || is_urgent) && self.try_execute_inline(&mut job) {
            if is_urgent {
                return Ok(self.write_inline_or_queue(&job.group, completions));
            }
            self.apply_queue
                .push_write(PendingWrite::new(&job.group, completions));
        } else {
            job.write_after = true;
            self.apply_queue.push(job);
            if is_urgent {
                self.apply_queue.wake_thread();
            }
        }
        Ok(false)
    }

    /// Writes the group's apply batch if it holds entries whose results were already returned, so
    /// that reads see every acknowledged client write. Returns true if reads see them all now, and
    /// false if the RocksDB write was queued for the apply thread.
    ///
    /// Reads that do not wait for a specific index use this to see their client's own writes.
    pub fn expose_acknowledged_writes(
        &self,
        group: u32,
        completions: &Arc<CompletionQueues>,
    ) -> bool {
        let group = self.groups.get_or_create(group);
        let acknowledged = group.results_queued.load(Ordering::Acquire);
        acknowledged <= group.applied.load(Ordering::Acquire)
            || self.write_inline_or_queue(&group, completions)
    }

    fn new_job(
        &self,
        group: u32,
        to: u64,
        want_results: bool,
        completions: &Arc<CompletionQueues>,
    ) -> Result<ExecuteJob, EngineError> {
        let group = self.groups.get_or_create(group);
        let durable = group.durable_index(self.wal.durable_seq());
        if to > durable {
            return Err(EngineError::bad_request(format!(
                "cannot apply group {} up to index {to}: the log is durable only up to index {durable}",
                group.id
            )));
        }
        Ok(ExecuteJob {
            group,
            to,
            completions: completions.clone(),
            want_results,
            write_after: false,
            attempts: 0,
        })
    }

    /// Tries to execute the job on the caller's thread. Returns false if the job must go to the
    /// apply thread, which also retries and classifies any error.
    fn try_execute_inline(&self, job: &mut ExecuteJob) -> bool {
        let Some(_permit) = self.apply_queue.try_execute_permit(job.group.id) else {
            return false;
        };
        if job.to <= job.group.executed.load(Ordering::Acquire) {
            return true;
        }
        if !self.fits_inline(job) || self.store.damage.is_apply_stopped(job.group.id) {
            return false;
        }
        self.execute_step(job, Runner::Inline)
            .unwrap_or_else(|error| {
                // Only records the attempt, or a full disk. The apply thread meets the error again.
                let _ = self.check_retry(error, &mut job.attempts);
                false
            })
    }

    /// Returns true if the job's remaining entries are in memory and within the inline limit, and
    /// there is capacity for their results and their apply batch.
    fn fits_inline(&self, job: &ExecuteJob) -> bool {
        let group = job.group.id;
        if !job.completions.has_results_capacity() || self.group_to_write_first().is_some() {
            return false;
        }
        let from = job.group.executed.load(Ordering::Acquire) + 1;
        let bytes_max = self.inline_bytes_max * EXECUTE_INLINE_FACTOR;
        let Some((chunks, last)) = self.wal.tail_chunks(group, from, job.to, bytes_max) else {
            return false;
        };
        let bytes: usize = chunks.iter().map(|chunk| chunk.len()).sum();
        bytes <= bytes_max && last == job.to
    }

    /// Returns the group with the largest apply batch if the unwritten batches have reached
    /// `UNWRITTEN_BYTES_MAX`. That batch must be written before execution continues.
    fn group_to_write_first(&self) -> Option<u32> {
        let unwritable = self.apply_queue.unwritable_groups();
        let batches = &self.store.get().apply_states;
        if batches.open_bytes_excluding(&unwritable) < UNWRITTEN_BYTES_MAX {
            return None;
        }
        batches.largest_group_excluding(&unwritable)
    }

    /// Writes the group's apply batch inline if it is small and the apply queue is idle, and
    /// returns true. Otherwise queues an urgent write and returns false.
    fn write_inline_or_queue(
        &self,
        group: &Arc<Group>,
        completions: &Arc<CompletionQueues>,
    ) -> bool {
        let done = self.try_write_inline(group);
        if !done {
            self.apply_queue
                .push_urgent_write(PendingWrite::new(group, completions));
        }
        done
    }

    fn try_write_inline(&self, group: &Arc<Group>) -> bool {
        let Some(_permit) = self.apply_queue.try_write_permit(group.id) else {
            return false;
        };
        !self.store.damage.is_apply_stopped(group.id)
            && self.store.get().apply_states.open_bytes(group.id) <= self.inline_bytes_max
            && self
                .write_all(std::slice::from_ref(group), /* non_blocking */ true)
                .is_ok()
    }

    /// Body of the apply thread and of the expensive-entry thread. Returns when the engine stops.
    pub fn run(&self, runner: Runner) {
        let mut backoff = BACKOFF_MIN;
        while !self.health.stopped() {
            match self.run_once(runner, /* may_wait */ true) {
                Some(true) => backoff = BACKOFF_MIN,
                Some(false) => {
                    self.apply_queue.back_off(backoff, || self.health.stopped());
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                }
                None if runner == Runner::ExpensiveThread => self
                    .apply_queue
                    .wait_for_expensive_work(|| self.health.stopped()),
                None => self.apply_queue.wait_for_work(|| self.health.stopped()),
            }
        }
    }

    /// Runs one unit of work on the caller's thread, for the simulator, which has no apply thread.
    /// Returns false if there is no work or it cannot make progress.
    pub fn step(&self) -> bool {
        [Runner::ApplyThread, Runner::ExpensiveThread]
            .into_iter()
            .any(|runner| self.run_once(runner, /* may_wait */ false) == Some(true))
    }

    /// Runs one unit of queued work and requeues the remainder. Returns `None` if there is no work,
    /// `Some(true)` after progress, and `Some(false)` if the work must be retried later. With
    /// `may_wait`, blocks while the job's queue of command results is full.
    fn run_once(&self, runner: Runner, may_wait: bool) -> Option<bool> {
        let work = match runner {
            Runner::ExpensiveThread => self.apply_queue.take_expensive_work(),
            _ => self.apply_queue.take_work(),
        };
        // Until it is dropped, the permit keeps other threads from doing conflicting work.
        match work? {
            Work::Write(pending, _permit) => Some(self.write_pending(pending)),
            Work::Execute(job, permit) => {
                let has_progressed = self.execute_job(job, runner, may_wait);
                drop(permit);
                if runner == Runner::ExpensiveThread {
                    // The apply thread may have gone to sleep, and the job may be back in its
                    // queue.
                    self.apply_queue.wake_thread();
                }
                Some(has_progressed)
            }
        }
    }

    /// Writes the executed entries of all `pending` groups in one RocksDB write. Returns false if
    /// that failed.
    fn write_pending(&self, pending: Vec<PendingWrite>) -> bool {
        let damage = &self.store.damage;
        // A store that is read-only, because of damage or a discard, drops the request. The entries
        // remain in the log.
        if damage.record().is_read_only {
            return true;
        }
        let groups: Vec<_> = pending.iter().map(|write| write.group.clone()).collect();
        let Err(failure) = self.write_all(&groups, /* non_blocking */ false) else {
            pending.iter().for_each(|write| write.completions.wake());
            return true;
        };
        let mut attempts = pending.iter().map(|write| write.attempts).fold(0, u32::max);
        match self.check_retry(failure, &mut attempts) {
            Ok(()) => self.apply_queue.push_failed_writes(pending, attempts),
            Err(error) if damage.report(&error, |record| record.is_read_only = true) => {}
            Err(error) => self.health.fail(error),
        }
        false
    }

    /// Executes one step of the job and requeues the remainder. Returns false if it must be retried
    /// later.
    fn execute_job(&self, mut job: ExecuteJob, runner: Runner, may_wait: bool) -> bool {
        // The job is dropped: the group executes nothing until its store is repaired.
        if self.store.damage.is_apply_stopped(job.group.id) {
            return true;
        }
        // Backpressure: produce no more results until the JavaScript thread has consumed earlier
        // ones.
        if job.want_results && may_wait {
            job.completions
                .wait_for_results_capacity(&|| self.health.stopped());
        } else if job.want_results && !job.completions.has_results_capacity() {
            self.apply_queue.push_remainder(job);
            return false;
        }
        // If unwritten effects take too much memory, first write those of the group that has the
        // most.
        if let Some(group) = self.group_to_write_first() {
            let group = self.groups.get_or_create(group);
            self.apply_queue
                .push_urgent_write(PendingWrite::new(&group, &job.completions));
            self.apply_queue.push_remainder(job);
            return true;
        }
        match self.execute_step(&mut job, runner) {
            Ok(true) => {
                if job.write_after {
                    self.apply_queue.push_write(job.pending_write());
                }
                job.completions.wake();
            }
            Ok(false) => {
                job.completions.wake();
                self.apply_queue.push_remainder(job);
            }
            Err(ApplyError::Busy) if runner == Runner::ApplyThread => {
                self.apply_queue.push_expensive(job)
            }
            Err(error) => match self.check_retry(error, &mut job.attempts) {
                Ok(()) => {
                    self.apply_queue.push_remainder(job);
                    return false;
                }
                Err(error) => self.stop_group_or_engine(&job, error),
            },
        }
        true
    }

    /// An entry that needs a damaged row stops only its group. The entry has no result and no
    /// effect here, and the earlier ones are still written.
    fn stop_group_or_engine(&self, job: &ExecuteJob, error: EngineError) {
        let group = &job.group;
        // No client has seen the result or the effect of a later entry, even before a restart.
        let revealed = group.progress().executed.max(group.recovered_index);
        let is_damage = self.store.damage.report(&error, |record| {
            record.stopped.insert(group.id, revealed);
        });
        match is_damage {
            true => self.apply_queue.push_urgent_write(job.pending_write()),
            false => self.health.fail(error),
        }
    }

    /// Executes up to `EXECUTE_BYTES_MAX` of the job, queues the commands' results for the
    /// JavaScript thread and advances `group.executed`. Returns true if the job is complete.
    fn execute_step(&self, job: &mut ExecuteJob, runner: Runner) -> Result<bool, ApplyError> {
        let group = &job.group;
        let from = group.executed.load(Ordering::Acquire) + 1;
        if from > job.to {
            return Ok(true);
        }
        let mut results = Vec::new();
        let executed = self.read_and_execute(job, from, runner, &mut results)?;
        debug_invariant!(
            executed.index <= job.to,
            "only the requested entries, which are committed and durable, may be executed"
        );
        job.attempts = 0;
        // Clients may see these results as soon as they are queued. Record the index before that,
        // so that a later read can first have these entries written to RocksDB.
        if job.want_results {
            group
                .results_queued
                .store(executed.index, Ordering::Release);
        }
        // Queue the results first, so that a thread that sees the new index also finds them.
        job.completions.push_results(group.id, results);
        group.executed.store(executed.index, Ordering::Release);
        // Write a shard split immediately. Until it is written, the group that was split
        // cannot execute further entries, and the new group cannot serve requests.
        if self.store.get().apply_states.has_pending_split(group.id) {
            self.apply_queue.push_urgent_write(job.pending_write());
        }
        Ok(executed.index >= job.to)
    }

    /// Writes the apply batches of `groups` in one RocksDB write, and advances their applied
    /// indexes. With `non_blocking` it fails with `Busy` if RocksDB would stall the write.
    fn write_all(&self, groups: &[Arc<Group>], non_blocking: bool) -> Result<(), ApplyError> {
        let ids: Vec<u32> = groups.iter().map(|group| group.id).collect();
        let failed = |cause| write_failed(&ids, cause);
        catch_panic(|| self.store.get().write_all(&ids, non_blocking))
            .map_err(|panic| ApplyError::Fatal(failed(EngineError::new(ErrorCode::Failed, panic))))?
            .map_err(|error| classify_store_error(error, failed))?;
        // Scans slow down while many deletions are in the memtables.
        if self.store.get().flusher.has_many_deletions() {
            self.maintenance.request_flush();
        }
        self.disk_space.set_store_full(false);
        self.maintenance.on_store_write();
        // If this write split a group, create the new (child) group's log in the WAL and notify the
        // JavaScript threads. This comes first, so that a thread that sees the parent's new applied
        // index also finds the child.
        self.split_children
            .start_and_report()
            .map_err(ApplyError::Fatal)?;
        for group in groups {
            let applied = self.store.get().applied(group.id);
            debug_invariant!(
                applied.index >= group.applied.load(Ordering::Acquire),
                "the applied index must not decrease"
            );
            group.revision.store(applied.revision, Ordering::Release);
            group.applied.store(applied.index, Ordering::Release);
        }
        // Threads poll this count to detect progress. Increment it last, so that a thread that sees
        // the new count also sees the new indexes.
        self.groups.apply_count.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Succeeds if the failed work may be retried, and otherwise returns its error. Counts
    /// transient errors in `attempts`, and records a full disk.
    fn check_retry(&self, failure: ApplyError, attempts: &mut u32) -> Result<(), EngineError> {
        match failure {
            ApplyError::Busy => {}
            ApplyError::DiskFull => self.disk_space.set_store_full(true),
            ApplyError::Transient(_) if *attempts + 1 < ATTEMPTS_MAX => *attempts += 1,
            ApplyError::Transient(error) | ApplyError::Fatal(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns the job's next records, starting at index `from`. Takes them from the WAL's tail
    /// without copying if possible, and otherwise reads them from disk.
    fn read(&self, job: &ExecuteJob, from: u64, runner: Runner) -> Result<Vec<Chunk>, ApplyError> {
        let group = job.group.id;
        match self.wal.tail_chunks(group, from, job.to, EXECUTE_BYTES_MAX) {
            Some((chunks, _)) => Ok(chunks),
            None if runner == Runner::Inline => Err(ApplyError::Busy),
            None => match self.wal.read(group, from, job.to, EXECUTE_BYTES_MAX) {
                Ok(records) => Ok(vec![Chunk::from(records)]),
                Err(error) => {
                    self.health.on_wal_error(&error);
                    Err(classify_wal_error(group, from, &error))
                }
            },
        }
    }

    /// Executes entries starting at index `from`. Returns the position of the last executed entry.
    fn read_and_execute(
        &self,
        job: &ExecuteJob,
        from: u64,
        runner: Runner,
        results: &mut Vec<u8>,
    ) -> Result<AppliedPosition, ApplyError> {
        let group = job.group.id;
        debug_invariant!(
            !self.store.get().is_discarded(group),
            "a group whose state is missing must not execute entries"
        );
        let chunks = self.read(job, from, runner)?;
        let mode = ApplyMode {
            wants_results: job.want_results,
            no_slowdown: runner == Runner::Inline,
        };
        self.prefetcher.prefetch_next_entries(&job.group);
        let execution = Execution {
            prefetcher: &self.prefetcher,
            job,
            chunks: &chunks,
            miss_count: Cell::new(0),
        };
        let mut log_bytes = 0;
        let mut records = chunks
            .iter()
            .flat_map(|chunk| record::records_without_checksum_check(chunk))
            .map_while(Result::ok)
            .inspect(|record| log_bytes += record.bytes().len());
        let (executed, cost) = self
            .store
            .get()
            .execute_within(
                (runner.call_limits(), &execution),
                group,
                &mut records,
                mode,
                results,
            )
            .map_err(|error| {
                classify_store_error(error, |cause| apply_failed(group, from, &cause.message))
            })?;
        if cost >= WRITE_AT_ONCE_COST {
            self.apply_queue.push_urgent_write(job.pending_write());
        }
        // Success without progress would make the caller loop forever.
        if executed.index < from {
            let error = apply_failed(group, from, "the log has no entry at that index");
            return Err(ApplyError::Fatal(error));
        }
        self.maintenance.on_executed(log_bytes, cost);
        Ok(executed)
    }
}

/// One call that executes the entries in `chunks`.
struct Execution<'a> {
    prefetcher: &'a EntryPrefetcher,
    job: &'a ExecuteJob,
    chunks: &'a [Chunk],
    miss_count: Cell<u32>,
}

impl ExecutionObserver for Execution<'_> {
    fn on_cache_miss(&self) {
        let count = self.miss_count.replace(self.miss_count.get() + 1);
        if count.is_multiple_of(MISSES_PER_PREFETCH) {
            self.prefetcher.on_cache_miss(&self.job.group, self.chunks);
        }
    }

    /// Durations are reported only with results, so the clock is not read without them.
    fn now_micros(&self) -> u64 {
        match self.job.want_results {
            true => self.prefetcher.clock.micros(),
            false => 0,
        }
    }
}

fn classify_store_error(
    error: StoreError,
    fatal_error: impl Fn(EngineError) -> EngineError,
) -> ApplyError {
    match error {
        StoreError::Busy => ApplyError::Busy,
        StoreError::DiskFull { .. } => ApplyError::DiskFull,
        StoreError::Io { .. } => ApplyError::Transient(fatal_error(error.into())),
        damaged if damaged.is_file_damaged() => ApplyError::Fatal(damaged.into()),
        other => ApplyError::Fatal(fatal_error(other.into())),
    }
}

fn classify_wal_error(group: u32, from: u64, error: &WalError) -> ApplyError {
    let failure = apply_failed(group, from, &error.to_string());
    match error {
        WalError::Io { .. } => ApplyError::Transient(failure),
        _ => ApplyError::Fatal(failure),
    }
}

fn apply_failed(group: u32, index: u64, reason: &str) -> EngineError {
    EngineError::detailed(
        ErrorCode::CannotApply,
        &format!("cannot apply entry {index} of group {group}; this node has stopped"),
        reason,
        "if the entry's kind or version is unknown, upgrade eraft; if the entry is corrupt, copy the data from another replica",
        "neither this entry nor any later one was applied",
    ).with_cause(Cause::ApplyFailed { group, index })
}

fn write_failed(groups: &[u32], cause: EngineError) -> EngineError {
    let ids: Vec<String> = groups.iter().map(u32::to_string).collect();
    let noun = if ids.len() == 1 { "group" } else { "groups" };
    let action = format!("write the store of {noun} {}", ids.join(", "));
    os_error::node_stopped(&action, cause, "no acknowledged write was lost")
        .with_cause(Cause::StoreWriteFailed)
}

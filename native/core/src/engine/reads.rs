//! The read thread pool, for reads that may wait for the disk: point reads that miss the cache,
//! scans, log entries and parts of snapshot files.
//!
//! Requests complete in any order. Each response carries the tag of its request, an id that the
//! caller chose.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use super::completions::{CompletionQueues, Response};
use super::core::{Core, store_error};
use super::error::{EngineError, ErrorCode};
use super::snapshots;
use crate::snapshot::SnapshotId;
use crate::store::{ReadSnapshot, ReadTier};
use crate::wal::WalError;

pub(crate) enum ReadRequest {
    /// An encoded `ReadBatch` of point reads, and the RocksDB snapshot to read them from.
    Read {
        snapshot: ReadSnapshot,
        batch: Vec<u8>,
    },
    /// An encoded `ScanRequest`: one page of a range scan.
    Scan { group: u32, request: Vec<u8> },
    /// An encoded `ChangeRequest`: one page of the group's recent key changes, for a watch.
    Changes { group: u32, request: Vec<u8> },
    /// A search for expired keys.
    Expired { group: u32 },
    /// Scans from `start_key` until about `bytes` of keys and values have been read. Responds with
    /// their exact size and the last key scanned.
    MeasureSize {
        group: u32,
        start_key: Vec<u8>,
        bytes: usize,
    },
    /// The encoded log entries `from..=to`: whole entries up to `bytes_max`, but at least one.
    LogEntries {
        group: u32,
        from: u64,
        to: u64,
        bytes_max: usize,
    },
    /// One part (the header, a chunk of rows, or the trailer) of a Raft snapshot file. `bytes` is
    /// the part's estimated size.
    SnapshotPart {
        id: SnapshotId,
        part_number: u32,
        bytes: usize,
    },
}

impl ReadRequest {
    /// Returns the bytes that count against the caller's memory limit while the request is in
    /// flight: the request's own size, or the expected response size for log entries and snapshot
    /// parts.
    fn bytes(&self) -> usize {
        match self {
            ReadRequest::Read { batch, .. } => batch.len(),
            ReadRequest::Scan { request, .. } | ReadRequest::Changes { request, .. } => {
                request.len()
            }
            ReadRequest::Expired { .. } => 0,
            ReadRequest::MeasureSize { start_key, .. } => start_key.len(),
            ReadRequest::LogEntries { bytes_max, .. } => *bytes_max,
            ReadRequest::SnapshotPart { bytes, .. } => *bytes,
        }
    }
}

struct Job {
    request: ReadRequest,
    reserved_bytes: usize,
    tag: u32,
    /// The queues of the JavaScript thread that receives the response.
    completions: Arc<CompletionQueues>,
}

#[derive(Default)]
pub(crate) struct ReadQueue {
    jobs: Mutex<VecDeque<Job>>,
    wake: Condvar,
}

impl ReadQueue {
    /// Wakes all read threads, so that they notice that the engine has stopped.
    pub fn wake_threads(&self) {
        // The lock prevents a lost wake-up between a thread's check of `stopped` and its wait.
        let _guard = self.jobs.lock();
        self.wake.notify_all();
    }

    /// Drops all queued requests. This releases their RocksDB snapshots, which would otherwise keep
    /// the store open.
    pub fn clear(&self) {
        self.jobs.lock().clear();
    }

    /// Queues a request. If too many are pending, responds with ERAFT_OVERLOADED instead.
    pub fn submit(&self, request: ReadRequest, tag: u32, completions: &Arc<CompletionQueues>) {
        let bytes = request.bytes();
        match completions.reserve_response(bytes) {
            Ok(()) => {
                self.jobs.lock().push_back(Job {
                    request,
                    reserved_bytes: bytes,
                    tag,
                    completions: completions.clone(),
                });
                self.wake.notify_one();
            }
            Err(error) => completions
                .push_response(Response::from_error(tag, &error), /* reserved */ None),
        }
    }
}

/// Body of a read thread. Returns when the engine stops.
pub(crate) fn run(core: &Core) {
    while !core.stopped() {
        let job = {
            let mut jobs = core.read_queue.jobs.lock();
            match jobs.pop_front() {
                Some(job) => job,
                None if core.stopped() => return,
                None => {
                    core.read_queue.wake.wait(&mut jobs);
                    continue;
                }
            }
        };
        // Backpressure: wait while the JavaScript thread has too many uncollected responses.
        job.completions
            .wait_for_responses_capacity(&|| core.stopped());
        serve(core, job);
    }
}

/// Serves the oldest request on the calling thread. The simulator calls this instead of running
/// read threads. Returns false if there is no request.
pub(crate) fn step(core: &Core) -> bool {
    let job = core.read_queue.jobs.lock().pop_front();
    let had_job = job.is_some();
    if let Some(job) = job {
        serve(core, job);
    }
    had_job
}

fn serve(core: &Core, job: Job) {
    let mut response = Response::new(job.tag);
    let outcome = match job.request {
        ReadRequest::Read { snapshot, batch } => core
            .store
            // `ReadTier::All` allows reading from disk, not only from caches.
            .read(&snapshot, &batch, ReadTier::All, &mut response.bytes)
            .map(drop)
            .map_err(|e| store_error(&e)),
        ReadRequest::Scan { group, request } => core
            .store
            .scan(group, &request, core.clock.ms(), &mut response.bytes)
            .map_err(|e| store_error(&e)),
        ReadRequest::Changes { group, request } => core
            .store
            .changes(group, &request, &mut response.bytes)
            .map_err(|e| store_error(&e)),
        ReadRequest::Expired { group } => core
            .store
            .find_expired_keys(group, &mut response.bytes)
            .map_err(|e| store_error(&e)),
        ReadRequest::MeasureSize {
            group,
            start_key,
            bytes,
        } => core
            .store
            .measure_live_bytes(group, &start_key, bytes, &mut response.bytes)
            .map_err(|e| store_error(&e)),
        ReadRequest::LogEntries {
            group,
            from,
            to,
            bytes_max,
        } => core
            .wal
            .read(group, from, to, bytes_max)
            .map(|records| response.bytes.extend_from_slice(&records))
            .map_err(|e| wal_read_error(&e)),
        ReadRequest::SnapshotPart {
            id,
            part_number: number,
            ..
        } => snapshots::read_part(core, &id, number, &mut response.bytes),
    };
    if let Err(error) = outcome {
        response = Response::from_error(job.tag, &error);
    }
    job.completions
        .push_response(response, Some(job.reserved_bytes));
}

/// Converts a WAL read error into the error that the caller receives.
pub(super) fn wal_read_error(error: &WalError) -> EngineError {
    let code = match error {
        WalError::Corrupted { .. } => ErrorCode::DataDamaged,
        WalError::UnsupportedFormat { .. } => ErrorCode::DataVersion,
        WalError::Io { .. } => ErrorCode::Io,
        WalError::Closed => ErrorCode::Closed,
        WalError::Panicked { .. } => ErrorCode::Failed,
        WalError::InvalidOptions { .. } => ErrorCode::Config,
        WalError::InvalidBatch { .. }
        | WalError::Compacted { .. }
        | WalError::OutOfRange { .. } => ErrorCode::BadRequest,
    };
    EngineError::new(code, error.to_string())
}

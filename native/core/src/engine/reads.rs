//! The read thread pool, for reads that may wait for the disk: point reads that miss the cache,
//! scans, log records and snapshot parts.
//!
//! Requests complete in any order. Each response carries the tag of its request.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use super::core::{Core, store_error};
use super::error::{EngineError, ErrorCode};
use super::queues::{Answer, Queues};
use super::snapshots;
use crate::snapshot::SnapshotId;
use crate::store::{ReadView, Tier};
use crate::wal::WalError;

pub(crate) enum Request {
    /// A `ReadBatch`, on the same read snapshot as the other batches of its `read` call.
    Read { view: ReadView, batch: Vec<u8> },
    /// A `ScanRequest`.
    Scan { group: u32, request: Vec<u8> },
    /// A `ChangeRequest`.
    Changes { group: u32, request: Vec<u8> },
    /// A search for expired keys.
    Expired { group: u32 },
    /// Measures the live size of about `bytes` of data, starting at `start_key`.
    Weigh {
        group: u32,
        first: Vec<u8>,
        bytes: usize,
    },
    /// Log records `from..=to`: whole records up to `bytes_max`, but at least one.
    Fetch {
        group: u32,
        from: u64,
        to: u64,
        bytes_max: usize,
    },
    /// One part of a snapshot. `bytes` is its estimated size.
    SnapshotPart {
        id: SnapshotId,
        number: u32,
        bytes: usize,
    },
}

impl Request {
    /// Returns the bytes to reserve while the request is in flight: its own size, or the expected
    /// response size for bulk reads.
    fn bytes(&self) -> usize {
        match self {
            Request::Read { batch, .. } => batch.len(),
            Request::Scan { request, .. } | Request::Changes { request, .. } => request.len(),
            Request::Expired { .. } => 0,
            Request::Weigh { first, .. } => first.len(),
            Request::Fetch { bytes_max, .. } => *bytes_max,
            Request::SnapshotPart { bytes, .. } => *bytes,
        }
    }
}

struct Job {
    request: Request,
    bytes: usize,
    tag: u32,
    asker: Arc<Queues>,
}

#[derive(Default)]
pub(crate) struct ReadQueue {
    jobs: Mutex<VecDeque<Job>>,
    wake: Condvar,
}

impl ReadQueue {
    pub fn interrupt(&self) {
        let _held = self.jobs.lock();
        self.wake.notify_all();
    }

    /// Drops all queued requests, including their read snapshots, which keep the store open.
    pub fn clear(&self) {
        self.jobs.lock().clear();
    }

    /// Queues a request. If too many are pending, responds with ERAFT_OVERLOADED instead.
    pub fn ask(&self, request: Request, tag: u32, asker: &Arc<Queues>) {
        let bytes = request.bytes();
        match asker.reserve_answer(bytes) {
            Ok(()) => {
                self.jobs.lock().push_back(Job {
                    request,
                    bytes,
                    tag,
                    asker: asker.clone(),
                });
                self.wake.notify_one();
            }
            Err(error) => asker.push_answer(Answer::refused(tag, &error), None),
        }
    }
}

/// Body of a read thread. Returns when the engine stops.
pub(crate) fn run(core: &Core) {
    while !core.stopped() {
        let job = {
            let mut jobs = core.reading.jobs.lock();
            match jobs.pop_front() {
                Some(job) => job,
                None if core.stopped() => return,
                None => {
                    core.reading.wake.wait(&mut jobs);
                    continue;
                }
            }
        };
        job.asker.wait_for_answers_room(&|| core.stopped());
        answer(core, job);
    }
}

/// Serves the oldest request in stepped mode. Returns false if there is none.
pub(crate) fn step(core: &Core) -> bool {
    let job = core.reading.jobs.lock().pop_front();
    let found = job.is_some();
    if let Some(job) = job {
        answer(core, job);
    }
    found
}

fn answer(core: &Core, job: Job) {
    let mut answer = Answer::new(job.tag);
    let outcome = match job.request {
        Request::Read { view, batch } => core
            .store
            .read(&view, &batch, Tier::All, &mut answer.bytes)
            .map(drop)
            .map_err(|e| store_error(&e)),
        Request::Scan { group, request } => core
            .store
            .scan(group, &request, core.clock.ms(), &mut answer.bytes)
            .map_err(|e| store_error(&e)),
        Request::Changes { group, request } => core
            .store
            .changes(group, &request, &mut answer.bytes)
            .map_err(|e| store_error(&e)),
        Request::Expired { group } => core
            .store
            .expired(group, &mut answer.bytes)
            .map_err(|e| store_error(&e)),
        Request::Weigh {
            group,
            first,
            bytes,
        } => core
            .store
            .weigh(group, &first, bytes, &mut answer.bytes)
            .map_err(|e| store_error(&e)),
        Request::Fetch {
            group,
            from,
            to,
            bytes_max,
        } => core
            .wal
            .read(group, from, to, bytes_max)
            .map(|records| answer.bytes.extend_from_slice(&records))
            .map_err(|e| log_error(&e)),
        Request::SnapshotPart { id, number, .. } => {
            snapshots::read_part(core, &id, number, &mut answer.bytes)
        }
    };
    if let Err(error) = outcome {
        answer = Answer::refused(job.tag, &error);
    }
    job.asker.push_answer(answer, Some(job.bytes));
}

/// Converts a WAL read error into the error that the caller receives.
fn log_error(error: &WalError) -> EngineError {
    let code = match error {
        WalError::Damaged { .. } => ErrorCode::DataDamaged,
        WalError::Version { .. } => ErrorCode::DataVersion,
        WalError::Io { .. } => ErrorCode::Io,
        WalError::Closed => ErrorCode::Closed,
        WalError::Panicked { .. } => ErrorCode::Failed,
        WalError::Options { .. } => ErrorCode::Config,
        WalError::Invalid { .. } | WalError::Compacted { .. } | WalError::OutOfRange { .. } => {
            ErrorCode::BadRequest
        }
    };
    EngineError::new(code, error.to_string())
}

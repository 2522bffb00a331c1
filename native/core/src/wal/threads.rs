//! The WAL's two background threads. The writer appends and syncs frames. The preallocator prepares
//! *spares*, the files that become the next segments, and disposes of *retired* (obsolete)
//! segments. If `WalOptions::threads` is false, the caller does the same work by calling
//! `Wal::step`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;

use super::WalError;
use super::busy_poll::BusyPoller;
use super::prealloc::Preallocator;
use super::shared::Shared;
use super::state::ShutdownMode;
use super::writer::{StepOutcome, Writer};
use crate::panics::catch_panic;

/// After this much idle time, the writer appends an empty *mark frame* (`FrameKind::Mark`). It
/// proves to crash recovery that the previous frame was durable.
const IDLE_TIMEOUT: Duration = Duration::from_millis(50);
/// The preallocator zeroes new spares and shrinks retired segments in chunks. This is the pause
/// between two chunks, unless the writer is waiting for a spare.
const THROTTLE_DELAY: Duration = Duration::from_millis(6);
/// The retry interval while the disk is full.
const DISK_FULL_RETRY: Duration = Duration::from_millis(250);

/// The private state of the two threads. It is behind locks because `Wal::step` can do their work.
pub struct Workers {
    pub writer: Mutex<Writer>,
    pub preallocator: Mutex<Preallocator>,
}

pub fn spawn(
    shared: &Arc<Shared>,
    workers: &Arc<Workers>,
) -> Result<Vec<JoinHandle<()>>, WalError> {
    let dir = shared.dir.clone();
    let start = |name: &str, body: fn(&Shared, &Workers) -> Result<(), WalError>| {
        let (shared, workers) = (shared.clone(), workers.clone());
        let run = move || {
            let failure = match catch_panic(|| body(&shared, &workers)) {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(message) => WalError::Panicked { message },
            };
            shared.fail(failure);
        };
        let spawned = thread::Builder::new().name(name.to_owned()).spawn(run);
        spawned.map_err(WalError::io("start a thread for", &dir))
    };
    Ok(vec![
        start("eraft-log", run_writer)?,
        start("eraft-segments", run_preallocator)?,
    ])
}

/// The writer's main loop. Submitted writes accumulate in the queue during each fsync and share the
/// next fsync, so batching needs no timer.
fn run_writer(shared: &Shared, workers: &Workers) -> Result<(), WalError> {
    let mut idle_timeout_elapsed = false;
    let mut poller = BusyPoller::new(shared.options.busy_poll);
    loop {
        if shared.write_requested.swap(false, Ordering::Relaxed) {
            poller.on_work();
        }
        let outcome = workers.writer.lock().step(shared, idle_timeout_elapsed)?;
        if outcome == StepOutcome::Idle {
            // Spin briefly before sleeping, which saves a wake-up if the next write comes soon.
            poller.poll(|| shared.write_requested.load(Ordering::Relaxed));
        }
        let mut state = shared.state.lock();
        // `Abandon` closes at once. Any other mode first drains the queue.
        if state.failure.is_some() || state.closing == Some(ShutdownMode::Abandon) {
            return Ok(());
        }
        let draining = state.closing.is_some();
        // Exit, sleep or continue. Each arm yields whether the writer was idle for `IDLE_TIMEOUT`.
        idle_timeout_elapsed = match outcome {
            StepOutcome::Progress => false,
            StepOutcome::Blocked if draining && (state.disk_full || state.last_write_failed) => {
                return Ok(());
            }
            StepOutcome::Idle if draining && idle_timeout_elapsed => return Ok(()),
            // Skip the timeout when closing, so that the next step writes the final mark frame.
            StepOutcome::Idle if draining => true,
            // The last write failed from resource exhaustion, such as a full disk.
            StepOutcome::Blocked if state.last_write_failed => {
                shared.wake_writer.wait_for(&mut state, DISK_FULL_RETRY);
                false
            }
            // The active segment is full, and the writer needs a spare.
            StepOutcome::Blocked => {
                if state.spares.is_empty() {
                    state.writer_needs_spare = true;
                    shared.wake_preallocator.notify_all();
                    shared.wake_writer.wait_for(&mut state, IDLE_TIMEOUT);
                }
                false
            }
            // Sleep unless a write or a request to retire segments arrived during the step.
            StepOutcome::Idle if state.queue.is_empty() && !state.retire_requested => shared
                .wake_writer
                .wait_for(&mut state, IDLE_TIMEOUT)
                .timed_out(),
            StepOutcome::Idle => false,
        };
        state.retire_requested = false;
    }
}

fn run_preallocator(shared: &Shared, workers: &Workers) -> Result<(), WalError> {
    loop {
        let (made_progress, has_incremental_work) = {
            let mut preallocator = workers.preallocator.lock();
            (
                preallocator.step(shared)?,
                preallocator.has_incremental_work(),
            )
        };
        let mut state = shared.state.lock();
        if state.failure.is_some() {
            return Ok(());
        }
        if state.writer_ended {
            drop(state);
            // Delete a spare that is only partly zeroed.
            return workers.preallocator.lock().discard_partial(shared);
        }
        if made_progress
            && has_incremental_work
            && state.retired.is_empty()
            && !state.writer_needs_spare
        {
            shared
                .wake_preallocator
                .wait_for(&mut state, THROTTLE_DELAY);
        }
        if made_progress {
            continue;
        }
        if state.disk_full {
            shared
                .wake_preallocator
                .wait_for(&mut state, DISK_FULL_RETRY);
        } else if state.retired.is_empty() && !state.spares.is_empty() {
            shared.wake_preallocator.wait(&mut state);
        }
    }
}

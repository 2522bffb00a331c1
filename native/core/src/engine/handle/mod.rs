//! `EngineHandle`, the entry point of every call from JavaScript into the storage engine. The
//! engine runs the WAL, the snapshots and the *store*, which is the key-value state machine on
//! RocksDB.

mod log;
mod snapshots;
mod state_machine;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

pub use self::state_machine::ReadOutcome;
use super::completions::{CompletionQueues, Notify};
use super::core::Core;
use super::error::EngineError;
use super::identity::Identity;
use super::lock::write_error;
use super::{Engine, GroupRecovery, apply, maintenance, reads, snapshots as snapshot_worker};
use crate::store::StoreStatus;
use crate::wal::WalStatus;

/// One JavaScript thread's access to an engine. Each handle has its own completion queues, for the
/// *results* of executed log entries and the *responses* to asynchronous requests.
pub struct EngineHandle {
    engine: Arc<Engine>,
    completions: Arc<CompletionQueues>,
    /// A reusable buffer in which synchronous reads build their output.
    scratch: Mutex<Vec<u8>>,
    attached: AtomicBool,
}

/// The result of `poll`. Mirrors `StorageProgress` in ts/storage/storage.ts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Each write submitted to the WAL gets a sequence number. All writes up to this number are
    /// durable.
    pub durable_seq: u64,
    /// The terms and votes of all writes up to this sequence number are durable. It can exceed
    /// `durable_seq`, because they are written ahead of queued log entries.
    pub durable_hard_state_seq: u64,
    /// The numeric code of the error that stopped the engine. Zero while the engine is healthy.
    pub failure_code: u16,
    pub disk_full: bool,
    /// How long the fsync in progress has been running. Zero if there is none.
    pub sync_pending_micros: u64,
    /// The bytes waiting for `take_results`.
    pub results_bytes: u64,
    /// The bytes waiting for `take_responses`.
    pub responses_bytes: u64,
    /// The size of the WAL on disk.
    pub log_bytes: u64,
    /// The size of the store on disk.
    pub store_bytes: u64,
    /// Bytes submitted to the WAL that are not yet durable.
    pub queued_bytes: u64,
    /// The number of completed store writes and snapshot installs. When it changes, an applied
    /// index may have advanced.
    pub apply_count: u64,
    /// The number of completed memtable flushes.
    pub flush_count: u64,
    /// The number of Raft groups that shard splits have created since the engine was opened.
    pub split_count: u64,
}

/// Statistics for metrics.
pub struct Stats {
    pub log: WalStatus,
    pub store: StoreStatus,
    /// The number of memtable flushes that failed because the disk was full.
    pub flush_disk_full_count: u64,
}

impl EngineHandle {
    /// Attaches a handle to `engine`. `notify` is called when there is something to `poll`.
    pub fn new(engine: Arc<Engine>, notify: Option<Notify>) -> Result<EngineHandle, EngineError> {
        let completions = engine.with_core(|core| {
            // In stepped mode (see `step`) the simulator polls, and needs no notifications.
            let notify = notify.filter(|_| !core.options.stepped);
            let (results_max, responses_max) = (
                core.options.results_bytes_max,
                core.options.responses_bytes_max,
            );
            let completions = Arc::new(CompletionQueues::new(notify, results_max, responses_max));
            core.subscribers.add(&completions);
            Ok(completions)
        })?;
        engine.handle_count.fetch_add(1, Ordering::SeqCst);
        Ok(EngineHandle {
            engine,
            completions,
            scratch: Mutex::default(),
            attached: AtomicBool::new(true),
        })
    }

    pub fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    /// Releases the handle: no further notifications or results are delivered. Detaching the last
    /// handle closes the engine. Idempotent.
    pub fn detach(&self) {
        if self.attached.swap(false, Ordering::SeqCst) {
            self.completions.detach();
            if self.engine.handle_count.fetch_sub(1, Ordering::SeqCst) == 1 {
                self.engine.close(/* flush */ false);
                return;
            }
            let result = self.engine.with_core(|core| {
                // Close the backup streams that this handle was reading.
                core.snapshots.close_abandoned_streams();
                Ok(())
            });
            let _ = result; // fails only if the engine is closed, which ends all streams
        }
    }

    /// Runs `work` on the engine's shared state. Fails if this handle is detached or the engine is
    /// closed.
    pub(super) fn with_core<R>(
        &self,
        work: impl FnOnce(&Core) -> Result<R, EngineError>,
    ) -> Result<R, EngineError> {
        if !self.attached.load(Ordering::SeqCst) {
            return Err(EngineError::closed());
        }
        self.engine.with_core(work)
    }

    /// Like `with_core`, but returns an error once the engine has failed.
    pub(super) fn with_healthy_core<R>(
        &self,
        work: impl FnOnce(&Core) -> Result<R, EngineError>,
    ) -> Result<R, EngineError> {
        self.with_core(|core| {
            core.check_healthy()?;
            work(core)
        })
    }

    /// Returns the state of each group at the time the directory was opened.
    pub fn recovered(&self) -> &[GroupRecovery] {
        self.engine.recovered()
    }

    /// Returns the record that identifies the data directory and its node.
    pub fn identity(&self) -> Result<Identity, EngineError> {
        self.with_core(|core| Ok(*core.identity.lock()))
    }

    /// Returns the random id that becomes the cluster id if this node bootstraps the cluster. It
    /// stays the same until the next start.
    pub fn candidate_cluster_id(&self) -> Result<[u8; 16], EngineError> {
        self.with_core(|core| Ok(core.options.random_id()))
    }

    /// Durably clears the `uninitialized` flag, which marks a node that has never voted or
    /// acknowledged an entry. Call it before the node first does so.
    ///
    /// Errors: ERAFT_IO, ERAFT_DISK_FULL. The flag then stays set.
    pub fn mark_initialized(&self) -> Result<(), EngineError> {
        self.with_healthy_core(|core| {
            let mut identity = core.identity.lock();
            if identity.uninitialized {
                let initialized = Identity {
                    uninitialized: false,
                    ..*identity
                };
                // This returns the raw I/O error, so that `write_error` can recognize a full disk.
                let written = initialized.write_returning_io_error(&*core.fs, &core.dir);
                written.map_err(|error| write_error(&core.dir, &error))?;
                *identity = initialized;
            }
            Ok(())
        })
    }

    /// Returns the engine's progress, and re-arms `notify`, which is called at most once between
    /// two polls. A closed engine reports the failure ERAFT_CLOSED.
    pub fn poll(&self) -> Progress {
        self.completions.arm();
        let progress = self.with_core(|core| {
            let wal_progress = core.wal.progress();
            Ok(Progress {
                durable_seq: wal_progress.durable_seq,
                durable_hard_state_seq: wal_progress.durable_votes_seq,
                failure_code: core.failure().map_or(0, |error| error.code.wire_code()),
                // The reserve is a ballast file that is deleted to free space when the disk fills
                // up. The disk counts as full while there is no room for this file at its target
                // size.
                disk_full: wal_progress.disk_full
                    || core.store_full.load(Ordering::Relaxed)
                    || core.is_reserve_below_target.load(Ordering::Relaxed),
                sync_pending_micros: wal_progress.sync_pending_micros,
                results_bytes: self.completions.results_bytes() as u64,
                responses_bytes: self.completions.responses_bytes() as u64,
                log_bytes: wal_progress.bytes,
                store_bytes: core.maintenance.store_bytes.load(Ordering::Relaxed),
                queued_bytes: wal_progress.queued_bytes as u64,
                apply_count: core.maintenance.apply_count.load(Ordering::Acquire),
                flush_count: core.maintenance.flush_count.load(Ordering::Relaxed),
                split_count: core.split_children.count.load(Ordering::Acquire),
            })
        });
        progress.unwrap_or_else(|error| Progress {
            failure_code: error.code.wire_code(),
            ..Progress::default()
        })
    }

    pub fn failure(&self) -> Option<EngineError> {
        self.with_core(|core| Ok(core.failure().cloned()))
            .unwrap_or_else(Some)
    }

    pub fn stats(&self) -> Result<Stats, EngineError> {
        self.with_core(|core| {
            let flush_disk_full_count = core
                .maintenance
                .flush_disk_full_count
                .load(Ordering::Relaxed);
            Ok(Stats {
                log: core.wal.status(),
                store: core.store.status(),
                flush_disk_full_count,
            })
        })
    }

    /// Runs one unit of work in stepped mode, in which the engine has no threads and the simulator
    /// drives it. Tries the WAL, apply, reads, snapshots and maintenance, in that order. Returns
    /// false if all are idle.
    pub fn step(&self) -> Result<bool, EngineError> {
        self.with_core(|core| {
            if !core.options.stepped {
                return Err(EngineError::bad_request(
                    "step() requires stepped mode, but this engine runs threads",
                ));
            }
            let has_failed = core.failure().is_some();
            Ok(!has_failed
                && (core.wal.step()
                    || apply::step(core)
                    || reads::step(core)
                    || snapshot_worker::step(core)
                    || maintenance::step(core)))
        })
    }

    /// Sets the simulated clock in stepped mode. The clock measures sync latency, and expires the
    /// RocksDB snapshots that scans have pinned.
    pub fn set_now(&self, ms: u64) -> Result<(), EngineError> {
        self.with_core(|core| {
            core.clock.set_ms(ms);
            Ok(())
        })
    }
}

impl Drop for EngineHandle {
    fn drop(&mut self) {
        self.detach();
    }
}

//! Opens and closes an engine, and starts and stops its threads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};

use parking_lot::{Mutex, RwLock};

use super::core::Core;
use super::error::{EngineError, ErrorCode};
use super::open::GroupRecovery;
use super::options::{Options, validate_options};
use super::{file_reclaim, memory_disk};
use crate::sys::Fault;

/// The open engines of this process, by `Engine::token`.
static ENGINES: Mutex<BTreeMap<u32, Weak<Engine>>> = Mutex::new(BTreeMap::new());
static NEXT_TOKEN: AtomicU32 = AtomicU32::new(1);

/// An open data directory. It is closed by `close`, or when its last handle is detached.
pub struct Engine {
    /// Identifies this engine within the process; see `find`.
    token: u32,
    recovered: Vec<GroupRecovery>,
    /// The state that the handles and threads share. `None` once closed. Every call holds the read
    /// lock while it runs. `close` takes the write lock, and so waits for running calls.
    core: RwLock<Option<Arc<Core>>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    pub(super) handle_count: AtomicUsize,
}

impl Engine {
    /// Opens the data directory, or formats an empty one. Blocks while it reads the WAL and opens
    /// RocksDB. `@throws` lists the codes of the errors that JavaScript receives.
    ///
    /// @throws ERAFT_DATA_LOCKED, ERAFT_DATA_MISMATCH, ERAFT_DATA_DAMAGED, ERAFT_DATA_VERSION,
    ///   ERAFT_IO, ERAFT_CONFIG
    pub fn open(options: Options) -> Result<Arc<Engine>, EngineError> {
        validate_options(&options)?;
        let (core, recovered) = Core::open(options)?;
        let core = Arc::new(core);
        let threads = start_threads(&core).inspect_err(|_| core.health.stop())?;
        let engine = Arc::new(Engine {
            token: NEXT_TOKEN.fetch_add(1, Ordering::Relaxed),
            recovered,
            core: RwLock::new(Some(core)),
            threads: Mutex::new(threads),
            handle_count: AtomicUsize::new(0),
        });
        ENGINES.lock().insert(engine.token, Arc::downgrade(&engine));
        Ok(engine)
    }

    /// Returns the open engine with this token, so that another thread can attach to it.
    pub fn find(token: u32) -> Option<Arc<Engine>> {
        ENGINES.lock().get(&token).and_then(Weak::upgrade)
    }

    pub fn token(&self) -> u32 {
        self.token
    }

    /// Returns the state of each group at the time the directory was opened.
    pub fn recovered(&self) -> &[GroupRecovery] {
        &self.recovered
    }

    /// Runs `work` on the open engine. A panic in it fails the engine.
    ///
    /// @throws ERAFT_CLOSED after `close`, ERAFT_FAILED if `work` panics
    pub(crate) fn with_core<R>(
        &self,
        work: impl FnOnce(&Core) -> Result<R, EngineError>,
    ) -> Result<R, EngineError> {
        let core = self.core.read();
        let core = core.as_ref().ok_or_else(EngineError::closed)?;
        core.health
            .catch_panic("the storage engine", || work(core))?
    }

    /// Stops the threads, writes a clean-shutdown marker to the WAL, closes all files and unlocks
    /// the directory. Idempotent. Blocks until any running WAL sync, RocksDB write and RocksDB
    /// flush have finished. WAL writes that are not yet durable may be lost.
    ///
    /// With `flush`, the store is flushed first, so that the next start has nothing to replay.
    pub fn close(&self, flush: bool) {
        let mut threads = self.threads.lock(); // held throughout, so a concurrent `close` waits
        if let Some(core) = self.core.read().as_ref() {
            core.health.stop();
        }
        for thread in threads.drain(..) {
            let _ = thread.join(); // panics are caught inside the thread
        }
        let Some(core) = self.core.write().take() else {
            return;
        };
        ENGINES.lock().remove(&self.token);
        core.maintainer.on_close();
        // Queued reads hold RocksDB snapshots, which keep the store open.
        core.read_queue.clear();
        core.apply_queue.clear();
        core.snapshot_worker.lock().clear();
        if flush && core.health.failure().is_none() {
            // Write each group's executed entries to RocksDB, then flush it. Errors are ignored:
            // the next start replays the missing entries from the log.
            for group in core.groups.ids() {
                let _ = core.store.write(group, /* no_slowdown */ false);
            }
            let _ = core.store.flush();
        }
        let _ = core.wal.close(); // the shutdown marker helps recovery but is not required
    }

    /// Simulates a power loss and closes the engine. `seed` decides which unsynced writes are lost
    /// or torn. In-memory disks only.
    pub fn crash(&self, seed: u64) -> Result<(), EngineError> {
        let (name, files) = self.with_core(|core| {
            let name = core.options.memory_disk.clone();
            let name =
                name.ok_or_else(|| EngineError::bad_request("only an in-memory disk can crash"))?;
            let disk = memory_disk::disk(&name)?;
            Ok((name, disk.files))
        })?;
        // `files.crash` returns a copy of the files as a power loss would leave them, which the
        // next start will open. All further operations on the original fail, so closing the WAL
        // cannot make more data durable.
        memory_disk::replace_files(&name, files.crash(seed));
        files.fail_at(files.operation_count() + 1, Fault::PowerLoss);
        self.close(/* flush */ false);
        Ok(())
    }

    /// Limits an in-memory disk to `bytes`, or removes the limit. See `limit_memory_disk`.
    pub fn set_capacity(&self, bytes: Option<u64>) -> Result<(), EngineError> {
        self.with_core(|core| {
            let name = core.options.memory_disk.as_deref();
            let name = name.ok_or_else(|| {
                EngineError::bad_request("only an in-memory disk has an adjustable capacity")
            })?;
            memory_disk::limit_memory_disk(name, bytes)
        })
    }

    /// Injects `fault` into the n-th file operation from now (1 is the next one). In-memory disks
    /// only.
    pub fn fail_operation(&self, n: u64, fault: Fault) -> Result<(), EngineError> {
        self.with_core(|core| {
            let name = core.options.memory_disk.as_deref();
            let name = name.ok_or_else(|| {
                EngineError::bad_request("faults can be injected only into an in-memory disk")
            })?;
            let files = memory_disk::disk(name)?.files;
            files.fail_at(files.operation_count() + n.max(1), fault);
            Ok(())
        })
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.close(/* flush */ false);
    }
}

type ThreadEntryPoint = fn(&Core);

fn start_threads(core: &Arc<Core>) -> Result<Vec<JoinHandle<()>>, EngineError> {
    if core.options.stepped {
        return Ok(Vec::new());
    }
    let mut entry_points: Vec<(String, ThreadEntryPoint)> = vec![
        ("eraft-apply".to_owned(), |core| core.applier.run()),
        ("eraft-expensive".to_owned(), |core| {
            core.applier.run_expensive()
        }),
        ("eraft-maint".to_owned(), |core| core.maintainer.run()),
        ("eraft-snapshot".to_owned(), |core| {
            core.snapshot_worker.lock().run()
        }),
    ];
    if core.options.memory_disk.is_none() {
        entry_points.push(("eraft-reclaim".to_owned(), |core| {
            file_reclaim::run(
                core.dir.path(),
                &core.disk_space,
                &core.health,
                &core.reclaim_signal,
            )
        }));
    }
    for n in 0..core.options.read_threads {
        entry_points.push((format!("eraft-read-{n}"), |core| core.reads.run()));
    }
    entry_points
        .into_iter()
        .map(|(name, entry_point)| {
            let core = core.clone();
            thread::Builder::new()
                .name(name.clone())
                .spawn(move || {
                    // The error can be ignored, because `catch_panic` has recorded it as the
                    // engine's failure.
                    let _ = core.health.catch_panic(&name, || entry_point(&core));
                })
                .map_err(|e| EngineError::new(ErrorCode::Io, format!("cannot start a thread: {e}")))
        })
        .collect()
}

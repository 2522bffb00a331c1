//! Builds the components of an open engine, and gives each one the others that it uses. Also starts
//! their threads, and closes them in order. `Core` is never passed to a component: only
//! the engine's entry points see it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use parking_lot::Mutex;

use super::apply::{Applier, Runner};
use super::apply_queue::ApplyQueue;
use super::clock::Clock;
use super::completions::Subscribers;
use super::data_dir::DataDir;
use super::entry_prefetch::EntryPrefetcher;
use super::error::{EngineError, ErrorCode};
use super::file_reclaim;
use super::groups::Groups;
use super::health::Health;
use super::identity::Identity;
use super::incarnations::IncarnationsFile;
use super::job_queue::JobQueue;
use super::leases::Leases;
use super::lock::DirLock;
use super::maintenance::{Maintainer, MaintenanceScheduler};
use super::open::{GroupRecovery, OpenedDir};
use super::options::Options;
use super::prefetch::PrefetchPool;
use super::reads::ReadPool;
use super::reserve::DiskSpace;
use super::snapshots::export::Exporter;
use super::snapshots::requests::Job;
use super::snapshots::task::ReplicaLifecycle;
use super::snapshots::worker::SnapshotWorker;
use super::split::SplitChildren;
use super::store_slot::StoreSlot;
use crate::wal::Wal;

/// In stepped mode, the workers take turns once the engine has been busy for this many steps. Each
/// stands for a thread, so constant writes must not starve reads and snapshots.
const PRIORITY_STEPS_MAX: usize = 32;

/// The components of an open engine, from the threads down to the files.
pub(crate) struct Core {
    pub applier: Applier,
    pub reads: ReadPool,
    pub leases: Leases,
    pub maintainer: Maintainer,
    /// Locked by the snapshot thread for as long as it runs.
    snapshot_worker: Mutex<SnapshotWorker>,
    reclaim_signal: Arc<JobQueue<()>>,
    /// The calls of `step` since it last found no work.
    busy_steps: AtomicUsize,
    pub options: Options,
    pub identity: Mutex<Identity>,
    pub dir: DataDir,
    pub clock: Clock,
    pub subscribers: Arc<Subscribers>,
    pub health: Arc<Health>,
    pub groups: Arc<Groups>,
    pub incarnations: Arc<IncarnationsFile>,
    pub disk_space: Arc<DiskSpace>,
    pub split_children: Arc<SplitChildren>,
    pub apply_queue: Arc<ApplyQueue>,
    pub maintenance: Arc<MaintenanceScheduler>,
    pub snapshot_jobs: Arc<JobQueue<Job>>,
    pub wal: Arc<Wal>,
    pub store: Arc<StoreSlot>,
    /// Must be the last field, so that the directory is unlocked only after the WAL and the store
    /// are closed. For the same reason, no component may outlive this struct.
    pub lock: DirLock,
}

impl Core {
    /// Opens the data directory. Also returns the state in which each group was found.
    pub fn open(options: Options) -> Result<(Core, Vec<GroupRecovery>), EngineError> {
        let clock = match options.stepped {
            true => Clock::Simulated(Arc::default()),
            false => Clock::Real(Instant::now()),
        };
        let subscribers = Arc::default();
        let (opened, recovered) = super::open::open(&options, &clock, &subscribers)?;
        Ok((Core::new(options, opened, clock, subscribers), recovered))
    }

    fn new(
        options: Options,
        opened: OpenedDir,
        clock: Clock,
        subscribers: Arc<Subscribers>,
    ) -> Core {
        let OpenedDir { dir, identity, .. } = opened;
        let (wal, store) = (Arc::new(opened.wal), Arc::new(opened.store));
        let groups = Arc::new(opened.groups);
        let incarnations = Arc::new(IncarnationsFile::new(
            dir.clone(),
            opened.incarnations,
            &groups,
        ));
        let disk_space = Arc::new(DiskSpace::new(
            dir.clone(),
            wal.clone(),
            subscribers.clone(),
            options.memory_disk.is_some(),
            store.files.options.quota.clone(),
            opened.reserved_bytes,
            store.get().status().bytes,
        ));
        let split_children = Arc::new(SplitChildren::new(
            store.clone(),
            wal.clone(),
            groups.clone(),
            subscribers.clone(),
        ));

        // What the threads wait on.
        let apply_queue = Arc::new(ApplyQueue::default());
        let read_queue = Arc::new(JobQueue::new());
        let prefetch = Arc::new(PrefetchPool::new(options.cache_bytes, !options.stepped));
        let maintenance = Arc::new(MaintenanceScheduler::new(
            store.clone(),
            disk_space.clone(),
            &options,
        ));
        let snapshot_jobs = Arc::new(JobQueue::new());
        let reclaim_signal = Arc::new(JobQueue::new());
        let wake_all_threads = {
            let (apply_queue, read_queue) = (apply_queue.clone(), read_queue.clone());
            let (maintenance, snapshot_jobs) = (maintenance.clone(), snapshot_jobs.clone());
            let (reclaim_signal, subscribers) = (reclaim_signal.clone(), subscribers.clone());
            let prefetch = prefetch.clone();
            move || {
                apply_queue.wake_all_threads();
                read_queue.wake_all();
                prefetch.wake_all();
                maintenance.wake_thread();
                snapshot_jobs.wake_all();
                reclaim_signal.wake_all();
                subscribers.for_each(|queues| {
                    // Wake the threads that wait for queue space, and then the JavaScript thread.
                    queues.wake_blocked_producers();
                    queues.wake();
                });
            }
        };
        let health = Arc::new(Health::new(wal.clone(), Box::new(wake_all_threads)));

        let snapshot_worker = SnapshotWorker::new(
            snapshot_jobs.clone(),
            Exporter {
                store: store.clone(),
                groups: groups.clone(),
                started_count: 0,
                bootstrap_id: identity.bootstrap_id,
                directory_id: identity.directory_id,
                id_seed: [options.entropy_u64(8), options.entropy_u64(0)],
            },
            ReplicaLifecycle {
                dir: dir.clone(),
                store: store.clone(),
                wal: wal.clone(),
                groups: groups.clone(),
                apply_queue: apply_queue.clone(),
                split_children: split_children.clone(),
                maintenance: maintenance.clone(),
                disk_space: disk_space.clone(),
                health: health.clone(),
                incarnations: incarnations.clone(),
                bootstrap_id: identity.bootstrap_id,
            },
        );
        Core {
            applier: Applier {
                apply_queue: apply_queue.clone(),
                wal: wal.clone(),
                store: store.clone(),
                groups: groups.clone(),
                split_children: split_children.clone(),
                maintenance: maintenance.clone(),
                disk_space: disk_space.clone(),
                health: health.clone(),
                prefetcher: EntryPrefetcher {
                    pool: prefetch.clone(),
                    store: store.clone(),
                    wal: wal.clone(),
                    clock: clock.clone(),
                    active_until_ms: Default::default(),
                    pending_rows: Default::default(),
                },
                inline_bytes_max: options.inline_bytes_max,
            },
            reads: ReadPool {
                jobs: read_queue,
                store: store.clone(),
                wal: wal.clone(),
                prefetch,
                clock: clock.clone(),
                health: health.clone(),
            },
            busy_steps: AtomicUsize::new(0),
            leases: Leases::new(clock.clone(), options.entropy_seed()),
            maintainer: Maintainer {
                scheduler: maintenance.clone(),
                store: store.clone(),
                wal: wal.clone(),
                groups: groups.clone(),
                incarnations: incarnations.clone(),
                disk_space: disk_space.clone(),
                dir_watch: opened.dir_watch,
                clock: clock.clone(),
                subscribers: subscribers.clone(),
                health: health.clone(),
                flush_retry: Default::default(),
                incarnations_retry: Default::default(),
                users: opened.users,
                users_retry: Default::default(),
            },
            snapshot_worker: Mutex::new(snapshot_worker),
            reclaim_signal,
            options,
            identity: Mutex::new(identity),
            dir,
            clock,
            subscribers,
            health,
            groups,
            incarnations,
            disk_space,
            split_children,
            apply_queue,
            maintenance,
            snapshot_jobs,
            wal,
            store,
            lock: opened.lock,
        }
    }

    pub fn start_threads(self: &Arc<Self>) -> Result<Vec<JoinHandle<()>>, EngineError> {
        if self.options.stepped {
            return Ok(Vec::new());
        }
        let mut threads = vec![
            self.spawn("apply", |core| core.applier.run(Runner::ApplyThread))?,
            self.spawn("expensive", |core| {
                core.applier.run(Runner::ExpensiveThread)
            })?,
            self.spawn("prefetch", |core| core.reads.prefetch.run(&core.health))?,
            self.spawn("maint", |core| core.maintainer.run())?,
            self.spawn("snapshot", |core| core.snapshot_worker.lock().run())?,
        ];
        if self.options.memory_disk.is_none() {
            threads.push(self.spawn("reclaim", |core| {
                let dir = core.dir.path();
                file_reclaim::run(dir, &core.disk_space, &core.health, &core.reclaim_signal)
            })?);
        }
        for n in 0..self.options.read_threads {
            threads.push(self.spawn(&format!("read-{n}"), |core| core.reads.run())?);
        }
        Ok(threads)
    }

    fn spawn(self: &Arc<Self>, name: &str, body: fn(&Core)) -> Result<JoinHandle<()>, EngineError> {
        let core = self.clone();
        let name = format!("eraft-{name}");
        thread::Builder::new()
            .name(name.clone())
            // `catch_panic` records its error as the engine's failure.
            .spawn(move || _ = core.health.catch_panic(&name, || body(&core)))
            .map_err(|e| EngineError::new(ErrorCode::Io, format!("cannot start a thread: {e}")))
    }

    /// Does one unit of the threads' work in stepped mode. Returns false if there is none.
    pub fn step(&self) -> bool {
        let workers: [&dyn Fn() -> bool; 5] = [
            &|| self.wal.step(),
            &|| self.applier.step(),
            &|| self.reads.step(),
            &|| self.snapshot_worker.lock().step(),
            &|| self.maintainer.step(),
        ];
        let busy_steps = self.busy_steps.fetch_add(1, Ordering::Relaxed);
        let first = busy_steps.saturating_sub(PRIORITY_STEPS_MAX);
        let did_work = (first..first + workers.len()).any(|i| workers[i % workers.len()]());
        if !did_work {
            self.busy_steps.store(0, Ordering::Relaxed);
        }
        did_work
    }

    /// Closes the components once the threads have ended. See `Engine::close`.
    pub fn close(&self, flush: bool) {
        self.maintainer.on_close();
        // Queued reads hold RocksDB snapshots, which keep the store open.
        self.reads.prefetch.clear();
        self.reads.jobs.clear();
        self.apply_queue.clear();
        self.snapshot_worker.lock().clear();
        if flush && self.health.failure().is_none() {
            // Write each group's executed entries to RocksDB, then flush it. Errors are ignored:
            // the next start replays the missing entries from the log.
            for group in self.groups.ids() {
                let _ = self.store.get().write(group, /* no_slowdown */ false);
            }
            let _ = self.store.get().flush();
        }
        let _ = self.wal.close(); // the shutdown marker helps recovery but is not required
    }
}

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
use super::completions::{Notify, Responder, Subscribers};
use super::data_dir::{DataDir, DirWatch};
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
use super::reads::{ReadPool, ReadRequest};
use super::reserve::DiskSpace;
use super::snapshots::export::Exporter;
use super::snapshots::requests::Job;
use super::snapshots::task::ReplicaLifecycle;
use super::snapshots::worker::SnapshotWorker;
use super::split::SplitChildren;
use super::store_slot::StoreSlot;
use super::users_file::UsersFile;
use crate::wal::Wal;

/// In stepped mode, `step` tries the workers in a fixed order, with the WAL first. After this many
/// consecutive busy steps it rotates that order, so that constant writes cannot starve reads and
/// snapshots, which otherwise have their own threads.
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
        let dir = opened.dir;
        let wal = Arc::new(opened.wal);
        let store = Arc::new(opened.store);
        let groups = Arc::new(opened.groups);
        let incarnations = Arc::new(IncarnationsFile::new(dir.clone(), opened.incarnations));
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
        let queues = WorkQueues::new(&options, &store, &disk_space);
        let waker = queues.waker(subscribers.clone());
        let health = Arc::new(Health::new(opened.identity.node_id, wal.clone(), waker));
        let builder = CoreBuilder {
            options,
            identity: opened.identity,
            dir,
            clock,
            subscribers,
            health,
            groups,
            incarnations,
            disk_space,
            split_children,
            wal,
            store,
            queues,
        };
        builder.build(opened.dir_watch, opened.users, opened.lock)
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

/// What the engine's threads wait on.
#[derive(Clone)]
struct WorkQueues {
    apply_queue: Arc<ApplyQueue>,
    read_queue: Arc<JobQueue<(ReadRequest, Responder)>>,
    prefetch: Arc<PrefetchPool>,
    maintenance: Arc<MaintenanceScheduler>,
    snapshot_jobs: Arc<JobQueue<Job>>,
    reclaim_signal: Arc<JobQueue<()>>,
}

impl WorkQueues {
    fn new(options: &Options, store: &Arc<StoreSlot>, disk_space: &Arc<DiskSpace>) -> Self {
        let maintenance = MaintenanceScheduler::new(store.clone(), disk_space.clone(), options);
        Self {
            apply_queue: Arc::default(),
            read_queue: Arc::new(JobQueue::new()),
            prefetch: Arc::new(PrefetchPool::new(options.cache_bytes, !options.stepped)),
            maintenance: Arc::new(maintenance),
            snapshot_jobs: Arc::new(JobQueue::new()),
            reclaim_signal: Arc::new(JobQueue::new()),
        }
    }

    /// Returns a function that wakes every waiting thread.
    fn waker(&self, subscribers: Arc<Subscribers>) -> Notify {
        let queues = self.clone();
        Box::new(move || {
            queues.apply_queue.wake_all_threads();
            queues.read_queue.wake_all();
            queues.prefetch.wake_all();
            queues.maintenance.wake_thread();
            queues.snapshot_jobs.wake_all();
            queues.reclaim_signal.wake_all();
            subscribers.for_each(|completions| {
                // Wake the threads that wait for queue space, and then the JavaScript thread.
                completions.wake_blocked_producers();
                completions.wake();
            });
        })
    }
}

/// Holds the shared components, and builds each worker from those that it uses.
struct CoreBuilder {
    options: Options,
    identity: Identity,
    dir: DataDir,
    clock: Clock,
    subscribers: Arc<Subscribers>,
    health: Arc<Health>,
    groups: Arc<Groups>,
    incarnations: Arc<IncarnationsFile>,
    disk_space: Arc<DiskSpace>,
    split_children: Arc<SplitChildren>,
    wal: Arc<Wal>,
    store: Arc<StoreSlot>,
    queues: WorkQueues,
}

impl CoreBuilder {
    fn build(self, dir_watch: DirWatch, users: UsersFile, lock: DirLock) -> Core {
        Core {
            applier: self.applier(),
            reads: self.read_pool(),
            leases: Leases::new(self.clock.clone(), self.options.entropy_seed()),
            maintainer: self.maintainer(dir_watch, users),
            snapshot_worker: Mutex::new(self.snapshot_worker()),
            reclaim_signal: self.queues.reclaim_signal,
            busy_steps: AtomicUsize::new(0),
            options: self.options,
            identity: Mutex::new(self.identity),
            dir: self.dir,
            clock: self.clock,
            subscribers: self.subscribers,
            health: self.health,
            groups: self.groups,
            incarnations: self.incarnations,
            disk_space: self.disk_space,
            split_children: self.split_children,
            apply_queue: self.queues.apply_queue,
            maintenance: self.queues.maintenance,
            snapshot_jobs: self.queues.snapshot_jobs,
            wal: self.wal,
            store: self.store,
            lock,
        }
    }

    fn applier(&self) -> Applier {
        Applier {
            apply_queue: self.queues.apply_queue.clone(),
            wal: self.wal.clone(),
            store: self.store.clone(),
            groups: self.groups.clone(),
            split_children: self.split_children.clone(),
            maintenance: self.queues.maintenance.clone(),
            disk_space: self.disk_space.clone(),
            health: self.health.clone(),
            prefetcher: EntryPrefetcher {
                pool: self.queues.prefetch.clone(),
                store: self.store.clone(),
                wal: self.wal.clone(),
                clock: self.clock.clone(),
                active_until_ms: Default::default(),
                pending_rows: Default::default(),
            },
            inline_bytes_max: self.options.inline_bytes_max,
        }
    }

    fn read_pool(&self) -> ReadPool {
        ReadPool {
            jobs: self.queues.read_queue.clone(),
            store: self.store.clone(),
            wal: self.wal.clone(),
            prefetch: self.queues.prefetch.clone(),
            clock: self.clock.clone(),
            health: self.health.clone(),
        }
    }

    fn maintainer(&self, dir_watch: DirWatch, users: UsersFile) -> Maintainer {
        Maintainer {
            scheduler: self.queues.maintenance.clone(),
            store: self.store.clone(),
            wal: self.wal.clone(),
            groups: self.groups.clone(),
            incarnations: self.incarnations.clone(),
            disk_space: self.disk_space.clone(),
            dir_watch,
            clock: self.clock.clone(),
            subscribers: self.subscribers.clone(),
            health: self.health.clone(),
            flush_retry: Default::default(),
            incarnations_retry: Default::default(),
            users,
            users_retry: Default::default(),
        }
    }

    fn snapshot_worker(&self) -> SnapshotWorker {
        SnapshotWorker::new(
            self.queues.snapshot_jobs.clone(),
            Exporter {
                store: self.store.clone(),
                groups: self.groups.clone(),
                started_count: 0,
                bootstrap_id: self.identity.bootstrap_id,
                directory_id: self.identity.directory_id,
                id_seed: self.options.snapshot_id_seed(),
            },
            ReplicaLifecycle {
                dir: self.dir.clone(),
                store: self.store.clone(),
                wal: self.wal.clone(),
                groups: self.groups.clone(),
                apply_queue: self.queues.apply_queue.clone(),
                split_children: self.split_children.clone(),
                maintenance: self.queues.maintenance.clone(),
                disk_space: self.disk_space.clone(),
                health: self.health.clone(),
                bootstrap_id: self.identity.bootstrap_id,
            },
        )
    }
}

//! Builds the components of an open engine, and gives each one the others that it uses. Only the
//! engine's entry points see the whole.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

use super::apply::Applier;
use super::apply_queue::ApplyQueue;
use super::clock::Clock;
use super::completions::Subscribers;
use super::data_dir::DataDir;
use super::error::EngineError;
use super::file_reclaim::StopSignal;
use super::groups::Groups;
use super::health::Health;
use super::identity::Identity;
use super::incarnations::IncarnationsFile;
use super::lock::DirLock;
use super::maintenance::{Maintainer, MaintenanceScheduler};
use super::open::{GroupRecovery, OpenedDir};
use super::options::Options;
use super::reads::{ReadPool, ReadQueue};
use super::reserve::DiskSpace;
use super::snapshots::create::Creator;
use super::snapshots::install::Installer;
use super::snapshots::manager::SnapshotManager;
use super::snapshots::receive::Receivers;
use super::snapshots::remove::Remover;
use super::snapshots::worker::SnapshotWorker;
use super::split::SplitChildren;
use crate::store::Store;
use crate::wal::Wal;

/// The components of an open engine, from the threads down to the files.
pub(crate) struct Core {
    pub applier: Applier,
    pub reads: ReadPool,
    pub maintainer: Maintainer,
    /// Locked by the snapshot thread for as long as it runs.
    pub snapshot_worker: Mutex<SnapshotWorker>,
    pub reclaim_signal: Arc<StopSignal>,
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
    pub read_queue: Arc<ReadQueue>,
    pub maintenance: Arc<MaintenanceScheduler>,
    pub snapshots: Arc<SnapshotManager>,
    pub wal: Arc<Wal>,
    pub store: Arc<Store>,
    /// Must be the last field, so that the directory is unlocked only after the WAL and the store
    /// are closed. For the same reason, no component may outlive this struct.
    _lock: DirLock,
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
            opened.reserved_bytes,
        ));
        let split_children = Arc::new(SplitChildren::new(
            store.clone(),
            wal.clone(),
            groups.clone(),
            subscribers.clone(),
        ));

        // What the threads wait on.
        let apply_queue = Arc::new(ApplyQueue::default());
        let read_queue = Arc::new(ReadQueue::default());
        let maintenance = Arc::new(MaintenanceScheduler::new(
            store.clone(),
            disk_space.clone(),
            &options,
        ));
        let snapshots = Arc::new(SnapshotManager::new(dir.clone(), opened.catalog));
        let reclaim_signal = Arc::new(StopSignal::default());
        let wake_all_threads = {
            let (apply_queue, read_queue) = (apply_queue.clone(), read_queue.clone());
            let (maintenance, snapshots) = (maintenance.clone(), snapshots.clone());
            let (reclaim_signal, subscribers) = (reclaim_signal.clone(), subscribers.clone());
            move || {
                apply_queue.wake_all_threads();
                read_queue.wake_threads();
                maintenance.wake_thread();
                snapshots.wake_thread();
                reclaim_signal.wake_thread();
                subscribers.for_each(|queues| {
                    // Wake the threads that wait for queue space, and then the JavaScript thread.
                    queues.wake_blocked_producers();
                    queues.wake();
                });
            }
        };
        let health = Arc::new(Health::new(wal.clone(), Box::new(wake_all_threads)));

        let snapshot_worker = SnapshotWorker::new(
            snapshots.clone(),
            health.clone(),
            Creator {
                dir: dir.clone(),
                store: store.clone(),
                groups: groups.clone(),
                snapshots: snapshots.clone(),
                bootstrap_id: identity.bootstrap_id,
                directory_id: identity.directory_id,
                id_seed: [options.entropy_u64(8), options.entropy_u64(0)],
            },
            Installer {
                dir: dir.clone(),
                store: store.clone(),
                wal: wal.clone(),
                groups: groups.clone(),
                snapshots: snapshots.clone(),
                apply_queue: apply_queue.clone(),
                split_children: split_children.clone(),
                maintenance: maintenance.clone(),
                disk_space: disk_space.clone(),
                health: health.clone(),
                bootstrap_id: identity.bootstrap_id,
            },
            Remover {
                dir: dir.clone(),
                store: store.clone(),
                wal: wal.clone(),
                groups: groups.clone(),
                snapshots: snapshots.clone(),
                apply_queue: apply_queue.clone(),
                split_children: split_children.clone(),
                maintenance: maintenance.clone(),
                disk_space: disk_space.clone(),
                health: health.clone(),
                incarnations: incarnations.clone(),
            },
            Receivers::new(dir.clone(), store.clone(), snapshots.clone()),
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
                inline_bytes_max: options.inline_bytes_max,
            },
            reads: ReadPool {
                read_queue: read_queue.clone(),
                store: store.clone(),
                wal: wal.clone(),
                snapshots: snapshots.clone(),
                clock: clock.clone(),
                health: health.clone(),
            },
            maintainer: Maintainer {
                scheduler: maintenance.clone(),
                store: store.clone(),
                wal: wal.clone(),
                groups: groups.clone(),
                snapshots: snapshots.clone(),
                incarnations: incarnations.clone(),
                disk_space: disk_space.clone(),
                dir_watch: opened.dir_watch,
                clock: clock.clone(),
                subscribers: subscribers.clone(),
                health: health.clone(),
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
            read_queue,
            maintenance,
            snapshots,
            wal,
            store,
            _lock: opened.lock,
        }
    }
}

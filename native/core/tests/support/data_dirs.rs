//! Data directories for tests of the storage engine.
//!
//! A directory is either on the real disk, or on an in-memory disk that the engine finds by name.
//! Only an in-memory disk can inject faults or be copied. It has two separate parts: the *store*
//! part for RocksDB, and the *file system* for the WAL and everything else.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use eraft_core::engine::{self, Engine, EngineError, Options};
use eraft_core::store::InjectedDamage;
use eraft_core::sys::{Fault, MemoryFileSystem};
use eraft_core::wal::{Base, Wal, WalOptions};
use tempfile::TempDir;

use super::engines::{MIB, default_options};
use super::test_engine::TestEngine;

/// A data directory, and the options with which to open it. Clones refer to the same directory,
/// which is deleted when the last clone is dropped.
#[derive(Clone)]
pub struct DataDir {
    pub options: Options,
    _cleanup: Rc<Cleanup>,
}

enum Cleanup {
    MemoryDisk { name: String },
    RealDisk { _deleted_on_drop: TempDir },
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        if let Cleanup::MemoryDisk { name } = self {
            engine::delete_memory_disk(name);
        }
    }
}

impl DataDir {
    pub fn in_memory() -> DataDir {
        static NEXT_DISK: AtomicU32 = AtomicU32::new(0);
        let name = format!("engine-{}", NEXT_DISK.fetch_add(1, Ordering::Relaxed));
        DataDir {
            options: default_options(Path::new("/data"), Some(&name)),
            _cleanup: Rc::new(Cleanup::MemoryDisk { name }),
        }
    }

    /// Uses small memtables and WAL segments, so that a short test can fill them.
    pub fn in_memory_with_small_buffers() -> DataDir {
        DataDir::in_memory()
            .with_small_wal_segments()
            .with_options(|options| options.memtable_bytes = 64 * 1024)
    }

    /// The directory does not exist until it is opened.
    pub fn on_real_disk() -> DataDir {
        let parent = tempfile::tempdir().unwrap();
        DataDir {
            options: default_options(&parent.path().join("data"), /* memory_disk */ None),
            _cleanup: Rc::new(Cleanup::RealDisk {
                _deleted_on_drop: parent,
            }),
        }
    }

    /// Returns the same directory with changed options. `self` keeps its own.
    pub fn with_options(&self, change: impl FnOnce(&mut Options)) -> DataDir {
        let mut changed = self.clone();
        change(&mut changed.options);
        changed
    }

    /// Gives the engine background threads. By default it has none, and the test does their work by
    /// calling `step`.
    pub fn with_threads(&self) -> DataDir {
        self.with_options(|options| options.stepped = false)
    }

    /// Seeds the engine's random choices, such as the ids that it generates.
    pub fn with_random_seed(&self, seed: u8) -> DataDir {
        self.with_options(|options| options.entropy = [seed; 32])
    }

    pub fn with_node_id(&self, node_id: u32) -> DataDir {
        self.with_options(|options| options.node_id = Some(node_id))
    }

    /// Changes the bootstrap id, which is the equivalent of etcd's initial cluster token.
    pub fn in_another_cluster(&self) -> DataDir {
        self.with_options(|options| options.bootstrap_id.as_mut().unwrap()[0] += 1)
    }

    /// Leaves all log entries to the background apply thread. By default, the calling thread
    /// applies small ones itself. In an engine without threads, `step` acts as the apply thread.
    pub fn applying_only_on_the_apply_thread(&self) -> DataDir {
        self.applying_on_the_apply_thread_above_bytes(0)
    }

    /// The calling thread makes RocksDB writes of up to this many bytes itself. Its limit for
    /// executing entries is a multiple of this.
    pub fn applying_on_the_apply_thread_above_bytes(&self, bytes: usize) -> DataDir {
        self.with_options(|options| options.inline_bytes_max = bytes)
    }

    /// Shrinks the WAL's files (segments), its cache of recent entries (tail), and its unit of
    /// writing (frame).
    pub fn with_small_wal_segments(&self) -> DataDir {
        self.with_options(|options| {
            options.segment_bytes = 8 * 1024;
            options.tail_bytes = 4 * 1024;
            options.frame_bytes_max = 4 * 1024;
        })
    }

    pub fn with_large_wal_segments(&self) -> DataDir {
        self.with_options(|options| {
            options.segment_bytes = MIB as u64;
            options.frame_bytes_max = MIB;
        })
    }

    /// Sets the option of a node whose peers can rebuild its store.
    pub fn with_store_rebuild(&self) -> DataDir {
        self.with_options(|options| options.rebuild_store = true)
    }

    /// Sets the options of unsafe recovery, which accept a corrupted WAL or store.
    pub fn in_salvage_mode(&self) -> DataDir {
        self.with_store_rebuild()
            .with_options(|options| options.salvage_log = true)
    }

    pub fn try_open(&self) -> Result<TestEngine, EngineError> {
        TestEngine::attach(Engine::open(self.options.clone())?, self)
    }

    #[track_caller]
    pub fn open(&self) -> TestEngine {
        self.try_open().unwrap()
    }

    /// `callback` runs on a background thread when work completes, such as a WAL write.
    pub fn open_with_notification_callback(
        &self,
        callback: impl Fn() + Send + Sync + 'static,
    ) -> TestEngine {
        let engine = Engine::open(self.options.clone()).unwrap();
        TestEngine::attach_with_callback(engine, self, callback).unwrap()
    }

    /// Opens the directory, and durably sets the flag that a node sets before its first vote.
    /// Without the flag, a restarted node must be admitted by its peers before it votes.
    pub fn open_and_mark_as_having_voted(&self) -> TestEngine {
        let engine = self.open();
        engine.mark_as_having_voted().unwrap();
        engine
    }

    #[track_caller]
    pub fn open_error(&self) -> EngineError {
        self.try_open().err().expect("opening should have failed")
    }

    pub fn path(&self) -> &Path {
        &self.options.dir
    }

    pub fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        self.path().join(name)
    }

    pub fn disk_name(&self) -> &str {
        let name = self.options.memory_disk.as_ref();
        name.expect("the directory should be on an in-memory disk")
    }

    /// Returns the in-memory file system that holds everything except RocksDB's files.
    pub fn file_system(&self) -> Arc<MemoryFileSystem> {
        engine::memory_files(self.disk_name()).unwrap()
    }

    pub fn count_file_operations(&self, action: impl FnOnce()) -> u64 {
        let before = self.file_system().operation_count();
        action();
        self.file_system().operation_count() - before
    }

    /// The next operation is number 1.
    pub fn fail_nth_file_operation_from_now(&self, n: u64, fault: Fault) {
        self.file_system()
            .fail_at(self.file_system().operation_count() + n, fault);
    }

    pub fn fail_next_store_writes(&self, count: u32) {
        engine::memory_store(self.disk_name())
            .unwrap()
            .fail_next_writes(count);
    }

    pub fn stop_failing_store_writes(&self) {
        self.fail_next_store_writes(0);
    }

    pub fn fail_next_store_flush(&self) {
        engine::memory_store(self.disk_name())
            .unwrap()
            .fail_next_flushes(1);
    }

    pub fn stop_failing_store_flushes(&self) {
        engine::memory_store(self.disk_name())
            .unwrap()
            .fail_next_flushes(0);
    }

    /// `None` undoes the damage.
    pub fn inject_store_damage(&self, damage: Option<InjectedDamage>) {
        engine::memory_store(self.disk_name())
            .unwrap()
            .inject_damage(damage);
    }

    /// Leaves RocksDB no space for a flush. The WAL and archives are not affected.
    pub fn fill_store_disk(&self) {
        engine::memory_store(self.disk_name())
            .unwrap()
            .set_capacity(Some(/* bytes */ 1));
    }

    /// Undoes `fill_store_disk`.
    pub fn free_store_disk(&self) {
        engine::memory_store(self.disk_name())
            .unwrap()
            .set_capacity(None);
    }

    /// Simulates a power loss while no engine is open. `seed` selects the writes to lose.
    pub fn lose_unsynced_writes(&self, seed: u64) {
        engine::crash_memory_disk(self.disk_name(), seed).unwrap();
    }

    /// Damages the WAL at a place that `seed` selects. Returns a description of the damage.
    pub fn corrupt_wal(&self, seed: u64) -> Result<Option<String>, EngineError> {
        engine::inject_bit_rot(self.disk_name(), seed)
    }

    /// Gives `group` an empty log that starts after `index`. The store is not changed, so the
    /// entries up to `index` appear to be lost.
    pub fn forge_log_that_starts_after(&self, index: u64, group: u32) {
        // The first three options match those of the engine. The other values are arbitrary.
        let options = WalOptions {
            segment_bytes: self.options.segment_bytes,
            tail_bytes: self.options.tail_bytes,
            frame_bytes_max: self.options.frame_bytes_max,
            segment_bytes_first: None,
            initial_segment_limit: None,
            growth_threshold_bytes: 0,
            threads: false,
            direct_io: false,
            busy_poll: std::time::Duration::ZERO,
            salt: 99,
            salvage_groups: None,
            clock_micros: Arc::new(|| 0),
        };
        let on_progress = Arc::new(|| ());
        let fs: Arc<dyn eraft_core::sys::FileSystem> = match self.options.memory_disk {
            Some(_) => self.file_system(),
            None => Arc::new(eraft_core::sys::RealFileSystem),
        };
        let (wal, _) = Wal::open(fs, &self.join("log"), options, on_progress).unwrap();
        // Only the index matters to the tests.
        let base = Base {
            index,
            term: 1,
            time: 0,
            next_revision: 1,
        };
        // `rebase` replaces the group's log with an empty one.
        wal.rebase(group, base, None).unwrap();
        wal.close().unwrap();
    }

    /// Replaces the contents of `target` with those of this directory, including unsynced writes.
    pub fn copy_to(&self, target: &DataDir) -> Result<(), EngineError> {
        engine::copy_memory_disk(self.disk_name(), target.disk_name())
    }
}

/// Returns a checksum of each file in a directory on a real disk, and in its subdirectories.
pub fn file_checksums(dir: &Path) -> BTreeMap<PathBuf, u32> {
    let mut checksums = BTreeMap::new();
    for path in dir.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            checksums.extend(file_checksums(&path));
        } else {
            let checksum = crc32c::crc32c(&std::fs::read(&path).unwrap());
            checksums.insert(path, checksum);
        }
    }
    checksums
}

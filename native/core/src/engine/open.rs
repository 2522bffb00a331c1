//! Opens a data directory: validates its identity file, opens the WAL and the store, and checks
//! that they match.
//!
//! Formatting is crash-safe because the identity file is made durable before the WAL and the store
//! are created. A directory with data but no identity file was therefore damaged externally.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::cause::Cause;
use super::clock::Clock;
use super::completions::Subscribers;
use super::damage::DamageFile;
use super::data_dir::{self, DataDir, DirWatch, LOG_DIR, STORE_DIR};
use super::error::EngineError;
use super::groups::{Group, Groups, META_GROUP};
use super::identity::Identity;
use super::identity_check::{
    has_identity_file, incomplete_dir_error, load_or_create_identity, require_identity,
};
use super::incarnations::{INCARNATIONS_FILE, Incarnations, StoredIncarnations};
use super::lock::DirLock;
use super::log_loss::LogLoss;
use super::memory_disk::{self, memory_store};
use super::options::Options;
use super::os_error::{io_error, is_disk_full, log_error, store_open_error};
use super::snapshots::archive::remove_unfinished_archives;
use super::store_slot::{StoreFiles, StoreSlot};
use super::users_file::UsersFile;
use super::{dir_swap, reconcile, reserve, salvage};
use crate::store::{
    AppliedPosition, MemoryDisk, Store, StoreError, StoreLimits, StoreOptions, unlisted_tables,
};
use crate::sys::{FileSystem, Space};
use crate::wal::{self, GroupState, RecoveredWal, Wal, WalError, WalOptions};

/// The first WAL segment is small, so that a nearly empty store uses little disk space.
const FIRST_SEGMENT_BYTES: u64 = 1024 * 1024;
/// WAL segments normally grow with the WAL. If the store flushes very often, they start to grow
/// only once the WAL exceeds this size. Such a WAL usually stays small, and so opens quickly.
const SMALL_WAL_BYTES: u64 = 16 * FIRST_SEGMENT_BYTES;
/// A memtable is limited to the size of this many table files, which are small on a small disk.
/// After a flush has run out of space, RocksDB resumes only once two memtables would fit.
const MEMTABLE_TABLE_FILES_MAX: usize = 4;

/// The state of one group in the WAL and the store at startup.
#[derive(Clone, Debug)]
pub struct GroupRecovery {
    pub log: GroupState,
    pub applied: AppliedPosition,
    /// The last index whose effects RocksDB has flushed to disk.
    pub flushed: u64,
}

/// A locked data directory after crash recovery.
pub(crate) struct OpenedDir {
    pub dir: DataDir,
    pub dir_watch: DirWatch,
    pub identity: Identity,
    pub incarnations: Incarnations,
    pub users: UsersFile,
    pub groups: Groups,
    /// The size of the reserve file.
    pub reserved_bytes: u64,
    pub wal: Wal,
    pub store: StoreSlot,
    pub lock: DirLock,
}

/// Opens the data directory, or formats it if it is empty.
pub(crate) fn open(
    options: &Options,
    clock: &Clock,
    subscribers: &Arc<Subscribers>,
) -> Result<(OpenedDir, Vec<GroupRecovery>), EngineError> {
    let dir = options.dir.clone();
    let fs = memory_disk::file_system(options.memory_disk.as_deref())?;
    // `require_identity` looks for the identity file, which may be missing if a crash interrupted a
    // directory swap. The swap is completed below.
    if options.must_exist && !dir_swap::has_pending_swap(&*fs, &dir)? {
        require_identity(&*fs, &dir)?;
    }
    data_dir::create_dir_durably(&*fs, &dir)?;
    let lock = DirLock::acquire(&*fs, &dir, options.memory_disk.as_deref())?;
    dir_swap::complete_dir_swap(&*fs, &dir)?;
    // Deleting the reserve file frees the space that opening needs on a full disk. Delete it only
    // in a formatted directory. Elsewhere, a file with that name is not ours.
    let is_formatted = has_identity_file(&*fs, &dir)?;
    if is_formatted {
        // A salvage opens the store before the log, which rewrites some of the store's files.
        let log_dir = dir.join(LOG_DIR);
        wal::check_format(&*fs, &log_dir).map_err(|e| log_error(&log_dir, e))?;
        reserve::release(&*fs, &dir);
    }
    let open_dir = || open_locked(options, clock, subscribers, fs.clone(), lock);
    let mut opened = match is_formatted && options.memory_disk.is_none() {
        true => preserving_tables(&dir.join(STORE_DIR), open_dir),
        false => open_dir(),
    };
    if is_formatted || opened.is_ok() {
        let reserved = reserve::recreate_reserve_file(&*fs, &dir, reserve::RESERVE_FILE_BASE_BYTES);
        if let Ok((opened, _)) = &mut opened {
            opened.reserved_bytes = reserved;
        }
    }
    opened
}

/// Runs `open_dir`. Unless that shows the store to be intact, keeps the table files that RocksDB
/// has deleted meanwhile (see `unlisted_tables`).
fn preserving_tables(
    store_dir: &Path,
    open_dir: impl FnOnce() -> Result<(OpenedDir, Vec<GroupRecovery>), EngineError>,
) -> Result<(OpenedDir, Vec<GroupRecovery>), EngineError> {
    unlisted_tables::link_all(store_dir);
    let opened = open_dir();
    let is_store_intact = opened.as_ref().is_ok_and(|(dir, groups)| {
        // A damaged log cannot show that the store is complete.
        !dir.store.damage.is_store_damaged()
            && groups.iter().all(|group| group.log.damage.is_none())
    });
    if is_store_intact {
        unlisted_tables::remove_all(store_dir);
        return opened;
    }
    match (opened, unlisted_tables::keep_deleted(store_dir)) {
        // The kept tables are usually the output of an interrupted compaction, but they are the
        // only copy of the data if the manifest was truncated.
        (Err(error), Some(kept)) if is_disk_full(&error) => Err(EngineError::detailed(
            error.code,
            "cannot open the data directory on a full disk",
            &error.message,
            &format!(
                "to free space, move {} to another disk, and keep it until the node serves",
                kept.display()
            ),
            "no acknowledged write was affected",
        )),
        (opened, _) => opened,
    }
}

fn open_locked(
    options: &Options,
    clock: &Clock,
    subscribers: &Arc<Subscribers>,
    fs: Arc<dyn FileSystem>,
    lock: DirLock,
) -> Result<(OpenedDir, Vec<GroupRecovery>), EngineError> {
    let dir = options.dir.clone();
    let identity = load_or_create_identity(&*fs, &dir, options)?;
    let mut incarnations = load_incarnations(&*fs, options, &identity)?;
    // The log is verified before the store is opened, which can delete files. Only a salvage needs
    // the store first.
    let recovered_wal = Cell::new(match options.salvage_log {
        true => None,
        false => Some(recover_wal(&*fs, &dir, &identity)?),
    });
    let damage = DamageFile::load(DataDir::new(fs.clone(), dir.clone()))?;
    let files = store_files(&dir, options, &identity)?;
    let segment_limit = (options.memory_disk.is_none())
        .then(|| reserve::initial_segment_limit(&*fs, &dir, &files.options.quota));
    let is_rebuildable =
        |error: &EngineError| options.rebuild_store && error.cause == Some(Cause::StoreDamaged);
    // If peers can rebuild the store, its error leads to `open_without_store` below.
    let store = match files.recover(&damage) {
        Err(error) if !is_rebuildable(&error) => return Err(error),
        store => store,
    };
    // The WAL's salt is also `entropy_seed`. The rotation gives the id a different value.
    incarnations.begin(options.entropy_seed().rotate_left(16));
    if !options.salvage_log {
        // This precedes the start of the WAL, which may use up the free space.
        write_incarnations(&*fs, &dir, &incarnations)?;
    }
    let open_wal = |store: &Store| {
        open_log(
            &fs,
            options,
            clock,
            subscribers,
            store,
            recovered_wal.take(),
            segment_limit,
        )
        .map_err(|error| wal_open_error(&dir, &identity, error))
    };
    // Also completes operations that a crash has interrupted.
    let reconciled = store.and_then(|store| {
        let open_wal = || open_wal(&store);
        let (wal, mut logs) =
            reconcile::open_and_reconcile(&dir, &store, options.stepped, &open_wal)?;
        // An older log can make the store look damaged, so this comes first.
        if let Some(loss) = LogLoss::find_in_store(&store, &logs) {
            refuse_or_record(loss, &*fs, options, &identity, &mut incarnations)?;
        }
        mark_recorded_loss(&incarnations, &store, &mut logs);
        // RocksDB opens an emptied directory, or a truncated manifest, as an older state.
        if options.rebuild_store && logs.iter().any(|log| lacks_needed_state(&store, log)) {
            let reason = "it ends before the log starts, so files were deleted or truncated";
            let error = StoreError::damaged_file(reason.to_owned());
            return Err(store_open_error(&files.path, error));
        }
        Ok((store, (wal, logs)))
    });
    let (store, (wal, mut logs)) = match reconciled {
        Err(error) if is_rebuildable(&error) => {
            let (store, (wal, mut logs)) = open_without_store(&files, &damage, &error, &open_wal)?;
            mark_recorded_loss(&incarnations, &store, &mut logs);
            (store, (wal, logs))
        }
        reconciled => reconciled?,
    };
    salvage::rebase_damaged_logs(&dir, &wal, options.stepped, &store, &mut logs)?;
    let recovered = check_store_matches_logs(&dir, &store, logs)?;
    remove_unfinished_archives(&*fs, &dir)?;
    let opened = OpenedDir {
        dir_watch: DirWatch::capture(fs.clone(), &dir),
        users: UsersFile::load(DataDir::new(fs.clone(), dir.clone()), identity.directory_id)?,
        dir: DataDir::new(fs, dir),
        identity,
        incarnations,
        groups: Groups::new(recovered.iter().map(group_from_recovery)),
        reserved_bytes: 0,
        wal,
        store: StoreSlot::new(store, files, damage),
        lock,
    };
    Ok((opened, recovered))
}

/// Reads the incarnations file, and checks it and the presence of the log for a loss.
fn load_incarnations(
    fs: &dyn FileSystem,
    options: &Options,
    identity: &Identity,
) -> Result<Incarnations, EngineError> {
    let stored = StoredIncarnations::read(fs, &options.dir)?;
    let loss = LogLoss::find_in_files(fs, &options.dir, identity, &stored)?;
    let mut incarnations = stored.or_empty();
    if let Some(loss) = loss {
        refuse_or_record(loss, fs, options, identity, &mut incarnations)?;
    }
    Ok(incarnations)
}

/// Fails the start. A salvage instead makes the loss durable, because it will erase the evidence.
fn refuse_or_record(
    loss: LogLoss,
    fs: &dyn FileSystem,
    options: &Options,
    identity: &Identity,
    incarnations: &mut Incarnations,
) -> Result<(), EngineError> {
    if !options.salvage_log {
        return Err(loss.into_error(identity.node_id));
    }
    if incarnations.log_loss.is_some() {
        return Ok(());
    }
    incarnations.log_loss = Some(loss.reason);
    write_incarnations(fs, &options.dir, incarnations)
}

fn mark_recorded_loss(incarnations: &Incarnations, store: &Store, logs: &mut Vec<GroupState>) {
    if let Some(reason) = &incarnations.log_loss {
        salvage::mark_logs_as_damaged(store, logs, reason);
    }
}

fn write_incarnations(
    fs: &dyn FileSystem,
    dir: &Path,
    incarnations: &Incarnations,
) -> Result<(), EngineError> {
    let written = incarnations.write(fs, dir);
    written.map_err(|error| io_error(&dir.join(INCARNATIONS_FILE), &error))
}

fn recover_wal(
    fs: &dyn FileSystem,
    dir: &Path,
    identity: &Identity,
) -> Result<RecoveredWal, EngineError> {
    RecoveredWal::intact(fs, &dir.join(LOG_DIR)).map_err(|e| wal_open_error(dir, identity, e))
}

fn wal_open_error(dir: &Path, identity: &Identity, error: WalError) -> EngineError {
    match LogLoss::from_wal_error(&error) {
        Some(loss) => loss.into_error(identity.node_id),
        None => log_error(&dir.join(LOG_DIR), error),
    }
}

/// Opens only the WAL, after `error` has shown that the store is damaged. Its files stay as they
/// are.
fn open_without_store(
    files: &StoreFiles,
    damage: &DamageFile,
    error: &EngineError,
    open_wal: &dyn Fn(&Store) -> Result<reconcile::OpenedWal, EngineError>,
) -> Result<(Store, reconcile::OpenedWal), EngineError> {
    let store = files.open_placeholder()?;
    let (wal, logs) = open_wal(&store)?;
    damage.report(error, |record| {
        record.is_read_only = true;
        record.add_missing(logs.iter().map(|log| (log.group, log.last_index)));
        store.mark_discarded(&record.missing);
    });
    // The next start finds the damage again. If the files are back by then, no state is missing.
    damage.skip_save();
    Ok((store, (wal, logs)))
}

/// Returns true if the log was compacted beyond the group's state in the store, and that state is
/// needed.
///
/// Unsafe recovery does without a shard whose log is damaged and whose state is missing. Even an
/// intact store can lack that shard, if the corruption has destroyed one of these:
///
/// - the entry of the split that created the shard, before the store had flushed it;
/// - the record of the replica's removal, of which a rebuilt store has no tombstone either.
fn lacks_needed_state(store: &Store, log: &GroupState) -> bool {
    let is_damaged_shard = log.group != META_GROUP && log.damage.is_some();
    let is_needed = !is_damaged_shard && !store.is_discarded(log.group);
    is_needed && store.applied(log.group).index < log.compacted_index
}

fn group_from_recovery(recovered: &GroupRecovery) -> Group {
    let GroupRecovery { log, applied, .. } = recovered;
    let group = Group::new(log.group, applied.index, applied.revision, log.last_index);
    if let Some((index, conf)) = &log.conf {
        group.record_conf(*index, conf.clone());
    }
    group
}

/// Starts the WAL. It is recovered first, unless `recovered` has the result of that.
fn open_log(
    fs: &Arc<dyn FileSystem>,
    options: &Options,
    clock: &Clock,
    subscribers: &Arc<Subscribers>,
    store: &Store,
    recovered: Option<RecoveredWal>,
    initial_segment_limit: Option<u64>,
) -> Result<reconcile::OpenedWal, WalError> {
    let path = options.dir.join(LOG_DIR);
    let clock = clock.clone();
    let subscribers = subscribers.clone();
    let log_options = WalOptions {
        segment_bytes: options.segment_bytes,
        segment_bytes_first: Some(FIRST_SEGMENT_BYTES.min(options.segment_bytes)),
        initial_segment_limit,
        growth_threshold_bytes: match options.flush_log_bytes <= FIRST_SEGMENT_BYTES {
            true => SMALL_WAL_BYTES,
            false => 0,
        },
        tail_bytes: options.tail_bytes,
        frame_bytes_max: options.frame_bytes_max,
        threads: !options.stepped,
        direct_io: options.direct_io,
        busy_poll: Duration::from_micros(options.poll_micros),
        salt: options.entropy_seed(),
        salvage_groups: options.salvage_log.then(|| groups_to_salvage(store)),
        clock_micros: Arc::new(move || clock.micros()),
    };
    let notify = Arc::new(move || subscribers.wake_all());
    match recovered {
        Some(recovered) => Wal::start(fs.clone(), &path, log_options, notify, recovered),
        None => Wal::open(fs.clone(), &path, log_options, notify),
    }
}

/// Returns the groups to report as damaged if the WAL is corrupt, even if no trace of them is left
/// in it.
fn groups_to_salvage(store: &Store) -> Vec<u32> {
    match store.groups() {
        groups if groups.is_empty() => vec![META_GROUP],
        groups => groups,
    }
}

pub(super) fn open_store(
    dir: &Path,
    options: &Options,
    identity: &Identity,
) -> Result<Store, EngineError> {
    let files = store_files(dir, options, identity)?;
    files
        .open(|_| ())
        .map_err(|e| store_open_error(&files.path, e))
}

fn store_files(
    dir: &Path,
    options: &Options,
    identity: &Identity,
) -> Result<StoreFiles, EngineError> {
    let memory_disk_name = options.memory_disk.as_deref();
    let in_memory_disk = memory_disk_name.map(memory_store).transpose()?;
    let path = dir.join(STORE_DIR);
    let limits = StoreLimits::default();
    let sessions_max = in_memory_disk.as_ref().map(MemoryDisk::sessions_max);
    let space = memory_disk_name.map_or_else(|| Space::of(dir), |_| Space::UNLIMITED);
    let store_options = StoreOptions {
        table_file_bytes: StoreOptions::default()
            .table_file_bytes
            .min(space.file_bytes_max()),
        cache_bytes: options.cache_bytes,
        memtable_bytes: options
            .memtable_bytes
            .min(MEMTABLE_TABLE_FILES_MAX * space.file_bytes_max() as usize),
        compression: options.compression,
        max_open_files: options.store_files_max,
        memory_disk: in_memory_disk,
        // Seeds the ids of the RocksDB snapshots that scans pin. The rotation makes it differ from
        // the WAL's salt.
        random_seed: options.entropy_seed().rotate_left(32),
        limits: StoreLimits {
            read_snapshots_max: options.read_snapshots_max,
            read_snapshot_idle_ms: options.read_snapshot_idle_ms,
            sessions_max: sessions_max.unwrap_or(limits.sessions_max),
            ..limits
        },
        ..StoreOptions::default()
    };
    // The number of cores respects a container's CPU quota.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let store_options = store_options.with_compaction_threads_for(cores as u64, space.total_bytes);
    let mut owner = Vec::new();
    owner.extend_from_slice(&identity.bootstrap_id);
    owner.extend_from_slice(&identity.node_id.to_le_bytes());
    owner.extend_from_slice(&identity.directory_id.to_le_bytes());
    Ok(StoreFiles {
        path,
        owner,
        options: store_options,
    })
}

/// Checks that no log starts after its group's state in the store (safety rule 4 in
/// docs/internals/safety-rules.md). `lacks_needed_state` has the exceptions.
fn check_store_matches_logs(
    dir: &Path,
    store: &Store,
    logs: Vec<GroupState>,
) -> Result<Vec<GroupRecovery>, EngineError> {
    logs.into_iter()
        .map(|log| {
            let (group, flushed) = (log.group, store.flushed_index(log.group));
            let applied = store.applied(group);
            if lacks_needed_state(store, &log) {
                return Err(incomplete_dir_error(
                    dir,
                    Cause::StoreBehindLog {
                        group,
                        applied_index: applied.index,
                        compacted_index: log.compacted_index,
                    },
                    &format!(
                        "the store ends at entry {} of group {group}, but the log starts after entry {}; the store was \
                         emptied or is an older copy",
                        applied.index, log.compacted_index
                    ),
                ));
            }
            Ok(GroupRecovery { applied, flushed, log })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_that_fails_on_a_full_disk_keeps_deleted_tables_and_names_their_directory() {
        let dir = tempfile::tempdir().unwrap();
        let table = dir.path().join("000001.sst");
        std::fs::write(&table, "the output of an interrupted compaction").unwrap();
        let opened = preserving_tables(dir.path(), || {
            std::fs::remove_file(&table).unwrap();
            let error = std::io::Error::from_raw_os_error(libc::ENOSPC);
            Err(io_error(dir.path(), &error))
        });
        let kept = dir.path().join("unlisted");
        assert!(kept.join("000001.sst").exists());
        assert!(opened.is_err_and(|error| error.message.contains(kept.to_str().unwrap())));
    }
}

//! Opens a data directory: validates its identity, opens the WAL and the store, and checks that
//! they match.
//!
//! Formatting is crash-safe because the identity file is made durable before the WAL and the store
//! are created. A directory with data but no identity file was therefore damaged externally.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustc_hash::{FxHashMap, FxHashSet};

use super::cause::Cause;
use super::core::{Clock, Core, CoreParts, Group, Listeners, store_error};
use super::disk::{self, Disk};
use super::error::{EngineError, ErrorCode};
use super::identify::{identify, is_ours, lost, note_opening};
use super::identity::Identity;
use super::lock::FolderLock;
use super::options::Options;
use super::snapshots::Catalog;
use super::{agreement, damaged, place, reserve, succession};
use crate::store::{Applied, MemoryDisk, Store, StoreError, StoreLimits, StoreOptions};
use crate::sys::{FileSystem, RealFileSystem};
use crate::wal::{Damage, GroupState, Wal, WalError, WalOptions};

pub(super) const LOG_FOLDER: &str = "log";
pub(super) const STORE_FOLDER: &str = "store";
/// The first WAL segment is small, so that a nearly empty store uses little disk space.
const SEGMENT_BYTES_FIRST: u64 = 1024 * 1024;
/// The value of `WalOptions::short_log_bytes` for a store that flushes after every small segment in
/// order to open quickly. Up to this WAL size, new segments stay small.
const SHORT_LOG_BYTES: u64 = 16 * SEGMENT_BYTES_FIRST;
/// The id of the meta group, the only group of a new store.
pub const DEFAULT_GROUP: u32 = 1;

/// The state of one group in the WAL and the store at startup.
#[derive(Clone, Debug)]
pub struct GroupRecovery {
    pub log: GroupState,
    pub applied: Applied,
    pub flushed: u64,
    /// True if the log was damaged and ended before the store's flushed index. The log is now empty
    /// and starts after that index.
    pub store_ahead: bool,
}

/// Opens the data directory, or formats it if it is empty.
pub(crate) fn open(options: Options) -> Result<(Core, Vec<GroupRecovery>), EngineError> {
    let dir = options.dir.clone();
    let memory = options.memory.as_deref().map(disk::disk).transpose()?;
    let fs: Arc<dyn FileSystem> = match &memory {
        Some(disk) => disk.files.clone(),
        None => Arc::new(RealFileSystem),
    };
    if options.must_exist && !succession::is_decided(&*fs, &dir)? {
        place::demand_store(&*fs, &dir)?;
    }
    place::make_folder(&*fs, &dir)?;
    let lock = FolderLock::take(&*fs, &dir, options.memory.as_deref())?;
    succession::take_place(&*fs, &dir)?;
    // Delete the reserve file only in a formatted directory. Elsewhere, a file with that name is
    // not ours.
    let is_ours = is_ours(&*fs, &dir)?;
    if is_ours {
        reserve::release(&*fs, &dir);
    }
    let opened = open_locked(options, dir.clone(), fs.clone(), memory, lock);
    if is_ours || opened.is_ok() {
        let reserved = reserve::keep(&*fs, &dir, reserve::RESERVE_BYTES);
        if let Ok((core, _)) = &opened {
            core.reserved.store(reserved, Ordering::Relaxed);
        }
    }
    opened
}

fn open_locked(
    options: Options,
    dir: PathBuf,
    fs: Arc<dyn FileSystem>,
    memory: Option<Disk>,
    lock: FolderLock,
) -> Result<(Core, Vec<GroupRecovery>), EngineError> {
    let identity = identify(&*fs, &dir, &options)?;
    let openings = note_opening(&*fs, &dir, &options)?;
    let clock = if options.stepped {
        Clock::Simulated(Arc::new(AtomicU64::new(0)))
    } else {
        Clock::Real(Instant::now())
    };
    let listeners = Arc::new(Listeners::default());
    let store = open_store(&dir, &options, &identity, memory.map(|disk| disk.store))?;
    let open = || open_log(&fs, &dir, &options, &clock, &listeners, &store);
    let (wal, mut logs) = agreement::reach(&*fs, &dir, &store, options.stepped, &open)?;
    let ahead = damaged::begin_behind_store(&dir, &wal, options.stepped, &store, &mut logs)?;
    let mut recovered = recover(&dir, &store, logs)?;
    for group in &mut recovered {
        group.store_ahead = ahead.contains(&group.log.group);
        if group.log.damage.is_none() && !openings.doubt.is_empty() {
            group.log.damage = Some(Damage {
                description: openings.doubt.clone(),
                ..Damage::default()
            });
        }
    }
    let catalog = Catalog::load(&*fs, &dir, &|group| store.applied(group).index)?;
    let groups = recovered
        .iter()
        .map(|r| (r.log.group, Arc::new(follow(r))))
        .collect::<FxHashMap<_, _>>();
    let parts = CoreParts {
        options,
        dir,
        fs,
        clock,
        identity,
        openings,
        groups,
        listeners,
        wal,
        store,
        lock,
    };
    let core = Core::new(parts);
    *core.snapshots.catalog.lock() = catalog;
    Ok((core, recovered))
}

fn follow(recovered: &GroupRecovery) -> Group {
    let Applied {
        index, revision, ..
    } = recovered.applied;
    let log = &recovered.log;
    let group = Group::new(log.group, index, revision, log.last_index);
    if let Some((index, conf)) = &log.conf {
        group.note_conf(*index, conf.clone());
    }
    group
}

fn open_log(
    fs: &Arc<dyn FileSystem>,
    dir: &Path,
    options: &Options,
    clock: &Clock,
    listeners: &Arc<Listeners>,
    store: &Store,
) -> Result<agreement::Opened, EngineError> {
    let path = dir.join(LOG_FOLDER);
    let clock = clock.clone();
    let listeners = listeners.clone();
    let log_options = WalOptions {
        segment_bytes: options.segment_bytes,
        segment_bytes_first: Some(SEGMENT_BYTES_FIRST.min(options.segment_bytes)),
        short_log_bytes: match options.flush_log_bytes <= SEGMENT_BYTES_FIRST {
            true => SHORT_LOG_BYTES,
            false => 0,
        },
        tail_bytes: options.tail_bytes,
        frame_bytes_max: options.frame_bytes_max,
        threads: !options.stepped,
        direct_io: options.direct_io,
        poll: Duration::from_micros(options.poll_micros),
        salt: options.entropy_u64(24),
        repair: match options.repair {
            true => may_hold(store),
            false => Vec::new(),
        },
        clock_micros: Arc::new(move || clock.micros()),
    };
    Wal::open(
        fs.clone(),
        &path,
        log_options,
        Arc::new(move || listeners.wake_all()),
    )
    .map_err(|e| log_error(&path, &e))
}

/// Returns the groups that a corrupt WAL may have held entries for.
fn may_hold(store: &Store) -> Vec<u32> {
    match store.groups() {
        groups if groups.is_empty() => vec![DEFAULT_GROUP],
        groups => groups,
    }
}

pub(super) fn open_store(
    dir: &Path,
    options: &Options,
    identity: &Identity,
    memory: Option<MemoryDisk>,
) -> Result<Store, EngineError> {
    let path = dir.join(STORE_FOLDER);
    let limits = StoreLimits::default();
    let sessions_max = memory.as_ref().map(MemoryDisk::sessions_max);
    let store_options = StoreOptions {
        cache_bytes: options.cache_bytes,
        memtable_bytes: options.memtable_bytes,
        compression: options.compression,
        memory,
        view_seed: options.entropy_u64(24).rotate_left(32),
        limits: StoreLimits {
            views_max: options.views_max,
            view_idle_ms: options.view_idle_ms,
            sessions_max: sessions_max.unwrap_or(limits.sessions_max),
            ..limits
        },
        ..StoreOptions::default()
    };
    let mut owner = Vec::with_capacity(28);
    owner.extend_from_slice(&identity.founders);
    owner.extend_from_slice(&identity.replica.to_le_bytes());
    owner.extend_from_slice(&identity.uid.to_le_bytes());
    Store::open(&path, &owner, store_options).map_err(|e| store_open_error(&path, &e))
}

/// Checks that each group's index in the store lies between the log's compacted and last indexes
/// (safety rule 4). Otherwise the log or the store has been replaced.
fn recover(
    dir: &Path,
    store: &Store,
    logs: Vec<GroupState>,
) -> Result<Vec<GroupRecovery>, EngineError> {
    let known: FxHashSet<u32> = logs.iter().map(|log| log.group).collect();
    if store.groups().iter().any(|group| !known.contains(group)) {
        return Err(lost(
            dir,
            Cause::GroupMissingFromLog,
            "the store has a group that is missing from the log; the log was emptied or replaced",
        ));
    }
    logs.into_iter()
        .map(|log| {
            let (group, flushed) = (log.group, store.flushed(log.group));
            let applied = store.applied(group);
            if applied.index < log.compacted_index {
                return Err(lost(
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
            if flushed > log.last_index {
                return Err(lost(
                    dir,
                    Cause::LogBehindStore {
                        group,
                        flushed_index: flushed,
                        last_index: log.last_index,
                    },
                    &format!(
                        "the store contains entry {flushed} of group {group}, but the log ends at entry {}; the log was \
                         emptied or is an older copy",
                        log.last_index
                    ),
                ));
            }
            Ok(GroupRecovery { applied, flushed, log, store_ahead: false })
        })
        .collect()
}

pub(super) fn log_error(path: &Path, error: &WalError) -> EngineError {
    let what = format!("cannot open the log in {}", path.display());
    let (code, remedy) = match error {
        WalError::Damaged { .. } => (
            ErrorCode::DataDamaged,
            "do not delete anything; other nodes may still have the damaged data. Replace this node through a membership \
             change, or restore the whole data directory from a backup",
        ),
        WalError::Version { .. } => (
            ErrorCode::DataVersion,
            "use the version of eraft that wrote it, or a newer one",
        ),
        WalError::Io { .. } => (
            ErrorCode::Io,
            "check permissions, free space and the disk, then start again",
        ),
        WalError::Options { .. } => (ErrorCode::Config, "correct the log size options"),
        _ => (
            ErrorCode::Failed,
            "start again; if that does not help, report it as a bug",
        ),
    };
    EngineError::told(
        code,
        &what,
        &error.to_string(),
        remedy,
        "no acknowledged write was affected",
    )
}

pub(super) fn store_open_error(path: &Path, error: &StoreError) -> EngineError {
    let what = format!("cannot open the store in {}", path.display());
    let plain = store_error(error);
    let (code, remedy) = match error {
        StoreError::Identity => (
            ErrorCode::DataMismatch,
            "use the log and the store of the same node",
        ),
        StoreError::Version { .. } => (
            ErrorCode::DataVersion,
            "use the version of eraft that wrote it, or a newer one",
        ),
        StoreError::Damaged { .. } => (ErrorCode::DataDamaged, "restore a backup"),
        StoreError::Io { .. } | StoreError::DiskFull { .. } => (
            ErrorCode::Io,
            "check permissions, free space and the disk, then start again",
        ),
        _ => (
            plain.code,
            "start again; if that does not help, report it as a bug",
        ),
    };
    EngineError::told(
        code,
        &what,
        &plain.message,
        remedy,
        "no acknowledged write was affected",
    )
}

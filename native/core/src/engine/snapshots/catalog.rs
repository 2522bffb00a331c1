//! The catalog of complete Raft snapshot files in a data directory. It tracks which are in use and
//! which can be deleted. A *hold* is a counted reference that protects a snapshot from deletion,
//! for example while it is sent to a follower.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::files::{CREATING_SUFFIX, RECEIVING_SUFFIX, snapshot_dir_path};
use super::log_base::key_range_of;
use crate::engine::error::EngineError;
use crate::engine::os_error::{io_error, list_dir};
use crate::snapshot::{Reader, SnapshotError, SnapshotId, SnapshotKey, snapshot_key_from_name};
use crate::store::KeyRange;
use crate::sys::FileSystem;

/// An unused snapshot is kept this long, in case another follower needs it.
const IDLE_MS: u64 = 60_000;
/// The same on a disk without room: just long enough for the transfer to begin.
const IDLE_WITHOUT_ROOM_MS: u64 = 2_000;

/// The metadata of a complete snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotInfo {
    pub group: u32,
    pub index: u64,
    pub term: u64,
    pub id: SnapshotId,
    pub part_count: u32,
    /// The size of the file.
    pub bytes: u64,
    /// The log time at the last entry included, in milliseconds.
    pub time: u64,
    /// The lowest revision that the next entry may use.
    pub next_revision: u64,
    /// The log index and the encoding of the group's Raft configuration, if one was saved.
    pub conf: Option<(u64, Vec<u8>)>,
    pub key_range: KeyRange,
}

/// The complete snapshots, and the files waiting to be deleted. To *drop* a snapshot is to remove
/// it from the catalog and queue its file for deletion. The catalog is shared under a mutex, so
/// only `load` does disk I/O.
#[derive(Default)]
pub(crate) struct Catalog {
    /// Oldest first. Of each group's snapshots, the newest is the one that is sent to followers.
    entries: Vec<CatalogedSnapshot>,
    pending_deletes: Vec<PathBuf>,
}

struct CatalogedSnapshot {
    /// The open snapshot file.
    reader: Arc<Reader>,
    hold_count: u32,
    /// When `drop_idle` first saw the snapshot without holds, in milliseconds.
    idle_since: Option<u64>,
}

impl Catalog {
    /// Scans the snapshot directory and keeps the newest valid snapshot of each group. Deletes
    /// older and corrupt snapshots, those whose creation was interrupted, and partly received ones
    /// that are no longer needed because their index is at most `applied(group)`, the applied
    /// index.
    pub fn load(
        fs: &dyn FileSystem,
        dir: &Path,
        applied: &dyn Fn(u32) -> u64,
    ) -> Result<Catalog, EngineError> {
        let snapshot_dir = snapshot_dir_path(dir);
        let names = list_dir(fs, &snapshot_dir)?;
        let mut catalog = Catalog::default();
        for name in &names {
            let path = snapshot_dir.join(name);
            let partial = name
                .strip_suffix(RECEIVING_SUFFIX)
                .and_then(snapshot_key_from_name);
            let is_obsolete = partial.is_some_and(|(group, index, _)| index <= applied(group));
            if name.ends_with(CREATING_SUFFIX) || is_obsolete {
                catalog.pending_deletes.push(path);
                continue;
            }
            let Some(key) = snapshot_key_from_name(name) else {
                continue;
            };
            match Reader::open_single(fs, &path) {
                Ok(reader) if reader.header().key() == key => {
                    catalog.add(reader);
                }
                Ok(_) | Err(SnapshotError::Damaged { .. } | SnapshotError::Version { .. }) => {
                    catalog.pending_deletes.push(path);
                }
                Err(error) => return Err(EngineError::from(error)),
            }
        }
        for path in catalog.take_pending_deletes() {
            fs.remove(&path).map_err(|e| io_error(&path, &e))?;
        }
        Ok(catalog)
    }

    /// Adds a complete snapshot. The group's older snapshots are dropped once they have no holds.
    pub fn add(&mut self, reader: Reader) {
        // If the new file has replaced one with the same name, forget the old snapshot. If it is
        // held, it stays in the catalog, and remains readable through its open file.
        self.entries
            .retain(|entry| entry.reader.path() != reader.path() || entry.hold_count > 0);
        let reader = Arc::new(reader);
        self.entries.push(CatalogedSnapshot {
            reader,
            hold_count: 0,
            idle_since: None,
        });
        self.prune();
    }

    /// Returns the snapshot that the group created or received most recently.
    pub fn latest(&self, group: u32) -> Option<&Arc<Reader>> {
        let mut entries = self.entries.iter().rev();
        let last = entries.find(|entry| entry.reader.header().group == group);
        last.map(|entry| &entry.reader)
    }

    pub fn find(&self, id: &SnapshotId) -> Option<&Arc<Reader>> {
        let found = self.entries.iter().find(|entry| entry.has_id(id));
        found.map(|entry| &entry.reader)
    }

    /// Protects the snapshot from deletion until `release`. Returns false if it does not exist.
    pub fn hold(&mut self, id: &SnapshotId) -> bool {
        let found = self.entries.iter_mut().find(|entry| entry.has_id(id));
        found.map(|entry| entry.hold_count += 1).is_some()
    }

    pub fn release(&mut self, id: &SnapshotId) {
        if let Some(entry) = self.entries.iter_mut().find(|entry| entry.has_id(id)) {
            entry.hold_count = entry.hold_count.saturating_sub(1);
            entry.idle_since = None;
        }
        self.prune();
    }

    /// Drops a corrupt snapshot, even if it is held.
    pub fn drop_damaged(&mut self, id: &SnapshotId) {
        self.drop_if(|entry| entry.has_id(id));
    }

    /// Like `drop_damaged`, but finds the snapshot by group, index and term.
    pub fn drop_damaged_by_key(&mut self, key: SnapshotKey) {
        let mut entries = self.entries.iter();
        if let Some(position) = entries.position(|entry| entry.reader.header().key() == key) {
            self.drop_entry(position);
        }
    }

    /// Drops the unheld snapshots whose index is below `compacted(group)`, the last index discarded
    /// from the log, because the entries that follow them are gone. Returns true if any were
    /// dropped.
    pub fn drop_compacted(&mut self, compacted: &dyn Fn(u32) -> u64) -> bool {
        self.drop_if(|entry| {
            let header = entry.reader.header();
            header.index < compacted(header.group) && entry.hold_count == 0
        })
    }

    /// Drops the snapshots that have been unused for `IDLE_MS` and whose index is at most
    /// `flushed(group)`, the applied index that is durable in RocksDB. Without this, an idle group
    /// would keep its snapshot forever, because its log is not compacted any further. Returns true
    /// if any were dropped.
    pub fn drop_idle(&mut self, now_ms: u64, has_room: bool, flushed: &dyn Fn(u32) -> u64) -> bool {
        let idle_ms = if has_room {
            IDLE_MS
        } else {
            IDLE_WITHOUT_ROOM_MS
        };
        self.drop_if(|entry| {
            let is_idle = entry.hold_count == 0
                && now_ms >= *entry.idle_since.get_or_insert(now_ms) + idle_ms;
            let header = entry.reader.header();
            is_idle && header.index <= flushed(header.group)
        })
    }

    /// Drops all snapshots of a removed group, even if they are held.
    pub fn drop_group(&mut self, group: u32) {
        self.drop_if(|entry| entry.reader.header().group == group);
    }

    /// Returns and forgets the files to delete, except those whose name a newer snapshot has
    /// reused. Only the snapshot thread may call this. That thread also writes all snapshot files,
    /// so no name can be reused between this call and the deletion.
    pub fn take_pending_deletes(&mut self) -> Vec<PathBuf> {
        let mut pending_deletes = std::mem::take(&mut self.pending_deletes);
        pending_deletes.retain(|path| self.entries.iter().all(|entry| entry.reader.path() != path));
        pending_deletes
    }

    /// Drops the snapshots that are neither held nor the latest of their group.
    fn prune(&mut self) {
        let mut position = 0;
        while position < self.entries.len() {
            let entry = &self.entries[position];
            let latest = self.latest(entry.reader.header().group);
            let is_latest = latest.is_some_and(|latest| Arc::ptr_eq(latest, &entry.reader));
            match is_latest || entry.hold_count > 0 {
                true => position += 1,
                false => self.drop_entry(position),
            }
        }
    }

    /// Drops the matching snapshots, newest first. Returns true if there were any.
    fn drop_if(&mut self, matches: impl FnMut(&mut CatalogedSnapshot) -> bool) -> bool {
        let dropped: Vec<_> = self.entries.extract_if(.., matches).collect();
        let paths = dropped.iter().map(|entry| entry.reader.path().to_owned());
        self.pending_deletes.extend(paths.rev());
        !dropped.is_empty()
    }

    fn drop_entry(&mut self, position: usize) {
        let entry = self.entries.remove(position);
        self.pending_deletes.push(entry.reader.path().to_path_buf());
    }
}

impl CatalogedSnapshot {
    fn has_id(&self, id: &SnapshotId) -> bool {
        self.reader.header().id == *id
    }
}

impl SnapshotInfo {
    pub fn from_reader(reader: &Reader) -> SnapshotInfo {
        let header = reader.header();
        SnapshotInfo {
            group: header.group,
            index: header.index,
            term: header.term,
            id: header.id,
            part_count: reader.part_count(),
            bytes: reader.bytes(),
            time: header.time,
            next_revision: header.next_revision,
            conf: header.conf.clone(),
            key_range: key_range_of(header),
        }
    }
}

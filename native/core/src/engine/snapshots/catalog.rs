//! The catalog of complete snapshots in a data directory. It tracks which are in use and which can
//! be deleted.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{MADE_SUFFIX, PART_SUFFIX, folder, scope_of};
use crate::engine::error::EngineError;
use crate::engine::lock::io_error;
use crate::snapshot::{Header, Place, Reader, SnapshotError, SnapshotId, snapshot_of};
use crate::store::Scope;
use crate::sys::FileSystem;

/// An unused snapshot is kept this long, in case another follower needs it.
const IDLE_MS: u64 = 60_000;

/// The metadata of a complete snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotInfo {
    pub group: u32,
    pub index: u64,
    pub term: u64,
    pub id: SnapshotId,
    /// The number of parts, including the header and the trailer.
    pub parts: u32,
    /// The size of the file.
    pub bytes: u64,
    pub time: u64,
    pub next_revision: u64,
    pub conf_index: u64,
    pub conf: Vec<u8>,
    /// The snapshot's key range.
    pub scope: Scope,
}

/// The complete snapshots, and the files waiting to be deleted. No disk I/O happens while its lock
/// is held.
#[derive(Default)]
pub(crate) struct Catalog {
    /// Oldest first. A group's last entry is the snapshot that is sent to followers.
    entries: Vec<Entry>,
    gone: Vec<PathBuf>,
}

struct Entry {
    reader: Arc<Reader>,
    holds: u32,
    /// When the snapshot was first seen without holds, in milliseconds on the engine's clock.
    idle_since: Option<u64>,
}

impl Catalog {
    /// Scans the snapshot directory and keeps the newest valid snapshot of each group. Deletes
    /// older and corrupt snapshots, unfinished local ones, and partly received ones that are not
    /// ahead of the group's `applied` index.
    pub fn load(
        fs: &dyn FileSystem,
        dir: &Path,
        applied: &dyn Fn(u32) -> u64,
    ) -> Result<Catalog, EngineError> {
        let folder = folder(dir);
        let names = match fs.list(&folder) {
            Ok(names) => names,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Catalog::default()),
            Err(error) => return Err(io_error(&folder, &error)),
        };
        let mut catalog = Catalog::default();
        for name in &names {
            let path = folder.join(name);
            let part = name.strip_suffix(PART_SUFFIX).and_then(snapshot_of);
            let is_old = part.is_some_and(|(group, index, _)| index <= applied(group));
            if name.ends_with(MADE_SUFFIX) || is_old {
                catalog.gone.push(path);
                continue;
            }
            let Some(named) = snapshot_of(name) else {
                continue;
            };
            match Reader::open(fs, &path) {
                Ok(reader) if place_of(reader.header()) == named => {
                    catalog.add(reader);
                }
                Ok(_) | Err(SnapshotError::Damaged { .. } | SnapshotError::Version { .. }) => {
                    catalog.gone.push(path);
                }
                Err(error) => return Err(super::snapshot_error(&error)),
            }
        }
        for path in catalog.take_gone() {
            fs.remove(&path).map_err(|e| io_error(&path, &e))?;
        }
        Ok(catalog)
    }

    /// Adds a complete snapshot. The group's older snapshots are dropped once they have no holds.
    pub fn add(&mut self, reader: Reader) {
        // A file with the same name has just been replaced on disk. Keep its entry only while it is
        // held: its reader still has the old file open.
        self.entries
            .retain(|entry| entry.reader.path() != reader.path() || entry.holds > 0);
        let reader = Arc::new(reader);
        self.entries.push(Entry {
            reader,
            holds: 0,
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
        let found = self.entries.iter().find(|entry| entry.is(id));
        found.map(|entry| &entry.reader)
    }

    /// Protects the snapshot from deletion until `release`. Returns false if it does not exist.
    pub fn hold(&mut self, id: &SnapshotId) -> bool {
        let found = self.entries.iter_mut().find(|entry| entry.is(id));
        found.map(|entry| entry.holds += 1).is_some()
    }

    pub fn release(&mut self, id: &SnapshotId) {
        if let Some(entry) = self.entries.iter_mut().find(|entry| entry.is(id)) {
            entry.holds = entry.holds.saturating_sub(1);
            entry.idle_since = None;
        }
        self.prune();
    }

    /// Drops a corrupt snapshot, even if it is held.
    pub fn drop_damaged(&mut self, id: &SnapshotId) {
        if let Some(at) = self.entries.iter().position(|entry| entry.is(id)) {
            self.drop_entry(at);
        }
    }

    /// Like `drop_damaged`, but finds the snapshot by group, index and term.
    pub fn drop_damaged_state(&mut self, place: Place) {
        let mut entries = self.entries.iter();
        if let Some(at) = entries.position(|entry| place_of(entry.reader.header()) == place) {
            self.drop_entry(at);
        }
    }

    /// Drops the unheld snapshots that are older than their group's `compacted` index, because the
    /// log can no longer continue from them. Returns true if any were dropped.
    pub fn drop_outrun(&mut self, compacted: &dyn Fn(u32) -> u64) -> bool {
        let before = self.entries.len();
        for at in (0..before).rev() {
            let entry = &self.entries[at];
            let header = entry.reader.header();
            if header.index < compacted(header.group) && entry.holds == 0 {
                self.drop_entry(at);
            }
        }
        self.entries.len() < before
    }

    /// Drops the snapshots that have been unused for `IDLE_MS` and are covered by the store's
    /// `flushed` index. This is needed for idle groups, whose logs are never compacted past their
    /// snapshot. Returns true if any were dropped.
    pub fn drop_idle(&mut self, now_ms: u64, flushed: &dyn Fn(u32) -> u64) -> bool {
        let before = self.entries.len();
        for at in (0..before).rev() {
            let entry = &mut self.entries[at];
            let is_idle =
                entry.holds == 0 && now_ms >= *entry.idle_since.get_or_insert(now_ms) + IDLE_MS;
            let header = entry.reader.header();
            if is_idle && header.index <= flushed(header.group) {
                self.drop_entry(at);
            }
        }
        self.entries.len() < before
    }

    /// Drops all snapshots of a removed group, even if they are held.
    pub fn drop_group(&mut self, group: u32) {
        for at in (0..self.entries.len()).rev() {
            if self.entries[at].reader.header().group == group {
                self.drop_entry(at);
            }
        }
    }

    /// Takes the files to delete. Only the snapshot thread may delete them, so that a new snapshot
    /// cannot reuse a name before the deletion.
    pub fn take_gone(&mut self) -> Vec<PathBuf> {
        let mut gone = std::mem::take(&mut self.gone);
        gone.retain(|path| self.entries.iter().all(|entry| entry.reader.path() != path));
        gone
    }

    fn prune(&mut self) {
        let mut at = 0;
        while at < self.entries.len() {
            let entry = &self.entries[at];
            let latest = self.latest(entry.reader.header().group);
            let is_latest = latest.is_some_and(|latest| Arc::ptr_eq(latest, &entry.reader));
            match is_latest || entry.holds > 0 {
                true => at += 1,
                false => self.drop_entry(at),
            }
        }
    }

    fn drop_entry(&mut self, at: usize) {
        let entry = self.entries.remove(at);
        self.gone.push(entry.reader.path().to_path_buf());
    }
}

fn place_of(header: &Header) -> Place {
    (header.group, header.index, header.term)
}

impl Entry {
    fn is(&self, id: &SnapshotId) -> bool {
        self.reader.header().id == *id
    }
}

impl SnapshotInfo {
    pub fn of(reader: &Reader) -> SnapshotInfo {
        let header = reader.header();
        SnapshotInfo {
            group: header.group,
            index: header.index,
            term: header.term,
            id: header.id,
            parts: reader.parts(),
            bytes: reader.bytes(),
            time: header.time,
            next_revision: header.next_revision,
            conf_index: header.conf_index,
            conf: header.conf.clone(),
            scope: scope_of(header),
        }
    }
}

//! Helpers for snapshot files, and for the two ways to replace a lost cluster: unsafe recovery, and
//! the restore of a backup, which has the format of a snapshot file.

use std::path::{Path, PathBuf};
use std::process::Command;

use eraft_core::engine::{
    BackupChain, EngineError, Locks, META_GROUP, RecoverySource, recover_data_dir,
    restore_data_dir, surviving_states,
};
use eraft_core::snapshot::{Header, Reader, SnapshotError, Summary};
use eraft_core::store::{Deadlines, KeyRange};
use eraft_core::sys::{self, FileSystem, MemoryFileSystem};

use super::data_dirs::DataDir;
use super::test_engine::TestEngine;

pub const BACKUP_PATH: &str = "/backup/file";
/// The Raft configuration of a restored or recovered cluster. The engine does not interpret it.
pub const NEW_RAFT_CONF: &[u8] = b"new members";

impl DataDir {
    /// Returns the file names in the directory of archives, or none if that directory is missing.
    pub fn archive_files(&self) -> Vec<String> {
        self.file_system()
            .list(&self.join("diverged"))
            .unwrap_or_default()
    }

    /// Writes `backup` to `BACKUP_PATH`, on the same disk as the data directory.
    pub fn save_backup_file(&self, backup: &[u8]) {
        write_backup_file(&self.file_system(), backup);
    }

    /// Creates this data directory from the file at `BACKUP_PATH`.
    pub fn restore_backup_file(&self) -> Result<(), EngineError> {
        let conf = NEW_RAFT_CONF.to_vec();
        restore_data_dir(
            BackupChain {
                full: Path::new(BACKUP_PATH),
                increments: &[],
            },
            conf,
            // A key with a TTL keeps the Unix time at which it expires, however old the backup is.
            Deadlines::Absolute,
            Locks::Keep,
            self.options.clone(),
        )
    }

    pub fn save_and_restore_backup(&self, backup: &[u8]) -> Result<(), EngineError> {
        self.save_backup_file(backup);
        self.restore_backup_file()
    }
}

impl TestEngine {
    /// Builds the data directory of a new cluster from this node's data. The new directory replaces
    /// the old one at the next start. Returns the path at which the old data will be kept.
    ///
    /// No two replicas may have the same keys.
    pub fn recover_unsafely(&self) -> Result<PathBuf, EngineError> {
        let copy = self.open_copy();
        let mut sources = vec![];
        for state in surviving_states(copy.engine())? {
            let (group, index) = (state.group, state.index);
            if group == META_GROUP {
                sources.push(copy.source_of_meta_rows(index));
            }
            let ranges = [(index, state.key_range)]
                .into_iter()
                .chain(state.split_off);
            let ranges = ranges.filter(|(_, key_range)| !key_range.system);
            sources.extend(ranges.map(|(index, key_range)| copy.source(group, index, key_range)));
        }
        self.recover_from(&sources)
    }

    /// Like `recover_unsafely`, with the given data.
    pub fn recover_from(&self, sources: &[RecoverySource]) -> Result<PathBuf, EngineError> {
        // With the old seed, the new directory would repeat the old one's random ids.
        let different_seed = 9;
        let options = self.dir.with_random_seed(different_seed).options;
        recover_data_dir(
            sources,
            /* last_revision */ 0,
            NEW_RAFT_CONF.to_vec(),
            options,
        )
    }

    pub fn source(&self, group: u32, index: u64, key_range: KeyRange) -> RecoverySource {
        RecoverySource {
            engine: self.engine().clone(),
            group,
            index,
            key_range,
        }
    }

    pub fn source_of_meta_rows(&self, index: u64) -> RecoverySource {
        let system_keys = KeyRange {
            system: true,
            ..KeyRange::default()
        };
        self.source(META_GROUP, index, system_keys)
    }

    /// Opens a copy of the files, which lacks what the store has not flushed.
    pub fn open_copy(&self) -> TestEngine {
        let copy = DataDir::on_real_disk();
        let mut command = Command::new("cp");
        command.arg("-R").args([self.dir.path(), copy.path()]);
        assert!(command.status().unwrap().success());
        copy.open()
    }
}

fn write_backup_file(fs: &MemoryFileSystem, bytes: &[u8]) {
    let path = Path::new(BACKUP_PATH);
    fs.create_dir(path.parent().unwrap()).unwrap();
    sys::write_file_durably(fs, path, bytes).unwrap();
}

/// The header of a snapshot file, and its RocksDB keys and values.
pub struct SnapshotContents {
    pub header: Header,
    pub rows: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Panics if the file's structure or one of its checksums is wrong.
pub fn parse_snapshot(file_bytes: &[u8]) -> SnapshotContents {
    // `verify` reads from a file, so the bytes are first written to a scratch disk.
    let fs = MemoryFileSystem::new();
    write_backup_file(&fs, file_bytes);
    let mut rows = Vec::new();
    // `verify` passes each row to this callback, and fails if the callback returns false.
    let mut collect_row = |(key, value): (&[u8], &[u8])| {
        rows.push((key.to_vec(), value.to_vec()));
        true
    };
    let (header, _summary) = verify(&fs, Path::new(BACKUP_PATH), &mut collect_row).unwrap();
    SnapshotContents { header, rows }
}

/// Reads and verifies a file that holds one snapshot, and passes every row to `is_valid_row`.
pub fn verify(
    fs: &dyn FileSystem,
    path: &Path,
    is_valid_row: &mut dyn FnMut(eraft_core::snapshot::Row<'_>) -> bool,
) -> Result<(Header, Summary), SnapshotError> {
    let mut readers = Reader::open_all(fs, path)?;
    assert_eq!(readers.len(), 1);
    let mut reader = readers.remove(0);
    reader.verify_all(is_valid_row)?;
    Ok((reader.header().clone(), reader.summary()))
}

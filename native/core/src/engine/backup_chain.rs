//! Verifies and loads a chain of backups. One file is open at a time, so the length of a chain
//! affects neither memory nor file descriptors.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::cause::Cause;
use super::error::{EngineError, ErrorCode};
use super::groups::META_GROUP;
use super::snapshots::backup::find_backup_defect;
use super::snapshots::log_base::{applied_position_of, key_range_of};
use crate::snapshot::{Header, Reader, Row};
use crate::store::{IncrementReader, StagedState, Store, StoreError, is_valid_row};
use crate::sys::FileSystem;

#[derive(Clone, Copy)]
pub struct BackupChain<'p> {
    pub full: &'p Path,
    /// Oldest first.
    pub increments: &'p [PathBuf],
}

impl BackupChain<'_> {
    /// Reads every file, and returns the headers of the last one.
    ///
    /// @throws ERAFT_DATA_DAMAGED, ERAFT_DATA_VERSION, ERAFT_IO
    pub fn verify(&self, fs: &dyn FileSystem) -> Result<Vec<Header>, EngineError> {
        let mut shards = Reader::open_all(fs, self.full)?;
        if shards[0].header().is_incremental() {
            return Err(unusable(
                self.full,
                "it is an incremental backup, which needs the backups before it",
            ));
        }
        for shard in &mut shards {
            shard.verify_all(&mut |(key, value)| is_valid_row(key, value))?;
        }
        let mut headers = complete_headers(shards, self.full)?;
        for file in self.increments {
            headers = verify_increment(fs, file, &headers)?;
        }
        Ok(headers)
    }

    /// Loads the rows of all shards into the one staged state `merged`, and creates the groups of
    /// `headers`, the result of `verify`.
    pub(super) fn load(
        &self,
        fs: &dyn FileSystem,
        headers: &[Header],
        store: &Store,
        merged: &StagedState,
    ) -> Result<(), EngineError> {
        let stage = |header: &Header| {
            store.stage_shard_for_merge(merged, &key_range_of(header), header.group == META_GROUP)
        };
        let staged: Vec<_> = headers.iter().map(stage).collect();
        let mut replay = store.replay_backup(merged);
        for shard in Reader::open_all(fs, self.full)? {
            let system = shard.header().system;
            for_each_row(shard, is_valid_row, |row| replay.add_full_row(row, system))?;
        }
        for file in self.increments {
            for shard in Reader::open_all(fs, file)? {
                let applied = applied_position_of(shard.header());
                // `add_increment_row` decodes each row with this reader, so no other check is
                // needed.
                let mut rows = IncrementReader::default();
                for_each_row(
                    shard,
                    |_, _| true,
                    |row| replay.add_increment_row(&mut rows, row, applied),
                )?;
            }
        }
        replay.write()?;
        for (header, staged) in headers.iter().zip(&staged) {
            let (key_range, applied) = (key_range_of(header), applied_position_of(header));
            store.install_state(header.group, staged, key_range, applied, None)?;
        }
        Ok(())
    }
}

/// Checks that `file` continues from the backup with the headers `previous`. Returns its headers.
fn verify_increment(
    fs: &dyn FileSystem,
    file: &Path,
    previous: &[Header],
) -> Result<Vec<Header>, EngineError> {
    let mut shards = Reader::open_all(fs, file)?;
    let reject = |reason: &str| Err(unusable(file, reason));
    if !shards[0].header().is_incremental() {
        return reject("it is not an incremental backup");
    }
    let kind = shards[0].header().kind;
    let mut indexes: BTreeMap<_, _> = previous
        .iter()
        .map(|header| (header.group, header.index))
        .collect();
    for shard in &mut shards {
        let mut rows = IncrementReader::default();
        shard.verify_all(&mut |(key, value)| rows.accept(key, value))?;
        let since = rows
            .finish()
            .ok_or_else(|| unusable(file, "its changes are truncated"))?;
        let header = shard.header();
        if header.cluster_id != previous[0].cluster_id {
            return reject("it belongs to another cluster than the backup before it");
        }
        if header.kind != kind {
            return reject("it has parts of different backups");
        }
        // A shard that is new since the previous backup continues from index 0.
        let previous_point = (
            previous[0].created_at_ms(),
            indexes.remove(&header.group).unwrap_or(0),
        );
        if previous_point != (Some(since.time_ms), since.position.index) {
            return reject(
                "it does not continue from the backup before it, so a file is missing or out of order",
            );
        }
    }
    let headers = complete_headers(shards, file)?;
    match indexes.keys().next() {
        Some(group) => reject(&format!(
            "the backup is incomplete: group {group} is missing"
        )),
        None => Ok(headers),
    }
}

/// Checks that the snapshots cover every key exactly once, and returns their headers.
fn complete_headers(shards: Vec<Reader>, file: &Path) -> Result<Vec<Header>, EngineError> {
    match find_backup_defect(&shards) {
        None => Ok(shards.iter().map(|shard| shard.header().clone()).collect()),
        Some(defect) => Err(
            unusable(file, &format!("the backup is incomplete: {defect}"))
                .with_cause(Cause::InvalidBackup(defect)),
        ),
    }
}

fn for_each_row(
    mut shard: Reader,
    is_valid: fn(&[u8], &[u8]) -> bool,
    mut visit: impl FnMut(Row<'_>) -> Result<(), StoreError>,
) -> Result<(), EngineError> {
    while !shard.verify_next(&mut |(key, value)| is_valid(key, value))? {
        shard.rows().flatten().try_for_each(&mut visit)?;
    }
    Ok(())
}

fn unusable(file: &Path, reason: &str) -> EngineError {
    let summary = format!("cannot restore {}", file.display());
    EngineError::detailed(
        ErrorCode::DataDamaged,
        &summary,
        reason,
        "use another backup",
        "nothing was changed",
    )
}

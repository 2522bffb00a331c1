//! Unsafe recovery: creates a new cluster from the surviving nodes, after the old cluster has
//! permanently lost a quorum. The caller chooses the replica that supplies each key range
//! (ts/embed/recovery-sources.ts).
//!
//! SAFETY: no data that a chosen replica holds is lost, and none from another replica is added.
//! Claim:   each key has the state that its source reaches at the given index.
//! Why:     the source applies its own log up to that index, even if the entries are not known to
//!          be committed. The lost quorum may have committed any of them. Then only the rows of
//!          the given keys are copied.
//! Assumes: the key ranges of the sources are disjoint.
//! Tested:  tests/engine/unsafe_recovery.rs, tests/engine/merge.rs;
//!          test/integration/embed/recovery.test.ts.
//!
//! SAFETY: each survivor remains a valid member of the old cluster until its directory is swapped.
//! Claim:   after an aborted or interrupted recovery, the survivors can be started as before.
//! Why:     the old cluster may still replace uncommitted entries, so they are applied only to
//!          copies. The result is built in a new directory (`dir_swap`).
//! Assumes: the engine of each source is a disposable copy (ts/embed/survivor.ts).
//! Tested:  the same tests.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::dir_swap;
use super::error::EngineError;
use super::groups::META_GROUP;
use super::handle::Engine;
use super::identity_check::require_identity;
use super::lock::DirLock;
use super::options::Options;
use super::os_error::exists;
use super::replay::replay;
use super::restore::{check_restorable, create_cluster_dir};
use crate::store::{AppliedPosition, Deadlines, Export, KeyRange, StagedState, Store};
use crate::sys::RealFileSystem;

/// The bytes of rows that are copied in one write.
const COPY_BATCH_BYTES: usize = 4 * 1024 * 1024;

/// A part of the new cluster's data: the state of one replica at the log index `index`.
pub struct RecoverySource {
    /// An open copy of the replica's data directory. The recovery applies entries to it.
    pub engine: Arc<Engine>,
    pub group: u32,
    pub index: u64,
    /// The client keys to take. A range of system keys selects the meta group's own rows instead,
    /// such as the user accounts.
    pub key_range: KeyRange,
}

/// Locks the data directory of a surviving node, without changing it.
///
/// @throws ERAFT_DATA_LOCKED, ERAFT_IO; the errors of `require_identity`
pub fn lock_survivor(dir: &Path) -> Result<DirLock, EngineError> {
    // The identity file may be missing if a crash interrupted a directory swap.
    if !dir_swap::has_pending_swap(&RealFileSystem, dir)? {
        require_identity(&RealFileSystem, dir)?;
    }
    DirLock::acquire_without_writing(dir)
}

/// Builds the data directory of a new cluster inside `options.dir`, which the caller has locked.
/// All `sources` are merged into the meta group, the only Raft group of a new cluster, which gets
/// the Raft configuration `conf`. The new directory replaces the old one at the next start, or by
/// `complete_dir_swap`. Returns the path at which the old data will be kept. Blocks.
///
/// The first source must supply the meta group's own rows. The first source of each group decides
/// the transactions that this group coordinates. New revisions will exceed `last_revision`. The
/// `node_id` and `bootstrap_id` of `options` are ignored.
///
/// @throws ERAFT_CONFIG, ERAFT_DATA_DAMAGED, ERAFT_CANNOT_APPLY, ERAFT_IO, ERAFT_DISK_FULL; nothing
///   is changed then
pub fn recover_data_dir(
    sources: &[RecoverySource],
    last_revision: u64,
    conf: Vec<u8>,
    options: Options,
) -> Result<PathBuf, EngineError> {
    let (fs, dir) = (&RealFileSystem, &options.dir.clone());
    dir_swap::complete_dir_swap(fs, dir)?;
    let identity = require_identity(fs, dir)?;
    let old_data_dir = dir.join(dir_swap::OLD_DATA_DIR);
    // Detect a repeated recovery. A directory that an earlier recovery built has the old data
    // set aside, and is `uninitialized` until its node first votes. A source with another identity
    // may have later data.
    let is_own = |source: &RecoverySource| {
        source.engine.with_core(|core| *core.identity.lock()) == Ok(identity)
    };
    let is_repeated = identity.uninitialized && identity.origin_id.is_some();
    if is_repeated && sources.iter().all(is_own) && exists(fs, &old_data_dir)? {
        return Ok(old_data_dir); // nothing left to do
    }
    let floor = AppliedPosition {
        revision: last_revision,
        ..AppliedPosition::default()
    };
    check_restorable(floor, &conf, dir)?;
    let (node_id, bootstrap_id) = (identity.node_id, identity.configured_bootstrap_id());
    let options = Options {
        dir: dir_swap::prepare(fs, dir)?,
        node_id: Some(node_id),
        bootstrap_id: Some(bootstrap_id),
        ..options
    };
    let mut origin_id: [u8; 16] = options.random_id();
    // `create_cluster_dir` XORs this new origin id into the bootstrap id. The first half of the
    // bootstrap id identifies the kind of state machine: key-value store or custom. Zeros leave
    // that half unchanged.
    origin_id[..8].fill(0);
    create_cluster_dir(options, node_id, bootstrap_id, origin_id, |store| {
        merge_sources(store, sources, floor).map(|()| conf)
    })
    .inspect_err(|_| dir_swap::abort(dir))?;
    dir_swap::commit(fs, dir)?;
    Ok(old_data_dir)
}

/// Loads each source into `store` as a temporary group, and merges these groups. The result
/// continues from `floor`, or from the highest index, term and revision of any source.
fn merge_sources(
    store: &Store,
    sources: &[RecoverySource],
    floor: AppliedPosition,
) -> Result<(), EngineError> {
    let merged = store.create_staged_state();
    for (group, source) in in_replay_order(sources) {
        let Some(export) = source.replay_and_export()? else {
            continue; // the meta group's first entry is a split, so it has handed over no data
        };
        let applied = export.applied().max_with(floor);
        let staged = store.stage_shard_for_merge(&merged, &source.key_range, group == META_GROUP);
        copy_rows(export, store, &staged)?;
        store.install_state(group, &staged, source.key_range.clone(), applied, None)?;
    }
    Ok(store.merge_shards(META_GROUP, &merged, Deadlines::Absolute)?)
}

/// Sorts the sources by index, because a replica cannot return to an earlier state, and gives each
/// a distinct group id. The first source of a group keeps that group's id, by which the locks of
/// transactions name their coordinator. The others get ids that no cluster reaches.
fn in_replay_order(sources: &[RecoverySource]) -> Vec<(u32, &RecoverySource)> {
    let mut seen = BTreeSet::new();
    let mut numbered = Vec::new();
    for (source, unused_id) in sources.iter().zip((0..u32::MAX).rev()) {
        let is_first = seen.insert(source.group);
        numbered.push((if is_first { source.group } else { unused_id }, source));
    }
    numbered.sort_by_key(|(_, source)| source.index);
    numbered
}

impl RecoverySource {
    /// Returns `None` if the state at `index` is empty.
    fn replay_and_export(&self) -> Result<Option<Export>, EngineError> {
        self.engine.with_core(|core| {
            let store = core.store.get();
            replay(&core.wal, &store, self.group, self.index)?;
            let export = store.export(self.group);
            Ok(export.map(|export| match self.key_range.system {
                true => export.without_keys(),
                false => export.without_change_log().within(&self.key_range),
            }))
        })?
    }
}

fn copy_rows(mut export: Export, store: &Store, staged: &StagedState) -> Result<(), EngineError> {
    let mut is_done = false;
    while !is_done {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        // The visit pauses when the closure returns true, and the next call resumes it.
        is_done = export.visit_rows(&mut |key, value| {
            bytes += key.len() + value.len();
            rows.push((key.to_vec(), value.to_vec()));
            bytes >= COPY_BATCH_BYTES
        })?;
        let mut rows = rows.iter().map(|(key, value)| (&key[..], &value[..]));
        store.add_rows(staged, &mut rows)?;
    }
    Ok(())
}

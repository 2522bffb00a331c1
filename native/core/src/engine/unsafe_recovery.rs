//! Unsafe recovery: creates a new cluster from one surviving node, after the old cluster has
//! permanently lost its quorum.
//!
//! SAFETY: no data that the survivor holds is lost.
//! Claim:   for every shard with a replica on the survivor, the new state includes all entries up
//!          to the end of its log. If a damaged log starts after the applied index, only the
//!          applied state is kept, which the operator must accept with `--force`.
//! Why:     the applied state is copied, and all later entries are applied on top of it, even if
//!          they are not known to be committed. The lost quorum may have committed any of them.
//! Tested:  tests/engine/unsafe_recovery.rs; test/integration/cli/recover.test.ts.
//!
//! SAFETY: the survivor remains a valid member of the old cluster until the directory swap.
//! Claim:   after an aborted or interrupted recovery, the survivor can be started as before.
//! Why:     the old cluster may still replace uncommitted entries, so they are applied only to the
//!          store of a new directory (`dir_swap`), never to the old store.
//! Tested:  the same tests.

use std::path::PathBuf;

use super::core::Core;
use super::dir_swap;
use super::error::EngineError;
use super::groups::META_GROUP;
use super::handle::Engine;
use super::options::Options;
use super::os_error::exists;
use super::replay::replay;
use super::restore::{check_restorable, create_cluster_dir};
use crate::store::{AppliedPosition, Deadlines, KeyRange, StagedState, Store};

/// The bytes of rows that are copied in one write.
const COPY_BATCH_BYTES: usize = 4 * 1024 * 1024;

/// Builds the data directory of a new cluster from all data of `engine`, with the Raft
/// configuration `conf`. All shards are merged into the meta group, the only Raft group of a new
/// cluster. The new directory replaces the survivor's at the next start. Returns the path at which
/// the old data will be kept. Blocks.
///
/// The `dir`, `node_id` and `bootstrap_id` of `options` are ignored.
///
/// @throws ERAFT_CONFIG, ERAFT_DATA_DAMAGED, ERAFT_CANNOT_APPLY, ERAFT_IO, ERAFT_DISK_FULL; nothing
///   is changed then
pub fn recover_data_dir(
    engine: &Engine,
    conf: Vec<u8>,
    options: Options,
) -> Result<PathBuf, EngineError> {
    engine.with_core(|core| {
        if core.options.memory_disk.is_some() {
            return Err(EngineError::bad_request(
                "an in-memory disk cannot be recovered",
            ));
        }
        recover(core, conf, options)
    })?
}

/// The survivor's data for one shard.
struct SurvivingShard {
    group: u32,
    key_range: KeyRange,
}

/// `core` is the open data directory of the surviving node.
fn recover(core: &Core, conf: Vec<u8>, options: Options) -> Result<PathBuf, EngineError> {
    let identity = *core.identity.lock();
    let old_data_dir = core.dir.path().join(dir_swap::OLD_DATA_DIR);
    // Detect a repeated recovery. A directory that an earlier recovery built has the old data
    // set aside, and is `uninitialized` until its node first votes.
    if identity.uninitialized && exists(core.dir.fs(), &old_data_dir)? {
        return Ok(old_data_dir); // nothing left to do
    }
    let groups = core.store.get().groups();
    // The new cluster continues from the highest index, term and revision of any shard.
    let applied = groups.iter().map(|group| core.store.get().applied(*group));
    let applied = applied
        .reduce(AppliedPosition::max_with)
        .unwrap_or_default();
    check_restorable(applied, &conf, core.dir.path())?;
    let (node_id, bootstrap_id) = (identity.node_id, identity.configured_bootstrap_id());
    let options = Options {
        dir: dir_swap::prepare(core.dir.fs(), core.dir.path())?,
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
        let merged = store.create_staged_state();
        for shard in &shards(core) {
            recover_shard(core, store, &merged, shard)?;
        }
        store.merge_shards(META_GROUP, &merged, Deadlines::Absolute)?;
        Ok(conf)
    })
    .inspect_err(|_| dir_swap::abort(core.dir.path()))?;
    dir_swap::commit(core.dir.fs(), core.dir.path())?;
    Ok(old_data_dir)
}

/// Lists the shards in key order. Two shards have the same start key if the older one (the
/// lower group id) has not applied the split that handed its keys to the newer one. The older
/// one comes first, so that the newer one overwrites its data.
fn shards(core: &Core) -> Vec<SurvivingShard> {
    let mut groups = core.store.get().groups();
    if !groups.contains(&META_GROUP) {
        groups.push(META_GROUP); // its data may be entirely in the log
    }
    let shard_of = |group| {
        let (key_range, _) = core
            .store
            .get()
            .key_range_and_size(group)
            .unwrap_or_default();
        SurvivingShard { group, key_range }
    };
    let mut shards: Vec<_> = groups.into_iter().map(shard_of).collect();
    shards.sort_by(|a, b| (&a.key_range.start, a.group).cmp(&(&b.key_range.start, b.group)));
    shards
}

/// Copies the shard into the new directory's `store` under the same group id, and replays the rest
/// of its log. Splits in the log may create further groups in `store`. The keys of all these groups
/// go into `merged`.
fn recover_shard(
    core: &Core,
    store: &Store,
    merged: &StagedState,
    shard: &SurvivingShard,
) -> Result<(), EngineError> {
    // `staged` shares the keyspace of `merged`, so client keys that are written to it also belong
    // to `merged`. Only the meta group's own rows, such as the user accounts, are kept.
    let staged =
        store.stage_shard_for_merge(merged, &shard.key_range, shard.group == META_GROUP)?;
    copy_applied_state(core, store, shard.group, &staged)?;
    // If the entries between the state and the start of a damaged log are gone, the later ones
    // cannot be replayed. `findSurvivingShards` has reported this to the operator.
    if store.applied(shard.group).index < core.wal.compacted_index(shard.group) {
        return Ok(());
    }
    let group = core.groups.get_or_create(shard.group);
    let last_index = group.durable_index(core.wal.durable_seq());
    replay(&core.wal, store, shard.group, last_index)
}

/// Copies the group's applied state into `store`.
fn copy_applied_state(
    core: &Core,
    store: &Store,
    group: u32,
    staged: &StagedState,
) -> Result<(), EngineError> {
    let activate =
        |key_range, applied| Ok(store.install_state(group, staged, key_range, applied, None)?);
    let Some(mut export) = core.store.get().export(group) else {
        let (key_range, applied) = (KeyRange::default(), AppliedPosition::default());
        return activate(key_range, applied); // all data is in the log
    };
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
    activate(export.key_range().clone(), export.applied())
}

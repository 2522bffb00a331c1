//! Unsafe recovery: creates a new cluster from one surviving node, after the old cluster has
//! permanently lost its quorum.
//!
//! SAFETY: no data that the survivor holds is lost.
//! Claim:   for every shard with a replica on the survivor, the new state includes all entries up
//!          to the end of its log.
//! Why:     the applied state is copied, and all later entries are applied on top of it, even if
//!          they are not known to be committed. The lost quorum may have committed any of them.
//! Assumes: the caller lists every snapshot that was received but not installed and that is ahead
//!          of its group's log.
//! Tested:  tests/engine/recover.rs; test/cli/recover.test.ts.
//!
//! SAFETY: the survivor remains a valid member of the old cluster until the directory swap.
//! Claim:   after an aborted or interrupted recovery, the survivor can be started as before.
//! Why:     the old cluster may still replace uncommitted entries, so they are applied only to the
//!          store of a new directory (`dir_swap`), never to the old store.
//! Tested:  the same tests.

use std::path::PathBuf;

use super::Engine;
use super::core::{Core, store_error};
use super::error::EngineError;
use super::identity::restored_founders;
use super::open::DEFAULT_GROUP;
use super::options::Options;
use super::replay::replay;
use super::restore::{self, begin_cluster, check_next};
use super::snapshots::{scope_of, snapshot_error};
use super::succession;
use crate::snapshot::{Reader, SnapshotId};
use crate::store::{Applied, Scope, Store, Successor};

/// The bytes of rows that are copied in one write.
const PIECE_BYTES: usize = 4 * 1024 * 1024;

/// Builds the data directory of a new cluster from all data of `survivor`, with the configuration
/// `conf`. It replaces the survivor's directory at the next start. Returns the path at which the
/// old data will be kept. Blocks.
///
/// `snapshots` lists the survivor's snapshots that are ahead of their group's log. The `dir`,
/// `node_id` and `bootstrap_id` of `options` are ignored.
///
/// @throws ERAFT_CONFIG, ERAFT_DATA_DAMAGED, ERAFT_CANNOT_APPLY, ERAFT_IO, ERAFT_DISK_FULL; nothing
///   is changed then
pub fn recover_folder(
    survivor: &Engine,
    snapshots: &[SnapshotId],
    conf: Vec<u8>,
    options: Options,
) -> Result<PathBuf, EngineError> {
    survivor.with(|core| {
        if core.options.memory.is_some() {
            return Err(EngineError::bad_request(
                "an in-memory disk cannot be recovered",
            ));
        }
        let identity = *core.identity.lock();
        let kept = core.dir.join(succession::KEPT_FOLDER);
        if identity.blank && succession::exists(&*core.fs, &kept)? {
            return Ok(kept); // an interrupted earlier call already did the work
        }
        let groups = core.store.groups();
        let applied = groups.iter().map(|group| core.store.applied(*group));
        let applied = applied.reduce(Applied::with).unwrap_or_default();
        check_next(applied, &conf, &core.dir)?;
        let options = Options {
            dir: succession::prepare(&*core.fs, &core.dir)?,
            replica: identity.replica,
            founders: Some(restored_founders(identity.founders, identity.backup)),
            ..options
        };
        let mut origin: [u8; 16] = options.drawn();
        // Preserve the first half of the bootstrap id, which identifies the kind of cluster.
        origin[..8].fill(0);
        begin_cluster(options, origin, |store| {
            let whole = store.successor();
            for shard in &mut shards(core, snapshots)? {
                take_over(core, store, &whole, shard)?;
            }
            store
                .unite(DEFAULT_GROUP, &whole)
                .map_err(|e| store_error(&e))?;
            Ok(conf)
        })
        .inspect_err(|_| succession::give_up(&core.dir))?;
        succession::decide(&*core.fs, &core.dir)?;
        Ok(kept)
    })
}

/// The survivor's data for one shard.
struct Shard {
    group: u32,
    scope: Scope,
    /// A snapshot that is newer than the shard's store and log.
    arrived: Option<Reader>,
}

/// Lists the shards in key order. Of two shards with the same start key, the older one comes first,
/// so that the newer one, which took over the keys, overwrites it.
fn shards(core: &Core, snapshots: &[SnapshotId]) -> Result<Vec<Shard>, EngineError> {
    let mut shards = Vec::new();
    for id in snapshots {
        let found = core.snapshots.catalog.lock().find(id).cloned();
        let Some(found) = found else {
            return Err(EngineError::bad_request("the snapshot does not exist"));
        };
        let reader = Reader::open(&*core.fs, found.path()).map_err(|e| snapshot_error(&e))?;
        shards.push(Shard {
            group: reader.header().group,
            scope: scope_of(reader.header()),
            arrived: Some(reader),
        });
    }
    let mut groups = core.store.groups();
    if !groups.contains(&DEFAULT_GROUP) {
        groups.push(DEFAULT_GROUP); // its data may be entirely in the log
    }
    groups.retain(|group| shards.iter().all(|shard| shard.group != *group));
    shards.extend(groups.into_iter().map(|group| Shard {
        group,
        scope: core.store.place(group).unwrap_or_default().0,
        arrived: None,
    }));
    shards.sort_by(|a, b| (&a.scope.start, a.group).cmp(&(&b.scope.start, b.group)));
    Ok(shards)
}

/// Copies the shard into `store` under the same group id. Replaying its log may create further
/// groups there through splits.
fn take_over(
    core: &Core,
    store: &Store,
    whole: &Successor,
    shard: &mut Shard,
) -> Result<(), EngineError> {
    let own = store.successor_in(whole, &shard.scope, shard.group == DEFAULT_GROUP);
    let own = own.map_err(|e| store_error(&e))?;
    if let Some(reader) = &mut shard.arrived {
        return restore::fill(store, shard.group, &own, reader);
    }
    copy(core, store, shard.group, &own)?;
    let last = core.group(shard.group).durable_index(core.wal.durable());
    replay(&core.wal, store, shard.group, last)
}

/// Copies the group's applied state into `store`.
fn copy(core: &Core, store: &Store, group: u32, successor: &Successor) -> Result<(), EngineError> {
    let Some(mut export) = core.store.export(group) else {
        let (scope, applied) = (Scope::default(), Applied::default());
        return succeed(store, group, successor, scope, applied); // all data is in the log
    };
    let mut ended = false;
    while !ended {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        let taken = export.rows(&mut |key, value| {
            bytes += key.len() + value.len();
            rows.push((key.to_vec(), value.to_vec()));
            bytes >= PIECE_BYTES
        });
        ended = taken.map_err(|e| store_error(&e))?;
        let mut rows = rows.iter().map(|(key, value)| (&key[..], &value[..]));
        store
            .add_rows(successor, &mut rows)
            .map_err(|e| store_error(&e))?;
    }
    let (scope, applied) = (export.scope().clone(), export.applied());
    succeed(store, group, successor, scope, applied)
}

fn succeed(
    store: &Store,
    group: u32,
    successor: &Successor,
    scope: Scope,
    applied: Applied,
) -> Result<(), EngineError> {
    store
        .succeed(group, successor, scope, applied, &[])
        .map_err(|e| store_error(&e))
}

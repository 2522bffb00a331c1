//! A cluster has lost the majority of its voters for good: what one survivor has left begins another cluster.
//!
//! SAFETY: nothing is lost that the survivor holds.
//! Claim:   the new state is what the survivor's logs say to their last entries, of all shards that it has a replica of.
//! Why:     what its store has applied is copied, and all entries behind it are evaluated upon that, whether they are
//!          known to be committed or not: the lost majority may have confirmed any of them.
//! Rests:   the caller names the snapshots that have arrived and were not installed, if they go beyond the log of their group.
//! Checked: tests/engine/recover.rs; test/cli/recover.test.ts.
//!
//! SAFETY: the survivor stays a member of its old cluster, until another folder takes its place.
//! Claim:   whoever gives up, or is interrupted, can start it as before.
//! Why:     an entry that is not committed may still be replaced in the old cluster, so it is applied in the store of a
//!          new folder (`succession`), and not in the old one.
//! Checked: the same.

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

/// Of rows at once.
const PIECE_BYTES: usize = 4 * 1024 * 1024;

/// Makes a folder for a new cluster out of all that `survivor` holds, with `conf` as its membership. It takes the place
/// of the survivor's folder when that is opened the next time. Returns where the old data are kept then. Blocks.
///
/// `snapshots`: those of the survivor that go beyond the log of their group. Folder, replica and founders of `options` are ignored.
///
/// @throws ERAFT_CONFIG, ERAFT_DATA_DAMAGED, ERAFT_CANNOT_APPLY, ERAFT_IO, ERAFT_DISK_FULL: nothing was changed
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
            return Ok(kept); // an interrupted call has come so far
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
        origin[..8].fill(0); // the first half of the founders stays: it tells what kind of cluster this is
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

/// What the survivor has of one shard.
struct Shard {
    group: u32,
    scope: Scope,
    /// A snapshot that goes beyond all else that there is of it.
    arrived: Option<Reader>,
}

/// In the order of their keys; of two that begin at the same one, the older one first: the other has taken the keys from it.
fn shards(core: &Core, snapshots: &[SnapshotId]) -> Result<Vec<Shard>, EngineError> {
    let mut shards = Vec::new();
    for id in snapshots {
        let found = core.snapshots.catalog.lock().find(id).cloned();
        let Some(found) = found else {
            return Err(EngineError::bad_request("there is no such snapshot"));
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
        groups.push(DEFAULT_GROUP); // the log may have everything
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

/// Puts all of the shard into a store, as a group of the same number. Splits that its log still holds make further ones there.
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

/// What is applied.
fn copy(core: &Core, store: &Store, group: u32, successor: &Successor) -> Result<(), EngineError> {
    let Some(mut export) = core.store.export(group) else {
        let (scope, applied) = (Scope::default(), Applied::default());
        return succeed(store, group, successor, scope, applied); // the log has everything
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

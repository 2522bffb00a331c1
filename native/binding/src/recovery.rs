//! Unsafe recovery. ts/embed/recovery.ts shows the order of the calls.

use std::path::Path;
use std::sync::Arc;

use eraft_core::engine::{self, DirLock, Engine, EngineError, Hex, RecoverySource, SurvivingState};
use eraft_core::store::KeyRange;
use eraft_core::sys::RealFileSystem;
use napi::bindgen_prelude::{AsyncTask, Uint8Array, Uint8ArraySlice, Uint32Array};
use napi_derive::napi;

use crate::convert::{Result, to_js_number, to_u64};
use crate::options::EngineOptions;
use crate::tasks::Blocking;

/// Keeps nodes from starting in a data directory, without changing it.
#[napi]
pub struct DirectoryLock(Option<DirLock>);

#[napi]
impl DirectoryLock {
    /// Throws ERAFT_DATA_LOCKED, ERAFT_IO, or ERAFT_DATA_MISSING if `dir` is not a data directory.
    #[napi(constructor, catch_unwind)]
    pub fn new(dir: String) -> Result<Self> {
        Ok(Self(Some(engine::lock_survivor(Path::new(&dir))?)))
    }

    #[napi(catch_unwind)]
    pub fn release(&mut self) {
        self.0 = None;
    }
}

/// The client keys from `first` up to but excluding `end`, as of the log entry at `index`. An empty
/// bound is unbounded.
#[napi(object)]
pub struct EngineKeysAtIndex {
    pub first: Uint8Array,
    pub end: Uint8Array,
    pub index: f64,
}

impl From<(u64, KeyRange)> for EngineKeysAtIndex {
    fn from((index, KeyRange { start, end, .. }): (u64, KeyRange)) -> Self {
        Self {
            first: Uint8Array::new(start),
            end: Uint8Array::new(end),
            index: to_js_number(index),
        }
    }
}

/// The state that a replica reaches by applying all entries that it can, committed or not.
#[napi(object)]
pub struct EngineSurvivingState {
    pub group: u32,
    pub index: f64,
    pub term: f64,
    pub revision: f64,
    /// 32 hexadecimal digits. Absent until the group has the entry that carries it.
    pub cluster_id: Option<String>,
    /// Absent if the group then has only system keys.
    pub keys: Option<EngineKeysAtIndex>,
    /// The keys that unapplied splits hand to new shards, as of the entry before each split.
    pub split_off: Vec<EngineKeysAtIndex>,
    /// The checksum of each entry in the log, applied or not.
    pub checksums: Uint32Array,
}

impl From<SurvivingState> for EngineSurvivingState {
    fn from(state: SurvivingState) -> Self {
        Self {
            group: state.group,
            index: to_js_number(state.index),
            term: to_js_number(state.term),
            revision: to_js_number(state.revision),
            cluster_id: state.cluster_id.map(|id| Hex(&id).to_string()),
            keys: (!state.key_range.system).then(|| (state.index, state.key_range).into()),
            split_off: state.split_off.into_iter().map(Into::into).collect(),
            checksums: Uint32Array::new(state.checksums),
        }
    }
}

/// A part of the new cluster's data: the state of one replica at the log index `index`.
#[napi(object)]
pub struct EngineRecoverySource {
    /// The `Engine.token` of an open copy of the replica's data directory.
    pub token: u32,
    pub group: u32,
    pub index: f64,
    /// The client keys to take. Both are absent for the meta group's own rows, such as the users.
    pub first: Option<Uint8Array>,
    pub end: Option<Uint8Array>,
}

impl EngineRecoverySource {
    fn into_core(self) -> Result<RecoverySource> {
        Ok(RecoverySource {
            engine: find_engine(self.token)?,
            group: self.group,
            index: to_u64("index", self.index)?,
            key_range: KeyRange {
                system: self.first.is_none(),
                start: self.first.as_deref().unwrap_or_default().to_vec(),
                end: self.end.as_deref().unwrap_or_default().to_vec(),
            },
        })
    }
}

fn find_engine(token: u32) -> Result<Arc<Engine>> {
    Ok(Engine::find(token).ok_or_else(EngineError::closed)?)
}

/// Returns the state of each replica that has one, and whose rows can all be read. `token` is the
/// `Engine.token` of an open copy of a data directory.
#[napi(catch_unwind, ts_return_type = "Promise<EngineSurvivingState[]>")]
pub fn surviving_states(token: u32) -> Result<AsyncTask<Blocking<Vec<EngineSurvivingState>>>> {
    let copy = find_engine(token)?;
    Ok(Blocking::spawn(move || {
        let states = engine::surviving_states(&copy)?;
        Ok(states.into_iter().map(Into::into).collect())
    }))
}

/// Replaces the contents of `options.dir`, whose `DirectoryLock` the caller holds, by those of a
/// new cluster with the Raft configuration `conf`. Resolves with the path of the old contents.
///
/// The fields of `options` that identify a node and its cluster are ignored.
#[napi(catch_unwind, ts_return_type = "Promise<string>")]
pub fn recover_data_dir(
    sources: Vec<EngineRecoverySource>,
    last_revision: f64,
    conf: Uint8ArraySlice<'_>,
    options: EngineOptions,
) -> Result<AsyncTask<Blocking<String>>> {
    let sources = sources.into_iter().map(EngineRecoverySource::into_core);
    let sources = sources.collect::<Result<Vec<_>>>()?;
    let last_revision = to_u64("lastRevision", last_revision)?;
    let (conf, options) = (conf.to_vec(), options.into_core()?);
    Ok(Blocking::spawn(move || {
        let dir = options.dir.clone();
        let old_data_dir = engine::recover_data_dir(&sources, last_revision, conf, options)?;
        engine::complete_dir_swap(&RealFileSystem, &dir)?;
        Ok(old_data_dir.display().to_string())
    }))
}

//! The `Engine` methods for snapshots, backups, restore and unsafe recovery. A method that takes a
//! `tag`, a request id that the caller chooses, is asynchronous: its response arrives through
//! `takeResponses` with that tag.

use std::path::PathBuf;

use eraft_core::engine::{ErrorCode, SnapshotInfo, parse_id};
use eraft_core::snapshot::{Announcement, SnapshotId};
use eraft_core::store::Deadlines;
use napi::Result;
use napi::bindgen_prelude::{AsyncTask, Uint8Array, Uint8ArraySlice};
use napi_derive::napi;

use crate::convert::{JsResult, bad_request, input_slice, to_js_error, to_js_number, to_u64};
use crate::engine::Engine;
use crate::options::EngineOptions;
use crate::tasks::{InspectTask, RecoverTask, RestoreTask};

/// A complete snapshot in the data directory.
#[napi(object)]
pub struct EngineSnapshot {
    /// A random id, as 32 hexadecimal digits.
    pub id: String,
    pub index: f64,
    pub term: f64,
    /// The number of chunks to transfer. The file's header and trailer count as one chunk each.
    /// (The core crate calls these units *parts*.)
    pub chunks: u32,
    /// The size of the whole file.
    pub bytes: f64,
    /// The log time at the last entry included, in milliseconds. Log time is a clock that the
    /// leader stores in each entry.
    pub time: f64,
    /// The lowest revision (a per-group command counter, as in etcd) that the next entry may use.
    pub next_revision: f64,
    pub conf_index: f64,
    /// The encoded Raft configuration as of the log index `confIndex`. Empty if none was saved.
    pub conf: Uint8Array,
    /// The key range is `start..end`. An empty bound is unbounded.
    pub start: Uint8Array,
    pub end: Uint8Array,
    /// True if the range holds cluster metadata instead of client keys.
    pub system: bool,
}

impl From<SnapshotInfo> for EngineSnapshot {
    fn from(info: SnapshotInfo) -> EngineSnapshot {
        EngineSnapshot {
            id: info.id.iter().map(|byte| format!("{byte:02x}")).collect(),
            index: to_js_number(info.index),
            term: to_js_number(info.term),
            chunks: info.part_count,
            bytes: to_js_number(info.bytes),
            time: to_js_number(info.time),
            next_revision: to_js_number(info.next_revision),
            conf_index: to_js_number(info.conf_index),
            conf: Uint8Array::new(info.conf),
            start: Uint8Array::new(info.key_range.start),
            end: Uint8Array::new(info.key_range.end),
            system: info.key_range.system,
        }
    }
}

fn parse_snapshot_id(text: &str) -> JsResult<SnapshotId> {
    parse_id(text).ok_or_else(|| {
        bad_request(format!(
            "invalid snapshot id '{text}': expected 32 hexadecimal digits"
        ))
    })
}

#[napi]
impl Engine {
    /// Creates a snapshot of the applied state in the background. An empty response with `tag`
    /// arrives when it is durable, or immediately if the latest snapshot is up to date.
    #[napi(catch_unwind)]
    pub fn create_snapshot(&self, group: u32, tag: u32) -> Result<(), ErrorCode> {
        self.handle.create_snapshot(group, tag).map_err(to_js_error)
    }

    /// Writes the applied state to a snapshot file that is kept for the operator. The response with
    /// `tag` is the file's path within the data directory.
    #[napi(catch_unwind)]
    pub fn archive_state(&self, group: u32, tag: u32) -> Result<(), ErrorCode> {
        self.handle.archive_state(group, tag).map_err(to_js_error)
    }

    /// Starts a digest of the group's applied state. Returns the applied index that it describes.
    #[napi(catch_unwind)]
    pub fn start_digest(&self, group: u32) -> Result<f64, ErrorCode> {
        let index = self.handle.start_digest(group).map_err(to_js_error)?;
        Ok(to_js_number(index))
    }

    /// Performs one step of the group's digest in the background. The response with `tag` is the
    /// digest, or is empty if more steps remain.
    #[napi(catch_unwind)]
    pub fn advance_digest(&self, group: u32, tag: u32) -> Result<(), ErrorCode> {
        self.handle.advance_digest(group, tag).map_err(to_js_error)
    }

    /// Ends the group's digest, which keeps RocksDB from discarding overwritten data until then.
    #[napi(catch_unwind)]
    pub fn stop_digest(&self, group: u32) -> Result<(), ErrorCode> {
        self.handle.stop_digest(group).map_err(to_js_error)
    }

    /// Opens a stream that reads the group's data for a backup. It reads from `crossShardId`, a
    /// cross-shard snapshot (a point-in-time view of several shards), or from the applied state if
    /// that id is 0. Nothing is written to disk. The response with `tag` is the stream's id as a
    /// u32.
    #[napi(catch_unwind)]
    pub fn open_stream(&self, group: u32, cross_shard_id: f64, tag: u32) -> Result<(), ErrorCode> {
        self.handle
            .open_stream(group, to_u64("crossShardId", cross_shard_id)?, tag)
            .map_err(to_js_error)
    }

    /// Requests the stream's next bytes, which arrive with `tag`. An empty response marks the end.
    #[napi(catch_unwind)]
    pub fn read_stream(&self, stream: u32, tag: u32) -> Result<(), ErrorCode> {
        self.handle.read_stream(stream, tag).map_err(to_js_error)
    }

    /// Closes a stream. An open stream keeps RocksDB from discarding overwritten data.
    #[napi(catch_unwind)]
    pub fn close_stream(&self, stream: u32) -> Result<(), ErrorCode> {
        self.handle.close_stream(stream).map_err(to_js_error)
    }

    /// Returns the snapshot that the group created or received most recently, or null if there is
    /// none. Allocates a JavaScript object.
    #[napi(catch_unwind)]
    pub fn latest_snapshot(&self, group: u32) -> Result<Option<EngineSnapshot>, ErrorCode> {
        let latest = self.handle.latest_snapshot(group).map_err(to_js_error)?;
        Ok(latest.map(EngineSnapshot::from))
    }

    /// Protects a snapshot from deletion until a matching `releaseSnapshot`. Holds are counted.
    /// Returns false if the snapshot no longer exists.
    #[napi(catch_unwind)]
    pub fn hold_snapshot(&self, id: String) -> Result<bool, ErrorCode> {
        self.handle
            .hold_snapshot(&parse_snapshot_id(&id)?)
            .map_err(to_js_error)
    }

    #[napi(catch_unwind)]
    pub fn release_snapshot(&self, id: String) -> Result<(), ErrorCode> {
        self.handle
            .release_snapshot(&parse_snapshot_id(&id)?)
            .map_err(to_js_error)
    }

    /// Reads one chunk of a snapshot and verifies its checksum. The bytes arrive through
    /// `takeResponses` with `tag`.
    #[napi(catch_unwind)]
    pub fn read_snapshot(&self, id: String, chunk: u32, tag: u32) -> Result<(), ErrorCode> {
        self.handle
            .read_snapshot_part(&parse_snapshot_id(&id)?, chunk, tag)
            .map_err(to_js_error)
    }

    /// Starts or resumes receiving a snapshot. The response with `tag` is the number of the next
    /// chunk that this node needs, as a u32. It equals `chunks` once the snapshot is complete and
    /// durable.
    #[napi(catch_unwind)]
    #[allow(clippy::too_many_arguments)] // passing an object would be slower
    pub fn receive_snapshot(
        &self,
        group: u32,
        index: f64,
        term: f64,
        id: String,
        chunks: u32,
        bytes: f64,
        tag: u32,
    ) -> Result<(), ErrorCode> {
        let announcement = Announcement {
            index: to_u64("index", index)?,
            term: to_u64("term", term)?,
            id: parse_snapshot_id(&id)?,
            part_count: chunks,
            bytes: to_u64("bytes", bytes)?,
        };
        self.handle
            .receive_snapshot(group, announcement, tag)
            .map_err(to_js_error)
    }

    /// Copies buffer[start..end) as one chunk of the snapshot that the group is receiving. The
    /// chunk is verified before it is written. Responds like `receiveSnapshot`.
    #[napi(catch_unwind)]
    #[allow(clippy::too_many_arguments)] // passing an object would be slower
    pub fn receive_chunk(
        &self,
        group: u32,
        chunk: u32,
        buffer: Uint8ArraySlice<'_>,
        start: u32,
        end: u32,
        tag: u32,
    ) -> Result<(), ErrorCode> {
        self.handle
            .receive_part(group, chunk, input_slice(&buffer, start, end)?, tag)
            .map_err(to_js_error)
    }

    /// Replaces the group's log and state with a received snapshot. An empty response with `tag`
    /// arrives when the install is durable. If `conf` is not empty, it and `confIndex` are recorded
    /// instead of the snapshot's configuration.
    #[napi(catch_unwind)]
    pub fn install_snapshot(
        &self,
        group: u32,
        index: f64,
        term: f64,
        conf_index: f64,
        conf: Uint8ArraySlice<'_>,
        tag: u32,
    ) -> Result<(), ErrorCode> {
        let conf = match conf.is_empty() {
            true => None,
            false => Some((to_u64("confIndex", conf_index)?, conf.to_vec())),
        };
        self.handle
            .install_snapshot(
                group,
                to_u64("index", index)?,
                to_u64("term", term)?,
                conf,
                tag,
            )
            .map_err(to_js_error)
    }

    /// Restores the backup `file` into `options.dir`, which must be missing or empty, for a new
    /// cluster with the configuration `conf`. Keys keep their deadlines, or with
    /// `keepRemainingTtls` the time that they had left.
    ///
    /// Rejects with ERAFT_DATA_DAMAGED or ERAFT_DATA_VERSION for an unusable file, ERAFT_CONFIG for
    /// a directory that is not empty, ERAFT_IO or ERAFT_DISK_FULL.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn restore(
        file: String,
        conf: Uint8ArraySlice<'_>,
        options: EngineOptions,
        keep_remaining_ttls: bool,
    ) -> Result<AsyncTask<RestoreTask>, ErrorCode> {
        Ok(AsyncTask::new(RestoreTask {
            file: PathBuf::from(file),
            conf: conf.to_vec(),
            deadlines: match keep_remaining_ttls {
                true => Deadlines::Remaining,
                false => Deadlines::Absolute,
            },
            options: Some(options.into_core()?),
        }))
    }

    /// Unsafe recovery, for a cluster that has lost its quorum permanently: builds the data
    /// directory of a new cluster, with the Raft configuration `conf`, from all data of a surviving
    /// node, committed or not. `token` is the `Engine.token` of that node's open engine. The new
    /// directory replaces the old one at the next start. Resolves with the path at which the old
    /// one will be kept.
    ///
    /// `snapshots` lists the ids of the engine's snapshots that are ahead of their group's log, and
    /// so hold newer data. The fields of `options` that name a directory or identify a node and its
    /// cluster are ignored.
    ///
    /// Rejects with ERAFT_CONFIG, ERAFT_DATA_DAMAGED, ERAFT_CANNOT_APPLY, ERAFT_IO or
    /// ERAFT_DISK_FULL; nothing is changed then.
    #[napi(catch_unwind, ts_return_type = "Promise<string>")]
    pub fn recover(
        token: u32,
        snapshots: Vec<String>,
        conf: Uint8ArraySlice<'_>,
        options: EngineOptions,
    ) -> Result<AsyncTask<RecoverTask>, ErrorCode> {
        let snapshots = snapshots.iter().map(|id| parse_snapshot_id(id));
        Ok(AsyncTask::new(RecoverTask {
            token,
            snapshots: snapshots.collect::<JsResult<_>>()?,
            conf: conf.to_vec(),
            options: Some(options.into_core()?),
        }))
    }

    /// Describes a snapshot, a log directory or a data directory as a JSON object, without changing
    /// it.
    ///
    /// Rejects with ERAFT_DATA_DAMAGED, ERAFT_DATA_VERSION, ERAFT_IO, or ERAFT_CONFIG if the path
    /// is none of these kinds.
    #[napi(catch_unwind, ts_return_type = "Promise<string>")]
    pub fn inspect_files(path: String) -> AsyncTask<InspectTask> {
        AsyncTask::new(InspectTask {
            path: PathBuf::from(path),
        })
    }
}

//! `EngineOptions` and its validation.

use std::path::PathBuf;

use eraft_core::engine::{Compression, EngineError, ErrorCode, Options, parse_id};
use napi_derive::napi;

use crate::convert::{Exception, Result, to_u64};

/// The options of `Engine.open`. Sizes are in bytes. The defaults of required fields are in
/// ts/storage/options.ts.
#[napi(object)]
pub struct EngineOptions {
    /// The data directory, created if missing.
    pub dir: String,
    /// From 1 to 2^32 - 1. If absent, the id stored in the directory is used, so the directory
    /// must have been opened before.
    #[napi(ts_type = "number | undefined")]
    pub node_id: Option<u32>,
    /// The unique id to give a new data directory, as 16 hexadecimal digits. Default: derived from
    /// `entropy`.
    #[napi(ts_type = "string | undefined")]
    pub directory_id: Option<String>,
    /// A hash of the cluster's name and initial members, as 32 hexadecimal digits. Default: the
    /// stored value or, for a new directory, one derived from `entropy`.
    #[napi(ts_type = "string | undefined")]
    pub bootstrap_id: Option<String>,
    /// 64 random hexadecimal digits, new at each start. They seed the ids that the engine
    /// generates.
    pub entropy: String,
    /// In 'stepped' mode, which the simulator uses, no threads are started and the caller drives
    /// all work through `Engine.step`.
    #[napi(ts_type = "'threads' | 'stepped'")]
    pub mode: String,
    /// The name of an in-memory disk, for the simulator. Default: the real file system.
    #[napi(ts_type = "string | undefined")]
    pub memory_disk: Option<String>,
    /// Whether to reject a directory that has no database yet, instead of creating one.
    pub must_exist: bool,
    /// Whether to open a directory whose store is too damaged to open, so that peers can rebuild it.
    pub rebuild_store: bool,
    /// Whether to open a directory that has lost part of its log. See `EngineGroup.damaged`.
    pub salvage_log: bool,
    /// The maximum size of a WAL file (a segment).
    pub segment_bytes: f64,
    /// The bytes of recent log entries that the WAL keeps in memory.
    pub tail_bytes: f64,
    /// The size limit of a frame, the WAL's checksummed unit of writing.
    pub frame_bytes_max: f64,
    pub direct_io: bool,
    /// How long the WAL thread busy-polls for new work before it sleeps.
    pub poll_micros: f64,
    /// The total size of the read caches: RocksDB's block cache and a cache of recently read
    /// values.
    pub cache_bytes: f64,
    pub memtable_bytes: f64,
    /// The number of files that RocksDB may keep open.
    pub store_files_max: i32,
    pub read_threads: u32,
    /// The largest RocksDB write that may run on the JavaScript thread instead of the background
    /// thread that applies committed entries.
    pub inline_bytes_max: f64,
    /// New log entries are rejected while more WAL bytes than this are not yet durable.
    pub queue_bytes_max: f64,
    /// Applying entries pauses while this many bytes of their results wait for JavaScript to
    /// collect them.
    pub results_bytes_max: f64,
    /// Asynchronous reads are rejected while the responses that are in progress or not yet
    /// collected by JavaScript total this size.
    pub responses_bytes_max: f64,
    /// RocksDB is flushed after this many applied log bytes, so that the log can be compacted.
    pub flush_log_bytes: f64,
    /// Maximum number of RocksDB snapshots that scans may pin at a time.
    pub read_snapshots_max: u32,
    /// A scan's RocksDB snapshot is released after this time without use.
    pub read_snapshot_idle_ms: f64,
}

fn config_error(text: String) -> Exception {
    EngineError::new(ErrorCode::Config, text).into()
}

impl EngineOptions {
    pub fn into_core(self) -> Result<Options> {
        let to_usize = |name: &str, value: f64| to_u64(name, value).map(|bytes| bytes as usize);
        let directory_id = self.directory_id.map(|id| parse_hex("directoryId", &id));
        let bootstrap_id = self.bootstrap_id.map(|id| parse_hex("bootstrapId", &id));
        let stepped = match self.mode.as_str() {
            "threads" => false,
            "stepped" => true,
            other => {
                return Err(config_error(format!(
                    "mode must be 'threads' or 'stepped', got '{other}'"
                )));
            }
        };
        Ok(Options {
            dir: PathBuf::from(self.dir),
            node_id: self.node_id,
            directory_id: directory_id.transpose()?.map(u64::from_be_bytes),
            bootstrap_id: bootstrap_id.transpose()?,
            entropy: parse_hex("entropy", &self.entropy)?,
            stepped,
            memory_disk: self.memory_disk,
            must_exist: self.must_exist,
            rebuild_store: self.rebuild_store,
            salvage_log: self.salvage_log,
            segment_bytes: to_u64("segmentBytes", self.segment_bytes)?,
            tail_bytes: to_usize("tailBytes", self.tail_bytes)?,
            frame_bytes_max: to_usize("frameBytesMax", self.frame_bytes_max)?,
            direct_io: self.direct_io,
            poll_micros: to_u64("pollMicros", self.poll_micros)?,
            cache_bytes: to_usize("cacheBytes", self.cache_bytes)?,
            memtable_bytes: to_usize("memtableBytes", self.memtable_bytes)?,
            compression: Compression::Lz4,
            store_files_max: self.store_files_max,
            read_threads: self.read_threads as usize,
            inline_bytes_max: to_usize("inlineBytesMax", self.inline_bytes_max)?,
            queue_bytes_max: to_u64("queueBytesMax", self.queue_bytes_max)?,
            results_bytes_max: to_usize("resultsBytesMax", self.results_bytes_max)?,
            responses_bytes_max: to_usize("responsesBytesMax", self.responses_bytes_max)?,
            flush_log_bytes: to_u64("flushLogBytes", self.flush_log_bytes)?,
            read_snapshots_max: self.read_snapshots_max as usize,
            read_snapshot_idle_ms: to_u64("readSnapshotIdleMs", self.read_snapshot_idle_ms)?,
        })
    }
}

fn parse_hex<const N: usize>(name: &str, text: &str) -> Result<[u8; N]> {
    let message = || format!("{name} must be {} hexadecimal digits, got '{text}'", 2 * N);
    parse_id(text).ok_or_else(|| config_error(message()))
}

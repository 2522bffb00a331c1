//! The options of `Engine::open`. There are no defaults here: they are defined and documented in
//! TypeScript.

use std::path::PathBuf;

use super::error::{EngineError, ErrorCode};
use crate::bytes::u64_at;

pub use crate::store::Compression;

#[derive(Clone)]
pub struct Options {
    /// The data directory, created if missing. With `memory_disk`, a path on that disk.
    pub dir: PathBuf,
    /// From 1 to 2^32 - 1, or `None` to use the id stored in the directory, which must then already
    /// be formatted (initialized by an earlier start).
    pub node_id: Option<u32>,
    /// The id to give the data directory when it is formatted. Peers use it to tell this directory
    /// from all others. `None` derives it from `entropy`.
    pub directory_id: Option<u64>,
    /// A hash of the cluster name and the initial cluster's node ids; only nodes with the same
    /// value can form a cluster. `None` accepts the stored value, or derives one from `entropy`
    /// when formatting.
    pub bootstrap_id: Option<[u8; 16]>,
    /// Random bytes, new at each start. They seed generated ids, and the salt that tells new WAL
    /// data from stale bytes in a reused file.
    pub entropy: [u8; 32],
    /// If true, no threads are started and all work happens in `EngineHandle::step`. The simulator
    /// uses this.
    pub stepped: bool,
    /// The name of an in-memory disk to use instead of the real file system.
    pub memory_disk: Option<String>,
    /// Whether to reject a directory that has no identity file, instead of formatting it.
    pub must_exist: bool,
    /// Whether to open a directory whose store is too damaged to open, so that peers can rebuild
    /// it. See `DamageRecord::missing`.
    pub rebuild_store: bool,
    /// Whether to open a directory that has lost part of its log, for unsafe recovery. See
    /// `salvage.rs`. No incarnation is recorded, so no node may run with this option.
    pub salvage_log: bool,
    /// The size of a full WAL file.
    pub segment_bytes: u64,
    /// The bytes of recent log entries that the WAL keeps in memory.
    pub tail_bytes: usize,
    /// The size limit of a frame, the WAL's checksummed unit of writing.
    pub frame_bytes_max: usize,
    /// Whether the WAL's writes bypass the page cache.
    pub direct_io: bool,
    /// How long the WAL thread busy-polls for new work before it sleeps.
    pub poll_micros: u64,
    /// The total size of RocksDB's block cache and the cache of recently read values.
    pub cache_bytes: usize,
    pub memtable_bytes: usize,
    pub compression: Compression,
    /// The number of files that RocksDB may keep open.
    pub store_files_max: i32,
    /// The number of threads that serve reads from disk. Must be at least 1, unless `stepped` is
    /// set.
    pub read_threads: usize,
    /// Limits the apply work that runs *inline*, on the calling JavaScript thread instead of the
    /// apply thread. Applying has two steps: executing entries in memory, and writing their effects
    /// to RocksDB. The RocksDB write runs inline up to this many bytes. Execution is cheaper, and
    /// runs inline up to `EXECUTE_INLINE_FACTOR` times as many. With zero, nothing runs inline.
    pub inline_bytes_max: usize,
    /// `EngineHandle::submit` rejects log entries while more WAL bytes than this are unsynced.
    pub queue_bytes_max: u64,
    /// Applying pauses while this many bytes of results (the outcomes of write commands) are
    /// waiting for a JavaScript thread to fetch them.
    pub results_bytes_max: usize,
    /// A JavaScript thread's new reads are rejected while its pending reads, and the responses that
    /// it has not fetched yet, add up to this many bytes.
    pub responses_bytes_max: usize,
    /// RocksDB is flushed each time this many bytes of log entries have been applied, so that the
    /// Raft log can be compacted.
    pub flush_log_bytes: u64,
    /// Maximum number of RocksDB snapshots that scans may pin at a time.
    pub read_snapshots_max: usize,
    /// A RocksDB snapshot that a scan has pinned is released after being unused for this time.
    pub read_snapshot_idle_ms: u64,
}

impl Options {
    /// Returns 16 random bytes, the same on every call until the next start. They are bytes 0..16
    /// of `entropy`. `new_directory_id` uses bytes 16..24, and `entropy_seed` bytes 24..32.
    pub(crate) fn random_id(&self) -> [u8; 16] {
        self.entropy[..16].try_into().expect("16 bytes")
    }

    /// Returns the directory id for a directory that is being formatted. It is never 0.
    pub(crate) fn new_directory_id(&self) -> u64 {
        self.directory_id
            .unwrap_or(u64_at(&self.entropy, 16))
            .max(1)
    }

    /// Returns a random number, the same on every call until the next start.
    pub(crate) fn entropy_seed(&self) -> u64 {
        u64_at(&self.entropy, 24)
    }

    /// Returns the seed of snapshot ids, which is made of the same bytes as `random_id`.
    pub(crate) fn snapshot_id_seed(&self) -> [u64; 2] {
        [u64_at(&self.entropy, 8), u64_at(&self.entropy, 0)]
    }
}

pub(super) fn validate_options(options: &Options) -> Result<(), EngineError> {
    let message = if !options.stepped && options.read_threads == 0 {
        "readThreads must be at least 1"
    } else if options.node_id == Some(0) {
        "nodeId must be at least 1"
    } else if options.read_threads > 64 {
        "readThreads must be at most 64"
    } else if options.queue_bytes_max == 0 {
        "queueBytesMax must be positive"
    } else if options.results_bytes_max == 0 {
        "resultsBytesMax must be positive"
    } else if options.responses_bytes_max == 0 {
        "responsesBytesMax must be positive"
    } else if options.flush_log_bytes == 0 {
        "flushLogBytes must be positive"
    } else {
        return Ok(());
    };
    Err(EngineError::new(ErrorCode::Config, message))
}

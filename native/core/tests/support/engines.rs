//! Default options for a storage engine (a node's WAL and RocksDB store), and helpers to check the
//! errors and bytes that it returns.

use std::path::Path;

use eraft_core::engine::{Cause, Compression, EngineError, ErrorCode, Options};

pub const MIB: usize = 1 << 20;
/// Only nodes with the same bootstrap id can form a cluster, like etcd's initial cluster token.
pub const BOOTSTRAP_ID: [u8; 16] = [7; 16];
/// The thread that asks the engine to apply log entries writes their changes to RocksDB itself if
/// they total at most this size. Larger writes go to a background thread, the *apply thread*.
pub const CALLING_THREAD_WRITE_BYTES_MAX: usize = 4096;

/// Returns options with small sizes for a *stepped* engine: it has no background threads, and works
/// only when the test calls `step`. `memory_disk` names an in-memory disk; without it the engine
/// uses `dir` on the real file system.
pub fn default_options(dir: &Path, memory_disk: Option<&str>) -> Options {
    Options {
        dir: dir.to_path_buf(),
        node_id: Some(1),
        // Peers use this id to tell the node's data directory from all others.
        directory_id: None,
        bootstrap_id: Some(BOOTSTRAP_ID),
        // The source of the engine's random choices. It is fixed, so that runs are repeatable.
        entropy: [3; 32],
        stepped: true,
        memory_disk: memory_disk.map(str::to_owned),
        // If true, a directory without an identity file is rejected instead of initialized.
        must_exist: false,
        // If true, the engine records an id for each start. Peers can then detect that the
        // directory was replaced by an older copy.
        rebuild_store: false,
        salvage_log: false,
        // The size of one WAL file.
        segment_bytes: 64 * 1024,
        // The size of the WAL's cache of recent entries.
        tail_bytes: 64 * 1024,
        // The maximum size of one WAL write.
        frame_bytes_max: 16 * 1024,
        direct_io: false,
        // How long the WAL thread spins before it sleeps.
        poll_micros: 0,
        // RocksDB's block cache and the row cache together.
        cache_bytes: MIB,
        memtable_bytes: 4 * MIB,
        compression: Compression::None,
        // How many files RocksDB may keep open.
        store_files_max: 1024,
        // Has no effect unless a test turns `stepped` off.
        read_threads: 1,
        inline_bytes_max: CALLING_THREAD_WRITE_BYTES_MAX,
        // New entries are rejected while more WAL bytes than this are unsynced.
        queue_bytes_max: MIB as u64,
        // Applying pauses while this many bytes of replies to writes wait for the caller.
        results_bytes_max: MIB,
        // New reads are rejected while this many bytes of reads and their responses are pending.
        responses_bytes_max: MIB,
        // RocksDB is flushed at the latest when this many bytes of entries have been applied.
        flush_log_bytes: MIB as u64,
        // Scans may keep this many RocksDB snapshots open. An unused one is closed after the idle
        // time.
        read_snapshots_max: 8,
        read_snapshot_idle_ms: 1_000,
    }
}

/// Returns the error code of `outcome`. Panics if it is `Ok`.
pub fn error_code<T>(outcome: Result<T, EngineError>) -> ErrorCode {
    match outcome {
        Ok(_) => panic!("expected an error"),
        Err(error) => error.code,
    }
}

/// Asserts the code and the cause of an error.
#[track_caller]
pub fn assert_error(error: &EngineError, code: ErrorCode, cause: Cause) {
    assert_eq!((error.code, &error.cause), (code, &Some(cause)), "{error}");
}

pub fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(*bytes[offset..].first_chunk().unwrap())
}

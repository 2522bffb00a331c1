//! Default options and basic calls for a storage engine, which is a node's WAL and RocksDB store.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use eraft_core::engine::{
    Cause, Compression, EngineError, EngineHandle, ErrorCode, Options, RESPONSE_HEADER_BYTES,
};

pub const MIB: usize = 1 << 20;
/// Only nodes with the same bootstrap id can form a cluster, like etcd's initial cluster token.
pub const BOOTSTRAP_ID: [u8; 16] = [7; 16];
const GENERATE_A_RANDOM_ID: u64 = 0;

/// Returns options with small sizes for a *stepped* engine: it has no background threads, and works
/// only when the test calls `step`. `memory` names an in-memory disk; without it the engine uses
/// `dir` on the real file system.
pub fn options(dir: &Path, memory: Option<&str>) -> Options {
    Options {
        dir: dir.to_path_buf(),
        node_id: 1,
        directory_id: GENERATE_A_RANDOM_ID,
        bootstrap_id: Some(BOOTSTRAP_ID),
        // Stands in for random bytes, so that runs are repeatable.
        entropy: [3; 32],
        stepped: true,
        memory_disk: memory.map(str::to_owned),
        must_exist: false,
        // If true, the engine records an id for each start. Peers can then detect that the
        // directory was replaced by an older copy.
        track_incarnations: false,
        // If true, a corrupted WAL is truncated instead of rejected.
        repair: false,
        segment_bytes: 64 * 1024,
        // The size of the WAL's cache of recent entries.
        tail_bytes: 64 * 1024,
        // The maximum size of one WAL write.
        frame_bytes_max: 16 * 1024,
        direct_io: false,
        // How long the WAL thread spins before it sleeps.
        poll_micros: 0,
        cache_bytes: MIB,
        memtable_bytes: 4 * MIB,
        compression: Compression::None,
        store_files_max: 1024,
        read_threads: 1,
        // RocksDB writes up to this size run on the calling thread.
        inline_bytes_max: 4096,
        // The limit for WAL writes that are not yet durable.
        queue_bytes_max: MIB as u64,
        // The limit for replies to applied commands that the caller has not taken yet.
        results_bytes_max: MIB,
        // The same limit for responses to background requests, such as reads from disk.
        responses_bytes_max: MIB,
        // RocksDB is flushed each time this many bytes of entries have been applied.
        flush_log_bytes: MIB as u64,
        // Scans may keep this many RocksDB snapshots open.
        read_snapshots_max: 8,
        read_snapshot_idle_ms: 1_000,
    }
}

/// Returns a disk name that is unique within this process.
pub fn disk_name(test: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("{test}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

pub fn memory_options(name: &str) -> Options {
    options(&PathBuf::from("/data"), Some(name))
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

/// Steps the engine until it has no work left.
pub fn run_until_idle(handle: &EngineHandle) {
    while handle.step().expect("an open engine") {}
}

pub fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(*bytes[offset..].first_chunk().unwrap())
}

/// Takes the queued responses to background requests, as (request id, status, body). A status of 0
/// means success; any other is an error code.
pub fn take_responses(handle: &EngineHandle) -> Vec<(u32, u32, Vec<u8>)> {
    let mut buffer = vec![0; 4 * MIB];
    let length = usize::try_from(handle.take_responses(&mut buffer)).expect("the responses fit");
    let mut remaining = &buffer[..length];
    let mut responses = Vec::new();
    while !remaining.is_empty() {
        let [body_length, request_id, status] = [0, 4, 8].map(|offset| u32_at(remaining, offset));
        let end = RESPONSE_HEADER_BYTES + body_length as usize;
        responses.push((
            request_id,
            status,
            remaining[RESPONSE_HEADER_BYTES..end].to_vec(),
        ));
        // Each response is padded to a multiple of 8 bytes.
        remaining = &remaining[end.next_multiple_of(8)..];
    }
    responses
}

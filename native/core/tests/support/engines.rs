//! Helpers that open a storage engine (a node's WAL and RocksDB store) on an in-memory disk, and
//! use it as the TypeScript Raft code does.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, channel};

use eraft_core::engine::{
    Cause, Compression, Engine, EngineError, EngineHandle, ErrorCode, Notify, Options,
    RESPONSE_HEADER_BYTES, RESULT_HEADER_BYTES, ReadOutcome,
};
use eraft_core::wal::HardState;

use super::batches::{
    Batch, Entry, GROUP, LogBuilder, Reply, decode_read_result, decode_reply, encode_read_batch,
};
use super::waiting::HANG_TIMEOUT;

pub const MIB: usize = 1 << 20;

/// Returns options with small sizes for a *stepped* engine: it has no background threads, and works
/// only when the test calls `step`. `memory` names an in-memory disk; without it the engine uses
/// `dir` on the real file system.
pub fn options(dir: &Path, memory: Option<&str>) -> Options {
    Options {
        dir: dir.to_path_buf(),
        node_id: 1,
        // 0 derives the data directory's id from `entropy`.
        directory_id: 0,
        // Only nodes with the same bootstrap id can form a cluster.
        bootstrap_id: Some([7; 16]),
        // Stands in for random bytes, so that runs are repeatable.
        entropy: [3; 32],
        stepped: true,
        memory_disk: memory.map(str::to_owned),
        must_exist: false,
        // Only a cluster needs this, to notice a directory that was restored from an old copy.
        track_incarnations: false,
        repair: false,
        segment_bytes: 64 * 1024,
        // The size of the WAL's cache of recent entries.
        tail_bytes: 64 * 1024,
        frame_bytes_max: 16 * 1024,
        direct_io: false,
        poll_micros: 0,
        cache_bytes: MIB,
        memtable_bytes: 4 * MIB,
        compression: Compression::None,
        store_files_max: 1024,
        read_threads: 1,
        // RocksDB writes up to this size run on the calling thread.
        inline_bytes_max: 4096,
        queue_bytes_max: MIB as u64,
        results_bytes_max: MIB,
        responses_bytes_max: MIB,
        // RocksDB is flushed each time this many bytes of entries have been applied.
        flush_log_bytes: MIB as u64,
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

/// Opens an engine without a `notify` callback, so the test must poll for completed work.
pub fn open(options: Options) -> Result<EngineHandle, EngineError> {
    EngineHandle::new(Engine::open(options)?, /* notify */ None)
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

/// Returns `GROUP`'s Raft hard state, as the list that `EngineHandle::submit` takes.
pub fn hard_state(term: u64, vote: u64, commit: u64) -> Vec<(u32, HardState)> {
    vec![(GROUP, HardState { term, vote, commit })]
}

/// Submits `batches` to the WAL as the next entry of `log`. Returns the number by which the WAL
/// will report this submission as durable, and the entry's log index.
pub fn submit(
    handle: &EngineHandle,
    log: &mut LogBuilder,
    batches: &[Batch],
) -> Result<(u64, u64), EngineError> {
    let record = log.record(batches);
    Ok((
        handle.submit(&record, /* hard_states */ Vec::new())?,
        log.index,
    ))
}

/// Steps the engine until it has no work left.
pub fn run_until_idle(handle: &EngineHandle) {
    while handle.step().expect("an open engine") {}
}

/// Returns a batch that sets `key-<key>` to `value-<value>`.
pub fn put(key: u64, value: u64) -> Batch {
    Batch::new().put(
        format!("key-{key:04}").as_bytes(),
        format!("value-{value}").as_bytes(),
    )
}

/// Takes the queued results of all applied entries, as (log index, group, one reply per command
/// batch).
pub fn take_results(handle: &EngineHandle) -> Vec<(u64, u32, Vec<Reply>)> {
    let mut buffer = vec![0; 4 * MIB];
    let written = handle.take_results(&mut buffer);
    assert!(written >= 0, "the results do not fit into 4 MiB");
    let mut remaining = &buffer[..written as usize];
    let mut found = Vec::new();
    while !remaining.is_empty() {
        let u64_at = |at: usize| u64::from_le_bytes(remaining[at..at + 8].try_into().unwrap());
        let u32_at = |at: usize| u32::from_le_bytes(remaining[at..at + 4].try_into().unwrap());
        let (index, batch_count, group) = (u64_at(0), u32_at(16), u32_at(24));
        let payload_bytes = u32_at(20) as usize;
        let mut payload = &remaining[RESULT_HEADER_BYTES..RESULT_HEADER_BYTES + payload_bytes];
        let mut replies = Vec::new();
        // Each reply has an 8-byte prefix with its length, and is padded to a multiple of 8 bytes.
        for _ in 0..batch_count {
            let length = u32::from_le_bytes(payload[..4].try_into().unwrap()) as usize;
            replies.push(decode_reply(&payload[8..8 + length]));
            payload = &payload[8 + length.next_multiple_of(8)..];
        }
        assert!(payload.is_empty());
        found.push((index, group, replies));
        remaining = &remaining[RESULT_HEADER_BYTES + payload_bytes..];
    }
    found
}

/// Takes the queued responses to asynchronous requests, as (tag, status, bytes). A tag is the
/// request id that the caller chose.
pub fn take_responses(handle: &EngineHandle) -> Vec<(u32, u32, Vec<u8>)> {
    let mut buffer = vec![0; 4 * MIB];
    let written = handle.take_responses(&mut buffer);
    assert!(written >= 0, "the responses do not fit into 4 MiB");
    let mut remaining = &buffer[..written as usize];
    let mut found = Vec::new();
    while !remaining.is_empty() {
        let u32_at = |at: usize| u32::from_le_bytes(remaining[at..at + 4].try_into().unwrap());
        let length = u32_at(0) as usize;
        let bytes = remaining[RESPONSE_HEADER_BYTES..RESPONSE_HEADER_BYTES + length].to_vec();
        let (tag, status) = (u32_at(4), u32_at(8));
        found.push((tag, status, bytes));
        remaining = &remaining[(RESPONSE_HEADER_BYTES + length).next_multiple_of(8)..];
    }
    found
}

/// Frames a request for `EngineHandle::read`: length, tag, bytes, and padding to a multiple of 8.
pub fn frame(tag: u32, bytes: &[u8]) -> Vec<u8> {
    let mut framed = Vec::new();
    framed.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    framed.extend_from_slice(&tag.to_le_bytes());
    framed.extend_from_slice(bytes);
    framed.resize(framed.len().next_multiple_of(8), 0);
    framed
}

/// Reads keys from memory, and returns the revision and the entries. Panics if the read would need
/// the disk.
pub fn read(handle: &EngineHandle, keys: &[&[u8]]) -> (u64, Vec<Option<Entry>>) {
    let mut buffer = vec![0; MIB];
    // An arbitrary request id, which the response must echo.
    const TAG: u32 = 9;
    let outcome = handle.read(
        GROUP,
        &frame(TAG, &encode_read_batch(keys, /* omit_values */ false)),
        &mut buffer,
    );
    // `Written` counts the bytes put into `buffer`. It is 0 if the read went to the disk instead.
    let Ok(ReadOutcome::Written(bytes)) = outcome else {
        panic!("the read needs a larger buffer: {outcome:?}")
    };
    assert!(bytes > 0, "the keys are not cached");
    let length = u32::from_le_bytes(buffer[..4].try_into().unwrap()) as usize;
    assert_eq!(u32::from_le_bytes(buffer[4..8].try_into().unwrap()), TAG);
    decode_read_result(&buffer[8..8 + length])
}

/// Returns the value of the key that `put(key, _)` writes.
pub fn value(handle: &EngineHandle, key: u64) -> Option<Vec<u8>> {
    let (_, mut entries) = read(handle, &[format!("key-{key:04}").as_bytes()]);
    entries.remove(0).and_then(|entry| entry.value)
}

/// Shuts the engine down cleanly: flushes RocksDB and releases the directory.
pub fn close(handle: EngineHandle) {
    handle.engine().close(/* flush */ true);
}

pub fn threaded_options(name: &str) -> Options {
    Options {
        stepped: false,
        ..memory_options(name)
    }
}

/// Returns a notification callback, and a channel that receives one message per call.
pub fn notify_channel() -> (Notify, Receiver<()>) {
    let (sender, receiver) = channel();
    let sender = Mutex::new(sender);
    let notify = move || {
        let _ = sender.lock().unwrap().send(());
    };
    (Box::new(notify), receiver)
}

/// Waits until `done` returns true. It checks again only after each notification, so a missing
/// notification fails the test.
pub fn wait_notified(handle: &EngineHandle, notifications: &Receiver<()>, done: impl Fn() -> bool) {
    loop {
        // After a notification, the engine sends no further one until it is polled.
        handle.poll();
        if done() {
            return;
        }
        notifications
            .recv_timeout(HANG_TIMEOUT)
            .expect("a notification before the timeout");
    }
}

//! The `Engine` methods for the state machine.
//!
//! Entries are first *executed* in memory, which produces their *results*, and later *applied*:
//! written to RocksDB, where reads see them. A client's write is *acknowledged* after execution, so
//! possibly before reads see it. Work is *inline* if it runs on the calling thread. An asynchronous
//! request takes a `tag`, which its *response* repeats. A *read snapshot* is a pinned RocksDB
//! snapshot. ReadBatch, ResultBatch, ScanPage and the like are FlatBuffers messages.

use eraft_core::engine::{ErrorCode, Hex, ReadOutcome};
use napi::Result;
use napi::bindgen_prelude::{Uint8Array, Uint8ArraySlice};
use napi_derive::napi;

use crate::convert::{
    check_disjoint, input_slice, output_slice, to_js_error, to_js_number, to_u64,
};
use crate::engine::Engine;
use crate::groups::EngineTxnLock;
use crate::objects::EngineDigest;

#[napi]
impl Engine {
    /// Executes the committed, durable entries up to index `to`, and queues their results. Returns
    /// true if this finished inline. If not, the work is queued, and the `onProgress` callback that
    /// was passed to `Engine.open` reports its completion.
    ///
    /// Throws ERAFT_BAD_REQUEST if `to` is not durable on this node.
    #[napi(catch_unwind)]
    pub fn execute(&self, group: u32, to: f64) -> Result<bool, ErrorCode> {
        self.handle
            .execute(group, to_u64("to", to)?)
            .map_err(to_js_error)
    }

    /// Executes the committed, durable entries up to index `to`, and writes them to RocksDB.
    /// Returns true if they are written when the call returns, and false if the work was queued;
    /// `applied` then shows its progress.
    ///
    /// Urgent work runs inline if it is cheap, and otherwise starts at once on the apply thread.
    /// Other work that is queued waits for `startDeferredApply`.
    ///
    /// Throws ERAFT_BAD_REQUEST if `to` is not durable on this node.
    #[napi(catch_unwind)]
    pub fn apply(
        &self,
        group: u32,
        to: f64,
        want_results: bool,
        is_urgent: bool,
    ) -> Result<bool, ErrorCode> {
        let to = to_u64("to", to)?;
        let applied = if is_urgent {
            self.handle.apply(group, to, want_results)
        } else {
            self.handle.apply_deferred(group, to, want_results)
        };
        applied.map_err(to_js_error)
    }

    /// Wakes the apply thread to start the non-urgent work that `apply` has queued. Does not wait.
    #[napi(catch_unwind)]
    pub fn start_deferred_apply(&self) -> Result<(), ErrorCode> {
        self.handle.start_deferred_apply().map_err(to_js_error)
    }

    /// Takes the results of executed entries, in log order. Each entry has the header { index u64,
    /// term u64, batches u32, bytes u32, group u32, zero u32 }, followed for each batch by { length
    /// u32, zero u32, ResultBatch, padding to 8 }. Only whole entries are written. Returns the
    /// bytes written, 0 if there are no results, or -n if n bytes of space are needed.
    #[napi(catch_unwind)]
    pub fn take_results(
        &self,
        mut out: Uint8ArraySlice<'_>,
        out_start: u32,
    ) -> Result<i64, ErrorCode> {
        Ok(self.handle.take_results(output_slice(&mut out, out_start)?))
    }

    /// Runs ReadBatches on one read snapshot. Both buffer[start..end) and `out` hold frames of {
    /// length u32, tag u32, bytes, padding to 8 }. Serves batches in order until `out` is full, and
    /// returns the bytes written. An empty output frame means that the response arrives later
    /// through `takeResponses`, from the same read snapshot. Returns -n, and does nothing, if the
    /// first response needs n bytes of space.
    #[napi(catch_unwind)]
    pub fn read(
        &self,
        group: u32,
        buffer: Uint8ArraySlice<'_>,
        start: u32,
        end: u32,
        mut out: Uint8ArraySlice<'_>,
        out_start: u32,
    ) -> Result<i64, ErrorCode> {
        check_disjoint(&buffer, &out)?;
        let outcome = self.handle.read(
            group,
            input_slice(&buffer, start, end)?,
            output_slice(&mut out, out_start)?,
        );
        Ok(match outcome.map_err(to_js_error)? {
            ReadOutcome::Written(bytes) => bytes as i64,
            ReadOutcome::NeedsBytes(bytes) => -(bytes as i64),
        })
    }

    /// Requests one page for the ScanRequest in buffer[start..end). The ScanPage arrives through
    /// `takeResponses` with `tag`.
    #[napi(catch_unwind)]
    pub fn scan(
        &self,
        group: u32,
        tag: u32,
        buffer: Uint8ArraySlice<'_>,
        start: u32,
        end: u32,
    ) -> Result<(), ErrorCode> {
        self.handle
            .scan(group, tag, input_slice(&buffer, start, end)?)
            .map_err(to_js_error)
    }

    /// Requests one page of the group's change log, the recent writes from which watches are
    /// served. The ChangePage arrives through `takeResponses` with `tag`.
    #[napi(catch_unwind)]
    pub fn read_changes(
        &self,
        group: u32,
        tag: u32,
        request: Uint8ArraySlice<'_>,
    ) -> Result<(), ErrorCode> {
        self.handle
            .read_changes(group, tag, &request)
            .map_err(to_js_error)
    }

    /// Adds up the sizes of keys and values from the key `first` on, until the total reaches about
    /// `bytes`. The response with `tag` holds the total as a u32, and then the last key counted.
    /// The response is empty if there are no keys from `first` on.
    #[napi(catch_unwind)]
    pub fn measure_size(
        &self,
        group: u32,
        tag: u32,
        first: Uint8ArraySlice<'_>,
        bytes: u32,
    ) -> Result<(), ErrorCode> {
        self.handle
            .measure_size(group, tag, &first, bytes as usize)
            .map_err(to_js_error)
    }

    /// Starts an asynchronous search for expired keys. A CommandBatch that deletes some of them
    /// arrives through `takeResponses` with `tag`. The response is empty if there are none.
    #[napi(catch_unwind)]
    pub fn find_expired(&self, group: u32, tag: u32) -> Result<(), ErrorCode> {
        self.handle.find_expired(group, tag).map_err(to_js_error)
    }

    /// Returns a time before which no key of the group expires, or Infinity if no key has a TTL.
    /// The time is in log time, the replicated clock that log entries carry.
    #[napi(catch_unwind)]
    pub fn next_expiry(&self, group: u32) -> Result<f64, ErrorCode> {
        let expiry = self.handle.next_expiry(group).map_err(to_js_error)?;
        Ok(expiry.map_or(f64::INFINITY, |time| time as f64))
    }

    /// Pins a read snapshot of the group's applied state, as part of the cross-shard snapshot
    /// `snapshot_id`: a point-in-time view of several shards. Returns the transaction locks on the
    /// group's keys.
    #[napi(catch_unwind)]
    pub fn pin_cross_shard_snapshot(
        &self,
        snapshot_id: f64,
        group: u32,
    ) -> Result<Vec<EngineTxnLock>, ErrorCode> {
        let locks = self
            .handle
            .pin_cross_shard_snapshot(to_u64("snapshotId", snapshot_id)?, group)
            .map_err(to_js_error)?;
        Ok(locks.into_iter().map(EngineTxnLock::from).collect())
    }

    /// Returns one chunk of a lock's write set, from the part of a cross-shard snapshot that
    /// belongs to the lock's coordinator.
    #[napi(catch_unwind)]
    pub fn pinned_write_set(
        &self,
        snapshot_id: f64,
        coordinator: u32,
        lock_id: Uint8ArraySlice<'_>,
        chunk_index: u32,
    ) -> Result<Uint8Array, ErrorCode> {
        let snapshot_id = to_u64("snapshotId", snapshot_id)?;
        self.handle
            .pinned_write_set(snapshot_id, coordinator, &lock_id, chunk_index as usize)
            .map(Uint8Array::new)
            .map_err(to_js_error)
    }

    /// Makes the group's part of a cross-shard snapshot show a chunk from `pinnedWriteSet`.
    #[napi(catch_unwind)]
    pub fn resolve_pinned_lock(
        &self,
        snapshot_id: f64,
        group: u32,
        chunk: Uint8ArraySlice<'_>,
    ) -> Result<(), ErrorCode> {
        self.handle
            .resolve_pinned_lock(to_u64("snapshotId", snapshot_id)?, group, &chunk)
            .map_err(to_js_error)
    }

    /// Releases a cross-shard snapshot. Unknown ids are ignored.
    #[napi(catch_unwind)]
    pub fn close_cross_shard_snapshot(&self, snapshot_id: f64) -> Result<(), ErrorCode> {
        self.handle
            .close_cross_shard_snapshot(to_u64("snapshotId", snapshot_id)?)
            .map_err(to_js_error)
    }

    /// Releases a scan's read snapshot. Unknown ids are ignored.
    #[napi(catch_unwind)]
    pub fn close_read_snapshot(&self, snapshot_id: f64) -> Result<(), ErrorCode> {
        self.handle
            .close_scan_snapshot(to_u64("snapshotId", snapshot_id)?)
            .map_err(to_js_error)
    }

    /// Takes the responses to asynchronous requests such as `read` and `scan`. Each is { length
    /// u32, tag u32, status u32, zero u32, bytes, padding to 8 }. A non-zero status is the number
    /// of an ERAFT_* error, and the bytes are then its message. Only whole responses are written.
    /// Returns the bytes written, 0 if there are no responses, or -n if n bytes of space are
    /// needed.
    #[napi(catch_unwind)]
    pub fn take_responses(
        &self,
        mut out: Uint8ArraySlice<'_>,
        out_start: u32,
    ) -> Result<i64, ErrorCode> {
        Ok(self
            .handle
            .take_responses(output_slice(&mut out, out_start)?))
    }

    /// Reads a value into `out` without disk I/O, from RocksDB's memtables and block cache. Returns
    /// the value's length, or -1 if the key does not exist. Returns -2 if the read would need the
    /// disk, or acknowledged writes are not applied yet. Returns `-(n + 3)` if `out` needs n bytes.
    #[napi(catch_unwind)]
    pub fn get_cached(
        &self,
        group: u32,
        key: Uint8ArraySlice<'_>,
        mut out: Uint8ArraySlice<'_>,
    ) -> Result<i64, ErrorCode> {
        check_disjoint(&key, &out)?;
        self.handle
            .get_cached(group, &key, output_slice(&mut out, 0)?)
            .map_err(to_js_error)
    }

    /// Returns the index of the last executed entry.
    #[napi(catch_unwind)]
    pub fn executed(&self, group: u32) -> Result<f64, ErrorCode> {
        self.handle
            .executed(group)
            .map(to_js_number)
            .map_err(to_js_error)
    }

    /// Returns the index of the last entry written to RocksDB.
    #[napi(catch_unwind)]
    pub fn applied(&self, group: u32) -> Result<f64, ErrorCode> {
        self.handle
            .applied(group)
            .map(to_js_number)
            .map_err(to_js_error)
    }

    /// Returns the revision (a per-group command counter, as in etcd) of the last applied command.
    #[napi(catch_unwind)]
    pub fn revision(&self, group: u32) -> Result<f64, ErrorCode> {
        self.handle
            .revision(group)
            .map(to_js_number)
            .map_err(to_js_error)
    }

    /// Returns the cluster id in the group's applied state as 32 hexadecimal digits, or an empty
    /// string if the cluster has no id yet.
    #[napi(catch_unwind)]
    pub fn cluster_id(&self, group: u32) -> Result<String, ErrorCode> {
        let cluster = self.handle.cluster_id(group).map_err(to_js_error)?;
        Ok(match cluster == [0; 16] {
            true => String::new(),
            false => Hex(&cluster).to_string(),
        })
    }

    /// Returns the last index that the store has flushed to disk. The log may be compacted up to
    /// it.
    #[napi(catch_unwind)]
    pub fn flushed(&self, group: u32) -> Result<f64, ErrorCode> {
        self.handle
            .flushed(group)
            .map(to_js_number)
            .map_err(to_js_error)
    }

    /// Returns a hash of the group's state, for comparing replicas. Reads all of the group's data,
    /// and may wait for the disk.
    #[napi(catch_unwind)]
    pub fn digest(&self, group: u32) -> Result<EngineDigest, ErrorCode> {
        let (applied, digest) = self.handle.digest(group).map_err(to_js_error)?;
        Ok(EngineDigest {
            applied: to_js_number(applied),
            digest,
        })
    }

    /// Fault injection: flips a bit of a key's value, without a log entry. Returns false if the
    /// group has no such key, or its value is empty. Waits for the disk.
    #[napi(catch_unwind)]
    pub fn alter_value(&self, group: u32, key: String) -> Result<bool, ErrorCode> {
        self.handle
            .alter_value(group, key.as_bytes())
            .map_err(to_js_error)
    }

    /// Starts a flush of RocksDB's memtables. The `flushCount` that `Engine.poll` returns counts
    /// completed flushes.
    #[napi(catch_unwind)]
    pub fn flush(&self) -> Result<(), ErrorCode> {
        self.handle.flush().map_err(to_js_error)
    }
}

//! The state machine methods of `EngineHandle`, through which a JavaScript thread applies log
//! entries and reads the key-value store of a Raft group.
//!
//! Entries are first *executed* in memory, which produces their *results*, and later *applied*:
//! written to RocksDB, where reads see them. A client's write is *acknowledged* after execution, so
//! possibly before reads see it. Reads therefore first call `expose_acknowledged_writes`, which
//! applies such writes or queues that work. If it only queues the work, `get_cached` gives up,
//! while `read` and `scan` go ahead and may miss those writes.
//!
//! An asynchronous request takes a `tag`, a caller-chosen id that its *response* repeats. Results
//! and responses wait in `self.completions` until they are taken. A *read snapshot* is a RocksDB
//! snapshot that is kept open.

use std::sync::atomic::Ordering;

use super::super::completions::Response;
use super::super::core::store_error;
use super::super::error::EngineError;
use super::super::reads::ReadRequest;
use super::super::{apply, split};
use super::EngineHandle;
use crate::store::{CachedRead, KeyRange, SplitChild, StoreError, TxnLockInfo};

/// The outcome of `EngineHandle::read`.
#[derive(Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// This many bytes were written to `out`. They hold the responses to a prefix of the request
    /// frames.
    Written(usize),
    /// Nothing was done, because the first response needs an `out` of this many bytes.
    NeedsBytes(usize),
}

/// A frame starts with `{ length u32, tag u32 }`. The payload follows, padded to a multiple of 8
/// bytes.
const FRAME_HEADER_BYTES: usize = 8;

/// Maximum value bytes that one `read` call examines on the caller's thread (about 2 ms of work). A
/// `ReadBatch` that needs more goes to the background read threads.
const INLINE_READ_BYTES_MAX: usize = 8 * 1024 * 1024;

impl EngineHandle {
    /// Executes entries up to index `to` and queues their results. Returns true if that is done,
    /// and false if the work was queued for the apply thread.
    pub fn execute(&self, group: u32, to: u64) -> Result<bool, EngineError> {
        self.with_healthy_core(|core| apply::execute(core, group, to, &self.completions))
    }

    /// Applies entries up to index `to` without delay, because a caller is waiting. With
    /// `want_results`, also queues their results. Returns true if they are applied, and false if
    /// the work was queued for the apply thread.
    pub fn apply(&self, group: u32, to: u64, want_results: bool) -> Result<bool, EngineError> {
        self.with_healthy_core(|core| {
            apply::apply(
                core,
                group,
                to,
                want_results,
                /* is_urgent */ true,
                &self.completions,
            )
        })
    }

    /// Wakes the apply thread to start the work that `apply_deferred` has queued.
    pub fn start_deferred_apply(&self) -> Result<(), EngineError> {
        self.with_core(|core| {
            core.apply_queue.wake_thread();
            Ok(())
        })
    }

    /// Like `apply`, but does not wake the apply thread if it queues the work. That work waits for
    /// the next wake-up, for example by `start_deferred_apply`.
    pub fn apply_deferred(
        &self,
        group: u32,
        to: u64,
        want_results: bool,
    ) -> Result<bool, EngineError> {
        self.with_healthy_core(|core| {
            apply::apply(
                core,
                group,
                to,
                want_results,
                /* is_urgent */ false,
                &self.completions,
            )
        })
    }

    /// Moves queued results into `out`. Returns the bytes written, or -n if `out` needs n bytes.
    pub fn take_results(&self, out: &mut [u8]) -> i64 {
        self.completions.take_results(out)
    }

    /// Like `take_results`, for responses.
    pub fn take_responses(&self, out: &mut [u8]) -> i64 {
        self.completions.take_responses(out)
    }

    /// Runs the `ReadBatch`es (lists of point reads) in `frames` in order, on one read snapshot of
    /// the group, until `out` is full. A batch that fails or cannot be served from memory gets an
    /// empty frame in `out`, and its response arrives later through `take_responses`.
    ///
    /// Both `frames` and `out` are sequences of `{ length u32, tag u32, bytes, padding to 8 }`.
    pub fn read(
        &self,
        group: u32,
        frames: &[u8],
        out: &mut [u8],
    ) -> Result<ReadOutcome, EngineError> {
        self.with_healthy_core(|core| {
            apply::expose_acknowledged_writes(core, group, &self.completions);
            // `None` if the group has no state on this node.
            let snapshot = core.store.read_snapshot(group);
            let mut scratch = self.scratch.lock();
            scratch.clear();
            let mut later_responses = Vec::new();
            let mut largest_response = FRAME_HEADER_BYTES;
            let mut read_budget = INLINE_READ_BYTES_MAX;
            for frame in Frames(frames) {
                let start = scratch.len();
                // Stop early if the next response probably does not fit, judging by the largest so
                // far, or if half of `read_budget` is spent. A batch that is started and then does
                // not fit would have to be read again.
                if start > 0
                    && (start + largest_response > out.len()
                        || read_budget < INLINE_READ_BYTES_MAX / 2)
                {
                    break;
                }
                let (tag, batch) = frame?;
                scratch.resize(start + FRAME_HEADER_BYTES, 0);
                // `Ok(None)`: served from memory. `Ok(Some(snapshot))`: left to a read thread.
                let outcome = match &snapshot {
                    None => Err(StoreError::WrongShard),
                    Some(snapshot) => {
                        let outcome = core.store.read_cached_within(
                            snapshot,
                            batch,
                            &mut read_budget,
                            &mut scratch,
                        );
                        outcome.map(|done| (!done).then(|| snapshot.clone()))
                    }
                };
                if !matches!(outcome, Ok(None)) {
                    scratch.truncate(start + FRAME_HEADER_BYTES);
                }
                finish_frame(&mut scratch, start, tag);
                if scratch.len() > out.len() {
                    if start == 0 {
                        return Ok(ReadOutcome::NeedsBytes(scratch.len()));
                    }
                    scratch.truncate(start);
                    break;
                }
                largest_response = largest_response.max(scratch.len() - start);
                match outcome {
                    Ok(None) => {}
                    Ok(Some(snapshot)) => later_responses.push((tag, Ok((snapshot, batch)))),
                    Err(error) => later_responses.push((tag, Err(store_error(&error)))),
                }
            }
            out[..scratch.len()].copy_from_slice(&scratch);
            for (tag, batch) in later_responses {
                match batch {
                    Err(error) => self.completions.push_response(
                        Response::from_error(tag, &error),
                        /* reserved bytes */ None,
                    ),
                    Ok((snapshot, batch)) => core.read_queue.submit(
                        ReadRequest::Read {
                            snapshot,
                            batch: batch.to_vec(),
                        },
                        tag,
                        &self.completions,
                    ),
                }
            }
            Ok(ReadOutcome::Written(scratch.len()))
        })
    }

    /// Requests one page of a scan. The page arrives as a response with `tag`.
    pub fn scan(&self, group: u32, tag: u32, request: &[u8]) -> Result<(), EngineError> {
        self.with_healthy_core(|core| {
            apply::expose_acknowledged_writes(core, group, &self.completions);
            core.read_queue.submit(
                ReadRequest::Scan {
                    group,
                    request: request.to_vec(),
                },
                tag,
                &self.completions,
            );
            Ok(())
        })
    }

    /// Requests one page of the group's change log, the recent writes from which watches are
    /// served. The page arrives as a response with `tag`.
    pub fn read_changes(&self, group: u32, tag: u32, request: &[u8]) -> Result<(), EngineError> {
        let request = request.to_vec();
        self.submit_read(ReadRequest::Changes { group, request }, tag)
    }

    /// Searches for expired keys, without deleting them. A `CommandBatch` that would delete some of
    /// them arrives as a response with `tag`.
    pub fn find_expired(&self, group: u32, tag: u32) -> Result<(), EngineError> {
        self.submit_read(ReadRequest::Expired { group }, tag)
    }

    /// Scans about `bytes` of the current keys and values, starting at `start_key`. The response
    /// with `tag` holds the bytes seen, as a u32, and then the last key scanned.
    pub fn measure_size(
        &self,
        group: u32,
        tag: u32,
        start_key: &[u8],
        bytes: usize,
    ) -> Result<(), EngineError> {
        let start_key = start_key.to_vec();
        self.submit_read(
            ReadRequest::MeasureSize {
                group,
                start_key,
                bytes,
            },
            tag,
        )
    }

    fn submit_read(&self, request: ReadRequest, tag: u32) -> Result<(), EngineError> {
        self.with_healthy_core(|core| {
            core.read_queue.submit(request, tag, &self.completions);
            Ok(())
        })
    }

    /// Returns the locks in the group's applied state. Each belongs to a two-phase commit across
    /// shards, in which the group is a participant or the coordinator.
    pub fn transaction_locks(&self, group: u32) -> Result<Vec<TxnLockInfo>, EngineError> {
        self.with_core(|core| Ok(core.store.txn_locks(group)))
    }

    /// Returns a time before which no key of the group expires, or `None` if no key has a TTL. The
    /// time is in log time, the replicated clock that log entries carry.
    pub fn next_expiry(&self, group: u32) -> Result<Option<u64>, EngineError> {
        self.with_core(|core| Ok(core.store.earliest_expiry(group)))
    }

    /// Adds the group's current state to the cross-shard snapshot `snapshot_id`, a point-in-time
    /// view of several shards. Returns the transaction locks on its keys.
    pub fn pin_cross_shard_snapshot(
        &self,
        snapshot_id: u64,
        group: u32,
    ) -> Result<Vec<TxnLockInfo>, EngineError> {
        self.with_healthy_core(|core| {
            core.store
                .pin_cross_shard_snapshot(snapshot_id, group)
                .map_err(|e| store_error(&e))
        })
    }

    /// See `Store::pinned_write_set`.
    pub fn pinned_write_set(
        &self,
        snapshot_id: u64,
        coordinator: u32,
        lock_id: &[u8],
        chunk_index: usize,
    ) -> Result<Vec<u8>, EngineError> {
        self.with_healthy_core(|core| {
            core.store
                .pinned_write_set(snapshot_id, coordinator, lock_id, chunk_index)
                .map_err(|e| store_error(&e))
        })
    }

    /// See `Store::resolve_pinned_lock`.
    pub fn resolve_pinned_lock(
        &self,
        snapshot_id: u64,
        group: u32,
        chunk: &[u8],
    ) -> Result<(), EngineError> {
        self.with_healthy_core(|core| {
            core.store
                .resolve_pinned_lock(snapshot_id, group, chunk)
                .map_err(|e| store_error(&e))
        })
    }

    pub fn close_cross_shard_snapshot(&self, snapshot_id: u64) -> Result<(), EngineError> {
        self.with_core(|core| {
            core.store.close_cross_shard_snapshot(snapshot_id);
            Ok(())
        })
    }

    /// Releases a read snapshot that a scan has kept open for its later pages.
    pub fn close_scan_snapshot(&self, snapshot_id: u64) -> Result<(), EngineError> {
        self.with_core(|core| {
            core.store.close_scan_snapshot(snapshot_id);
            Ok(())
        })
    }

    /// Reads a value into `out` without disk I/O, from RocksDB's memtables and block cache. Returns
    /// the value's length, or:
    /// - -1 if the key does not exist;
    /// - -2 if the read would need the disk, or acknowledged writes are not applied yet;
    /// - -3 - n if `out` needs n bytes.
    pub fn get_cached(&self, group: u32, key: &[u8], out: &mut [u8]) -> Result<i64, EngineError> {
        self.with_healthy_core(|core| {
            if !apply::expose_acknowledged_writes(core, group, &self.completions) {
                return Ok(-2);
            }
            let mut scratch = self.scratch.lock();
            scratch.clear();
            match core
                .store
                .get_cached(group, key, &mut scratch)
                .map_err(|e| store_error(&e))?
            {
                CachedRead::Absent => Ok(-1),
                CachedRead::NotInMemory => Ok(-2),
                CachedRead::Found if scratch.len() > out.len() => Ok(-3 - scratch.len() as i64),
                CachedRead::Found => {
                    out[..scratch.len()].copy_from_slice(&scratch);
                    Ok(scratch.len() as i64)
                }
            }
        })
    }

    /// Returns the index of the last executed entry. Its results have been queued, if they were
    /// requested.
    pub fn executed(&self, group: u32) -> Result<u64, EngineError> {
        self.with_core(|core| Ok(core.group(group).executed.load(Ordering::Acquire)))
    }

    /// Returns the index of the last entry written to RocksDB.
    pub fn applied(&self, group: u32) -> Result<u64, EngineError> {
        self.with_core(|core| Ok(core.group(group).applied.load(Ordering::Acquire)))
    }

    /// Returns the revision (a per-group command counter, as in etcd) of the last applied command.
    pub fn revision(&self, group: u32) -> Result<u64, EngineError> {
        self.with_core(|core| Ok(core.group(group).revision.load(Ordering::Acquire)))
    }

    /// Returns the cluster id in the group's applied state. All zeros if the cluster has no id yet.
    pub fn cluster_id(&self, group: u32) -> Result<[u8; 16], EngineError> {
        self.with_core(|core| Ok(core.store.applied(group).cluster_id))
    }

    /// Returns the group's key range and its approximate size on disk, or `None` if the group has
    /// no state on this node.
    pub fn key_range_and_size(&self, group: u32) -> Result<Option<(KeyRange, u64)>, EngineError> {
        self.with_core(|core| Ok(core.store.key_range_and_size(group)))
    }

    /// Returns the groups that shard splits have created since the previous call.
    pub fn take_split_children(&self) -> Result<Vec<SplitChild>, EngineError> {
        self.with_core(|core| Ok(core.split_children.take()))
    }

    /// Returns true if a split has created a group that `take_split_children` has not returned yet.
    pub fn has_unreported_split_child(&self) -> Result<bool, EngineError> {
        self.with_core(|core| Ok(split::has_unreported_child(core)))
    }

    /// Returns the tombstones, which mark removed replicas and are unrelated to RocksDB's deletion
    /// markers. Each is a group and the highest replica id that was removed from this node. A
    /// replica id identifies a member of one group. A node that rejoins the group gets a higher
    /// one.
    pub fn tombstones(&self) -> Result<Vec<(u32, u64)>, EngineError> {
        self.with_core(|core| Ok(core.store.removed_replicas()))
    }

    /// Returns the last applied index that RocksDB is known to have flushed to disk, and that
    /// therefore survives a crash.
    pub fn flushed(&self, group: u32) -> Result<u64, EngineError> {
        self.with_core(|core| Ok(core.store.flushed_index(group)))
    }

    /// Returns the applied index and a hash of the group's state at that index, for comparing
    /// replicas. Reads all of the group's data.
    pub fn digest(&self, group: u32) -> Result<(u64, String), EngineError> {
        self.with_healthy_core(|core| {
            let (applied, digest) = core.store.digest(group).map_err(|e| store_error(&e))?;
            Ok((applied.index, digest))
        })
    }

    /// Fault injection; see `Store::alter_value`.
    pub fn alter_value(&self, group: u32, key: &[u8]) -> Result<bool, EngineError> {
        self.with_healthy_core(|core| {
            let altered = core.store.alter_value(group, key);
            altered.map_err(|e| store_error(&e))
        })
    }

    /// Starts a flush of the store in the background.
    pub fn flush(&self) -> Result<(), EngineError> {
        self.with_healthy_core(|core| {
            core.maintenance.request_flush();
            Ok(())
        })
    }
}

/// Fills in the header of the last frame in `bytes`, which begins at `start`, and pads the frame.
fn finish_frame(bytes: &mut Vec<u8>, start: usize, tag: u32) {
    let length = bytes.len() - start - FRAME_HEADER_BYTES;
    bytes.resize(bytes.len().next_multiple_of(8), 0);
    bytes[start..start + 4].copy_from_slice(&(length as u32).to_le_bytes());
    bytes[start + 4..start + 8].copy_from_slice(&tag.to_le_bytes());
}

/// Iterates over `{ length u32, tag u32, bytes, padding to 8 }` frames, yielding `(tag, bytes)`.
struct Frames<'a>(&'a [u8]);

impl<'a> Iterator for Frames<'a> {
    type Item = Result<(u32, &'a [u8]), EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let remaining = std::mem::take(&mut self.0);
        let truncated =
            || EngineError::bad_request("read: a frame extends past the end of the buffer");
        let Some(header) = remaining.get(..FRAME_HEADER_BYTES) else {
            return Some(Err(truncated()));
        };
        let length = u32::from_le_bytes([header[0], header[1], header[2], header[3]]) as usize;
        let tag = u32::from_le_bytes([header[4], header[5], header[6], header[7]]);
        let Some(bytes) = remaining.get(FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + length) else {
            return Some(Err(truncated()));
        };
        self.0 = remaining
            .get((FRAME_HEADER_BYTES + length).next_multiple_of(8)..)
            .unwrap_or_default();
        Some(Ok((tag, bytes)))
    }
}

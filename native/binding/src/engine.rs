//! The JavaScript class `Engine`: lifecycle, identity, polling and fault injection. The doc
//! comments become native/index.d.ts.

use std::sync::Arc;

use eraft_core::engine::{
    self, Engine as CoreEngine, EngineError, EngineHandle, ErrorCode, Progress,
};
use eraft_core::sys::Fault;
use napi::bindgen_prelude::{AsyncTask, Float64ArraySlice, Function, Uint8Array, Uint8ArraySlice};
use napi::{Env, Result};
use napi_derive::napi;

use crate::convert::{bad_request, to_js_error, to_js_number, to_u64};
use crate::objects::{EngineGroup, EngineIdentity, EngineStats};
use crate::options::EngineOptions;
use crate::tasks::{CloseTask, OpenTask, to_notify};

/// One JavaScript thread's handle on a storage engine, which owns a data directory: the WAL with
/// the Raft logs of all groups, and the RocksDB store. In *stepped mode*, which the simulator uses,
/// the engine has no threads and `step` drives all work.
///
/// Indexes, terms, revisions and WAL sequence numbers are integers below 2^53. Buffers are borrowed
/// only for the duration of a call; data that is needed later is copied. Only `open`, `close`,
/// `markInitialized`, `setRepaired` and `digest` wait for the disk. (Other source files define some
/// of the methods.) Thrown errors have an ERAFT_* name as their `code`.
#[napi]
pub struct Engine {
    pub(crate) handle: Arc<EngineHandle>,
    is_owner: bool,
}

impl Engine {
    /// Wraps a handle, and detaches it if its JavaScript environment ends without `close`.
    /// `is_owner` is true for the handle from `open`, whose `close` closes the whole engine.
    pub fn wrap(env: &Env, handle: Arc<EngineHandle>, is_owner: bool) -> napi::Result<Engine> {
        let weak = Arc::downgrade(&handle);
        env.add_env_cleanup_hook(weak, |weak| {
            if let Some(handle) = weak.upgrade() {
                handle.detach();
            }
        })?;
        Ok(Engine { handle, is_owner })
    }
}

/// Converts a capacity in bytes. -1 means unlimited and becomes `None`.
fn parse_capacity(bytes: f64) -> Result<Option<u64>, ErrorCode> {
    if bytes == -1.0 {
        return Ok(None);
    }
    to_u64("bytes", bytes).map(Some)
}

fn to_bad_request(error: napi::Error) -> napi::Error<ErrorCode> {
    bad_request(error.reason)
}

#[napi]
impl Engine {
    /// Opens a data directory, or formats an empty one. `onProgress` is called when there is
    /// something to poll, and not again until `poll` has been called. It does not keep the process
    /// alive, and is never called in stepped mode.
    ///
    /// Rejects with ERAFT_DATA_LOCKED, ERAFT_DATA_MISMATCH, ERAFT_DATA_DAMAGED, ERAFT_DATA_VERSION,
    /// ERAFT_IO, ERAFT_CONFIG.
    #[napi(
        catch_unwind,
        ts_args_type = "options: EngineOptions, onProgress: () => void",
        ts_return_type = "Promise<Engine>"
    )]
    pub fn open(
        options: EngineOptions,
        on_progress: Function<'_, (), ()>,
    ) -> Result<AsyncTask<OpenTask>, ErrorCode> {
        let notify = to_notify(&on_progress).map_err(to_bad_request)?;
        Ok(AsyncTask::new(OpenTask {
            options: Some(options.into_core()?),
            notify: Some(notify),
        }))
    }

    /// Attaches a worker thread to the open engine that has this `token`. The new handle receives
    /// only the command results and storage responses for its own requests. Throws ERAFT_CLOSED if
    /// no open engine has this token.
    #[napi(catch_unwind, ts_args_type = "token: number, onProgress: () => void")]
    pub fn attach(
        env: &Env,
        token: u32,
        on_progress: Function<'_, (), ()>,
    ) -> Result<Engine, ErrorCode> {
        let engine = CoreEngine::find(token).ok_or_else(|| to_js_error(EngineError::closed()))?;
        let notify = to_notify(&on_progress).map_err(to_bad_request)?;
        let handle = EngineHandle::new(engine, Some(notify)).map_err(to_js_error)?;
        Engine::wrap(env, Arc::new(handle), /* is_owner */ false).map_err(to_bad_request)
    }

    /// Deletes an in-memory disk that no engine uses. In-memory disks are named, simulated file
    /// systems for tests.
    #[napi(catch_unwind)]
    pub fn delete_memory_disk(name: String) {
        engine::delete_memory_disk(&name);
    }

    /// Copies an in-memory disk that holds a data directory.
    ///
    /// Throws ERAFT_DATA_LOCKED if the disk is open, ERAFT_DATA_MISSING if it has no data
    /// directory.
    #[napi(catch_unwind)]
    pub fn copy_memory_disk(from: String, to: String) -> Result<(), ErrorCode> {
        engine::copy_memory_disk(&from, &to).map_err(to_js_error)
    }

    /// Returns the *membership record* that was last written to the named in-memory disk. It holds
    /// what the node knows about the other nodes (see `setMembershipRecord`). Throws
    /// ERAFT_DATA_MISSING if the disk has no data directory.
    #[napi(catch_unwind)]
    pub fn read_memory_disk_membership(name: String) -> Result<Uint8Array, ErrorCode> {
        engine::memory_membership_record(&name)
            .map(Uint8Array::new)
            .map_err(to_js_error)
    }

    /// Limits an in-memory disk's WAL files and its RocksDB tables to `bytes` each. -1 removes the
    /// limit.
    #[napi(catch_unwind)]
    pub fn set_memory_disk_capacity(name: String, bytes: f64) -> Result<(), ErrorCode> {
        engine::limit_memory_disk(&name, parse_capacity(bytes)?).map_err(to_js_error)
    }

    /// Makes the next `writes` store writes and the next `flushes` store flushes on an in-memory
    /// disk fail.
    #[napi(catch_unwind)]
    pub fn inject_store_failures(name: String, writes: u32, flushes: u32) -> Result<(), ErrorCode> {
        let store = engine::memory_store(&name).map_err(to_js_error)?;
        store.fail_next_writes(writes);
        store.fail_next_flushes(flushes);
        Ok(())
    }

    /// Limits the number of client sessions (which deduplicate retried writes) per group, for
    /// stores that are later opened on an in-memory disk. All nodes of a cluster must use the same
    /// limit.
    #[napi(catch_unwind)]
    pub fn set_memory_disk_session_limit(name: String, sessions: u32) -> Result<(), ErrorCode> {
        engine::limit_memory_sessions(&name, sessions as usize).map_err(to_js_error)
    }

    /// Flips a few bits in one durable WAL frame (a checksummed unit of writing), chosen by `seed`,
    /// on an in-memory disk. Returns a one-line description, or an empty string if there is no such
    /// frame.
    ///
    /// Throws ERAFT_DATA_LOCKED if the disk is open.
    #[napi(catch_unwind)]
    pub fn corrupt_memory_disk(name: String, seed: f64) -> Result<String, ErrorCode> {
        engine::inject_bit_rot(&name, to_u64("seed", seed)?).map_err(to_js_error)
    }

    /// Identifies this engine within the process, for `attach`.
    #[napi(getter)]
    pub fn token(&self) -> u32 {
        self.handle.engine().token()
    }

    /// Returns the identity of the data directory. Also returns a random candidate cluster id,
    /// which becomes the cluster's id if this node bootstraps the cluster.
    #[napi(catch_unwind)]
    pub fn identity(&self) -> Result<EngineIdentity, ErrorCode> {
        let identity = self.handle.identity().map_err(to_js_error)?;
        let candidate_cluster_id = self.handle.candidate_cluster_id().map_err(to_js_error)?;
        Ok(EngineIdentity::new(identity, candidate_cluster_id))
    }

    /// Returns the state of each group at the time the directory was opened. Empty for a new
    /// directory.
    #[napi(catch_unwind)]
    pub fn groups(&self) -> Vec<EngineGroup> {
        self.handle
            .recovered()
            .iter()
            .map(EngineGroup::from)
            .collect()
    }

    /// Durably clears the `uninitialized` flag, which marks a node that has never voted or
    /// acknowledged an entry. Blocks. Called once, before the node's first vote or acknowledgement.
    #[napi(catch_unwind)]
    pub fn mark_initialized(&self) -> Result<(), ErrorCode> {
        self.handle.mark_initialized().map_err(to_js_error)
    }

    /// Returns the current incarnation as 16 hexadecimal digits. An incarnation is a random id that
    /// the data directory gets each time it is opened. Peers use it to detect a *rollback*: the
    /// replacement of the directory by an older copy. All zeros if the engine's options turn this
    /// tracking off.
    #[napi(catch_unwind)]
    pub fn incarnation(&self) -> Result<String, ErrorCode> {
        let incarnation = self.handle.incarnation().map_err(to_js_error)?;
        Ok(format!("{incarnation:016x}"))
    }

    /// Returns true if the id is a past or current incarnation of this data directory.
    #[napi(catch_unwind)]
    pub fn has_incarnation(&self, incarnation: String) -> Result<bool, ErrorCode> {
        let incarnation = u64::from_str_radix(&incarnation, 16).map_err(|_| {
            bad_request(format!(
                "invalid incarnation id '{incarnation}': expected 16 hexadecimal digits"
            ))
        })?;
        self.handle
            .has_incarnation(incarnation)
            .map_err(to_js_error)
    }

    /// Returns the bytes last passed to `setMembershipRecord`, in this or an earlier incarnation.
    #[napi(catch_unwind)]
    pub fn membership_record(&self) -> Result<Uint8Array, ErrorCode> {
        self.handle
            .membership_record()
            .map(Uint8Array::new)
            .map_err(to_js_error)
    }

    /// Stores what this node knows about the other nodes, as bytes that the engine does not
    /// interpret. They are persisted in the background, without a completion notification.
    #[napi(catch_unwind)]
    pub fn set_membership_record(&self, bytes: Uint8ArraySlice<'_>) -> Result<(), ErrorCode> {
        self.handle
            .set_membership_record(&bytes)
            .map_err(to_js_error)
    }

    /// Records that this data directory may have been rolled back, and so may have lost votes or
    /// entries. Every later start reports the reason in `EngineGroup.damaged`, until `setRepaired`
    /// has been called for each group. Persisted in the background.
    #[napi(catch_unwind)]
    pub fn set_rollback_suspected(&self, reason: String) -> Result<(), ErrorCode> {
        self.handle
            .set_rollback_suspected(&reason)
            .map_err(to_js_error)
    }

    /// Enables the next `onProgress` call, and writes these numbers into `out`: durableSeq, failure
    /// code, diskFull, syncPendingMicros, resultsBytes, responsesBytes, logBytes, storeBytes,
    /// queuedBytes, applyCount, flushCount, durableHardStateSeq, splitCount. See `StorageProgress`
    /// in ts/storage/storage.ts.
    #[napi(catch_unwind)]
    pub fn poll(&self, mut out: Float64ArraySlice<'_>) -> Result<(), ErrorCode> {
        let progress: Progress = self.handle.poll();
        let numbers = [
            to_js_number(progress.durable_seq),
            f64::from(progress.failure_code),
            f64::from(u8::from(progress.disk_full)),
            to_js_number(progress.sync_pending_micros),
            to_js_number(progress.results_bytes),
            to_js_number(progress.responses_bytes),
            to_js_number(progress.log_bytes),
            to_js_number(progress.store_bytes),
            to_js_number(progress.queued_bytes),
            to_js_number(progress.apply_count),
            to_js_number(progress.flush_count),
            to_js_number(progress.durable_hard_state_seq),
            to_js_number(progress.split_count),
        ];
        // SAFETY: see `convert::output_slice`. This call takes no other buffer.
        let target = unsafe { out.as_mut() }.get_mut(..numbers.len());
        target
            .ok_or_else(|| {
                bad_request(format!(
                    "poll needs an output array of {} numbers",
                    numbers.len()
                ))
            })?
            .copy_from_slice(&numbers);
        Ok(())
    }

    /// Returns the message of the failure that `poll` reports, or null while the engine is healthy.
    #[napi(catch_unwind)]
    pub fn failure(&self) -> Option<String> {
        self.handle.failure().map(|error| error.message)
    }

    /// Returns statistics for metrics. Allocates JavaScript objects, so avoid it on hot paths.
    #[napi(catch_unwind)]
    pub fn stats(&self) -> Result<EngineStats, ErrorCode> {
        self.handle
            .stats()
            .map(|stats| EngineStats::from(&stats))
            .map_err(to_js_error)
    }

    /// Runs one unit of work in stepped mode. Returns false if the engine is idle.
    #[napi(catch_unwind)]
    pub fn step(&self) -> Result<bool, ErrorCode> {
        self.handle.step().map_err(to_js_error)
    }

    /// Sets the simulated clock in stepped mode. It drives the expiry of the RocksDB snapshots that
    /// scans pin.
    #[napi(catch_unwind)]
    pub fn set_now(&self, ms: f64) -> Result<(), ErrorCode> {
        self.handle.set_now(to_u64("ms", ms)?).map_err(to_js_error)
    }

    /// Simulates a power loss and closes the engine. `seed` decides which unsynced writes are lost
    /// or torn. In-memory disks only.
    #[napi(catch_unwind)]
    pub fn crash(&self, seed: f64) -> Result<(), ErrorCode> {
        self.handle
            .engine()
            .crash(to_u64("seed", seed)?)
            .map_err(to_js_error)
    }

    /// Makes the n-th file operation from now fail (1 is the next one). In-memory disks only. The
    /// kinds are 'error' (EIO), 'full' (ENOSPC), 'short' (only half of the bytes are written) and
    /// 'power-loss' (all later operations fail too).
    #[napi(
        catch_unwind,
        ts_args_type = "n: number, kind: 'error' | 'full' | 'short' | 'power-loss'"
    )]
    pub fn fail_operation(&self, n: f64, kind: String) -> Result<(), ErrorCode> {
        let fault = match kind.as_str() {
            "error" => Fault::Error,
            "full" => Fault::Full,
            "short" => Fault::Short,
            "power-loss" => Fault::PowerLoss,
            other => return Err(bad_request(format!("unknown fault kind '{other}'"))),
        };
        self.handle
            .engine()
            .fail_operation(to_u64("n", n)?, fault)
            .map_err(to_js_error)
    }

    /// Like `setMemoryDiskCapacity`, for this engine's in-memory disk.
    #[napi(catch_unwind)]
    pub fn set_capacity(&self, bytes: f64) -> Result<(), ErrorCode> {
        self.handle
            .engine()
            .set_capacity(parse_capacity(bytes)?)
            .map_err(to_js_error)
    }

    /// On the handle from `open`, closes the engine for all handles. On a handle from `attach`,
    /// only detaches that handle. Waits for any running sync and store write. Idempotent.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn close(&self) -> AsyncTask<CloseTask> {
        AsyncTask::new(CloseTask {
            handle: self.handle.clone(),
            is_owner: self.is_owner,
        })
    }
}

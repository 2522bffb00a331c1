//! The distributed locks that clients use; the locks of cross-shard transactions are in `txn`. A
//! held lock is a key with a TTL, and the holder chooses its value. The key's *revision*, a version
//! number that grows with each command, is the fencing token. Locks and waiters expire by log
//! time, which no wall clock affects (see `expiry/clock.rs`).
//!
//! Every key with a TTL has a *timer row* that schedules its expiry. A lock's holder and wait queue
//! are stored in that row, so a shard split keeps them with the key:
//!
//! ```text
//! | holder's request id, 16 bytes | token u64 | then for each waiter: request id, 16 bytes |
//! expiry time u64 | ```
//! SAFETY: a lock has at most one holder, and each later holder has a higher token.
//! Claim:   a lock is granted only while its key is absent. Only the request that acquired it can
//!          renew or release it.
//! Why:     a request holds the lock exactly while the key is live with the revision that the
//!          request received. The revisions of a key only increase.
//! Assumes: a shard created by a split continues from its parent's revision, and a restored cluster
//!          starts far above the revision of its backup.
//! Tested:  tests/store/locks.rs

use super::results::{Outcome, ResultBuilder, WRONG_TYPE};
use super::staged_data::StagedData;
use crate::command::{Command, LOCK_REQUEST_ID_BYTES, kind};
use crate::store::StoreError;
use crate::store::db::keys::{NEVER, split_u64};
use crate::store::expiry::clock::lock_expiry;
use crate::store::watch::change_log::{ChangeCapture, change};

/// The limit on waiters for one lock. Each renewal by a waiter rewrites the whole queue.
const WAITERS_MAX: usize = 1_024;

/// The random id that a client chooses for one attempt to acquire a lock. Its retries, renewals and
/// unlock carry the same id; together they are one *request*.
type RequestId = [u8; LOCK_REQUEST_ID_BYTES];

/// The state of a lock at the log entry that is being executed.
pub(in crate::store) struct LockState {
    /// The revision and expiry time of the lock's key, or `None` if the lock is free.
    revision_and_expiry: Option<(u64, u64)>,
    /// `None` if the lock is free, or if an ordinary write created its key.
    holder: Option<RequestId>,
    /// The waiters in FIFO order. Each has the time at which it is dropped unless it renews its
    /// request.
    waiters: Vec<(RequestId, u64)>,
}

/// Executes a lock, renew or unlock command. If the request holds the lock afterwards, the
/// result of lock and renew is the fencing token. Otherwise renew returns 0, and lock joins the
/// queue (see `enqueue_waiter`). The result of unlock is 1 if the request held the lock, and 0
/// if not.
pub(in crate::store) fn execute_lock(
    data: &mut StagedData<'_>,
    changes: &mut ChangeCapture<'_>,
    results: &mut ResultBuilder,
    command: &Command<'_>,
    revision: u64,
) -> Result<(), StoreError> {
    // Reject the command if this log entry has used up its limit on work (see `cost.rs`).
    if let Some(rejection) = data.budget.rejection() {
        results.push_outcome(rejection);
        return Ok(());
    }
    let name = command.key;
    let expires_at = match command.ttl_ms() {
        0 => NEVER,
        ttl_ms => lock_expiry(data.clock.log_time + ttl_ms),
    };
    // `parse_batch` has checked that the value starts with a request id.
    let (&request_id, value) = command.value.split_first_chunk().expect("verified");
    let mut state = load_lock_state(data, name, revision)?;
    let held_by_request = state
        .revision_and_expiry
        .filter(|_| state.holder == Some(request_id));
    let has_no_waiter_ahead = state
        .waiters
        .first()
        .is_none_or(|(first, _)| *first == request_id);
    match (command.kind, held_by_request) {
        (kind::UNLOCK, _) => {
            if held_by_request.is_some() {
                // The overlay collects the writes that are not in RocksDB yet.
                data.overlay.delete(name, revision);
                (state.revision_and_expiry, state.holder) = (None, None);
            }
            state.waiters.retain(|(waiter, _)| *waiter != request_id);
            results.push_outcome(Outcome::number(held_by_request.is_some().into()));
        }
        // A renewal, or a retried lock command, by the current holder.
        (_, Some((token, _))) => {
            data.update_expiry(name, expires_at)?;
            state.revision_and_expiry = Some((token, expires_at));
            results.push_outcome(Outcome::number(token as i64));
        }
        (kind::RENEW, None) => results.push_outcome(Outcome::number(0)),
        // A lock command acquires the free lock.
        _ if state.revision_and_expiry.is_none() && has_no_waiter_ahead => {
            data.overlay.put(name, revision, value);
            data.overlay.last_write().expires_at = expires_at;
            (state.revision_and_expiry, state.holder) =
                (Some((revision, expires_at)), Some(request_id));
            state.waiters.retain(|(waiter, _)| *waiter != request_id);
            results.push_outcome(Outcome::number(revision as i64));
        }
        _ if state.holder.is_none() && data.read_and_charge(name)?.is_collection(data.overlay) => {
            results.push_outcome(Outcome::rejected(WRONG_TYPE))
        }
        _ => {
            enqueue_waiter(&mut state, request_id, expires_at);
            // Instead of a token, the result has a position in the *change log*, the stream that
            // serves watches. The client watches from there for a `LOCK_AVAILABLE` event.
            changes.push_watch_start_result(results);
        }
    }
    save_lock_state(data, changes, name, &state);
    Ok(())
}

/// Adds the request to the queue, or extends its expiry time if it is already waiting.
fn enqueue_waiter(state: &mut LockState, request_id: RequestId, expires_at: u64) {
    let count = state.waiters.len();
    match state
        .waiters
        .iter_mut()
        .find(|(waiter, _)| *waiter == request_id)
    {
        Some((_, waiter_expiry)) => *waiter_expiry = expires_at,
        None if count < WAITERS_MAX => state.waiters.push((request_id, expires_at)),
        None => {} // the queue is full; the client will retry
    }
}

/// Loads the state of a lock, and drops expired waiters. If the lock's key has expired, deletes
/// it at `revision`.
pub(in crate::store) fn load_lock_state(
    data: &mut StagedData<'_>,
    name: &[u8],
    revision: u64,
) -> Result<LockState, StoreError> {
    // `Some` if the key is still live.
    let revision_and_expiry = data.delete_if_expired(name, revision)?;
    // `timer` locates the row, in RocksDB or among the unwritten `timers`. `entry` reads it.
    let timer = data.timer(name)?;
    let (_due_time, bytes) = timer.entry(data.timers).unwrap_or_default();
    data.budget.charge(bytes.len());
    // Each item is a request id and a u64: the holder's token, or a waiter's expiry time.
    let mut items = bytes.chunks(LOCK_REQUEST_ID_BYTES + 8).filter_map(|item| {
        let (&request_id, number) = item.split_first_chunk()?;
        let (number, _rest) = split_u64(number)?;
        Some((request_id, number))
    });
    // The stored holder is stale if the key has since expired or been overwritten.
    let holder = items
        .next()
        .filter(|(_, token)| revision_and_expiry.is_some_and(|(revision, _)| revision == *token));
    Ok(LockState {
        revision_and_expiry,
        holder: holder.map(|(request_id, _)| request_id),
        waiters: items
            .filter(|(_, expires_at)| !data.clock.has_passed(*expires_at))
            .collect(),
    })
}

/// Stores the lock's state in its timer row, which is due when the key or the first waiter
/// expires. Notifies the first waiter through the change log. The event's revision is 0 if the
/// lock is free, and otherwise the holder's token. In the latter case, the waiter watches the
/// key itself, because an ordinary delete frees the lock without reading its queue.
pub(in crate::store) fn save_lock_state(
    data: &mut StagedData<'_>,
    changes: &mut ChangeCapture<'_>,
    name: &[u8],
    state: &LockState,
) {
    let first_waiter = state.waiters.first();
    let (token, expires_at) = state.revision_and_expiry.unwrap_or((0, NEVER));
    if let Some((request_id, _)) = first_waiter {
        changes.emit_event(
            change::LOCK_AVAILABLE,
            /* revision */ token,
            /* key */ request_id,
            /* value */ &[],
        );
    }
    let waiter_expiry = first_waiter.map_or(NEVER, |(_, waiter_expiry)| *waiter_expiry);
    // Downtime makes the timer of a lock fire early. It is then only set again.
    let due = data
        .clock
        .deadline(expires_at)
        .min(data.clock.deadline(waiter_expiry));
    // Nothing is left to expire, so delete the row. Every write to `timers` states the row's
    // new due time, which is `NEVER` for a deletion.
    if due == NEVER {
        return data.timers.delete(name, NEVER);
    }
    let mut bytes = Vec::new();
    if state.holder.is_some() || first_waiter.is_some() {
        // Without a holder, the first item is all zeros.
        let holder = state
            .holder
            .map(|request_id| (request_id, token))
            .unwrap_or_default();
        for (request_id, number) in std::iter::once(&holder).chain(&state.waiters) {
            bytes.extend_from_slice(request_id);
            bytes.extend_from_slice(&number.to_le_bytes());
        }
    }
    data.timers.put(name, due, &bytes);
}

//! The queues through which the engine's threads return data to one JavaScript thread. There are
//! two:
//!
//! - *results*: the outcomes of the write commands in committed log entries, in log order;
//! - *responses*: the replies to asynchronous requests such as reads. Each request has a *tag*, a
//!   number chosen by the caller, which its response repeats.
//!
//! Notifications are coalesced: after one `notify` call, there is no other until `arm` is called.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Condvar, Mutex, RwLock};

use super::damage::DamageFile;
use super::error::{EngineError, ErrorCode};
use crate::bytes::u32_at;

/// Tells the JavaScript thread to poll the engine. Called from any thread, and must neither block
/// nor panic.
pub type Notify = Box<dyn Fn() + Send + Sync>;

/// The size of the header that precedes one entry's results, as JavaScript receives them:
///
/// ```text
/// 0       8      16        20      24      28
/// | index | term | batches | bytes | group | zero | results of each batch …
/// ```
/// `batches` is the number of client command batches in the entry, and `bytes` is the length after
/// the header. The store writes the first 24 bytes, and `take_results` adds the group.
pub const RESULT_HEADER_BYTES: usize = 32;
/// The part of the result header that the store writes.
const STORE_HEADER_BYTES: usize = 24;

/// The size of a response header: `length u32, tag u32, status u32, zero u32`. `length` bytes
/// follow, padded to a multiple of 8. `status` says what they are: the payload if it is 0, and
/// otherwise the message of the error with that wire code.
pub const RESPONSE_HEADER_BYTES: usize = 16;

/// The outcome of a call that writes to the caller's buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// This many bytes were written.
    Written(usize),
    /// Nothing was done, because the buffer must have this many bytes.
    NeedsBytes(usize),
}

/// The results of consecutive entries of one group. The first `taken` bytes have been delivered.
struct GroupResults {
    group: u32,
    bytes: Vec<u8>,
    taken: usize,
}

#[derive(Default)]
struct ResponseQueue {
    ready: VecDeque<Vec<u8>>,
    /// The number of requests that have no response yet, and the bytes reserved for them.
    in_flight: usize,
    in_flight_bytes: usize,
}

/// The completion queues of one `EngineHandle`. Their size is bounded; see `has_results_capacity`
/// and `admit`.
pub struct CompletionQueues {
    notify: Option<Notify>,
    /// Sees the error of each request, so that damage is noticed whichever request meets it.
    damage: Arc<DamageFile>,
    /// True if the next `wake` calls `notify`.
    armed: AtomicBool,
    results: Mutex<VecDeque<GroupResults>>,
    results_bytes: AtomicUsize,
    results_bytes_max: usize,
    results_taken: Condvar,
    detached: AtomicBool,
    responses: Mutex<ResponseQueue>,
    responses_taken: Condvar,
    responses_bytes: AtomicUsize,
    responses_bytes_max: usize,
}

/// Maximum number of in-flight requests plus untaken responses.
const PENDING_RESPONSES_MAX: usize = 65_536;
/// Replication has higher limits than clients, which therefore cannot starve it. The factor allows
/// for the large responses that can take the clients past their own limit.
const REPLICATION_LIMIT_FACTOR: usize = 3;

/// Whom a request serves.
#[derive(Clone, Copy)]
pub enum Purpose {
    Client,
    Replication,
}

impl Purpose {
    fn limit(self, client_limit: usize) -> usize {
        match self {
            Purpose::Client => client_limit,
            Purpose::Replication => client_limit.saturating_mul(REPLICATION_LIMIT_FACTOR),
        }
    }
}

impl CompletionQueues {
    pub(crate) fn new(
        notify: Option<Notify>,
        damage: Arc<DamageFile>,
        results_bytes_max: usize,
        responses_bytes_max: usize,
    ) -> CompletionQueues {
        CompletionQueues {
            notify,
            damage,
            armed: AtomicBool::new(true),
            results_bytes_max,
            responses_bytes_max,
            results: Default::default(),
            results_bytes: Default::default(),
            results_taken: Default::default(),
            detached: Default::default(),
            responses: Default::default(),
            responses_taken: Default::default(),
            responses_bytes: Default::default(),
        }
    }

    /// Lets the next `wake` call `notify` again. Call it before checking for results and responses,
    /// so that one that is queued concurrently is either seen by that check or triggers a
    /// notification.
    pub fn arm(&self) {
        self.armed.store(true, Ordering::SeqCst);
    }

    /// Notifies the JavaScript thread, unless it has been notified since the last `arm`.
    pub fn wake(&self) {
        if let Some(notify) = &self.notify
            && self.armed.swap(false, Ordering::SeqCst)
        {
            notify();
        }
    }

    /// Called when the JavaScript thread releases its handle. Nothing more is queued afterwards.
    /// Wakes the threads that wait for the queues to drain.
    pub fn detach(&self) {
        self.detached.store(true, Ordering::SeqCst);
        self.armed.store(false, Ordering::SeqCst);
        let mut results = self.results.lock();
        results.clear();
        self.results_bytes.store(0, Ordering::Relaxed);
        drop(results);
        self.wake_blocked_producers();
    }

    pub fn is_detached(&self) -> bool {
        self.detached.load(Ordering::SeqCst)
    }

    /// Returns true if more results may be queued. The limit is soft: the push that exceeds it is
    /// still accepted.
    pub fn has_results_capacity(&self) -> bool {
        self.detached.load(Ordering::Relaxed)
            || self.results_bytes.load(Ordering::Relaxed) < self.results_bytes_max
    }

    /// Blocks the thread that applies log entries until there is capacity for results or
    /// `should_stop` returns true.
    pub fn wait_for_results_capacity(&self, should_stop: &dyn Fn() -> bool) {
        let mut results = self.results.lock();
        while !self.has_results_capacity() && !should_stop() {
            self.results_taken.wait(&mut results);
        }
    }

    /// Wakes the threads that wait for capacity, so that they check `should_stop` again.
    pub fn wake_blocked_producers(&self) {
        let guard = self.results.lock();
        self.results_taken.notify_all();
        drop(guard);
        let _guard = self.responses.lock();
        self.responses_taken.notify_all();
    }

    /// Queues the store's output for `group`: the results of whole entries, each with a 24-byte
    /// header. The caller must call `wake` afterwards.
    pub fn push_results(&self, group: u32, bytes: Vec<u8>) {
        let mut results = self.results.lock();
        if bytes.is_empty() || self.detached.load(Ordering::Relaxed) {
            return;
        }
        self.results_bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        results.push_back(GroupResults {
            group,
            bytes,
            taken: 0,
        });
    }

    /// Moves the results of as many whole entries as fit into `out`, oldest first.
    pub fn take_results(&self, out: &mut [u8]) -> Output {
        let mut results = self.results.lock();
        let mut written = 0;
        let mut consumed_total = 0;
        while let Some(group_results) = results.front_mut() {
            let (copied_bytes, consumed_bytes) =
                copy_entry_results(group_results, &mut out[written..]);
            written += copied_bytes;
            consumed_total += consumed_bytes;
            if group_results.taken < group_results.bytes.len() {
                break;
            }
            results.pop_front();
        }
        self.results_bytes
            .fetch_sub(consumed_total, Ordering::Relaxed);
        if self.has_results_capacity() {
            self.results_taken.notify_all();
        }
        match results.front() {
            Some(GroupResults { bytes, taken, .. }) if written == 0 => Output::NeedsBytes(
                entry_results_length(&bytes[*taken..]) + RESULT_HEADER_BYTES - STORE_HEADER_BYTES,
            ),
            _ => Output::Written(written),
        }
    }

    /// Returns the size of the results that have not been taken yet.
    pub fn results_bytes(&self) -> usize {
        self.results_bytes.load(Ordering::Relaxed)
    }

    /// Admits the request `tag`, and reserves `bytes` until it has a response. If too many requests
    /// or responses are pending, responds with ERAFT_OVERLOADED and returns `None`.
    pub fn admit(self: &Arc<Self>, tag: u32, bytes: usize, purpose: Purpose) -> Option<Responder> {
        let mut responses = self.responses.lock();
        let pending_count = responses.in_flight + responses.ready.len();
        let pending_bytes =
            responses.in_flight_bytes + self.responses_bytes.load(Ordering::Relaxed);
        if pending_count >= purpose.limit(PENDING_RESPONSES_MAX)
            || pending_bytes >= purpose.limit(self.responses_bytes_max)
        {
            drop(responses);
            let message = "too many reads are pending; retry later";
            self.reject(tag, &EngineError::new(ErrorCode::Overloaded, message));
            return None;
        }
        responses.in_flight += 1;
        responses.in_flight_bytes += bytes;
        Some(Responder {
            completions: self.clone(),
            tag,
            reserved_bytes: bytes,
        })
    }

    /// Responds with `error` to a request that was not admitted.
    pub fn reject(&self, tag: u32, error: &EngineError) {
        self.report_damage(error);
        self.push_response(encode_response(tag, |_| Err(error.clone())), None);
    }

    fn report_damage(&self, error: &EngineError) {
        self.damage.report(error, |_| ());
    }

    /// Blocks until the untaken responses are below the byte limit or `should_stop` returns true. A
    /// small request can have a large response, so read threads call this before each request.
    pub fn wait_for_responses_capacity(&self, should_stop: &dyn Fn() -> bool) {
        let mut responses = self.responses.lock();
        while self.responses_bytes.load(Ordering::Relaxed) >= self.responses_bytes_max
            && !self.detached.load(Ordering::Relaxed)
            && !should_stop()
        {
            self.responses_taken.wait(&mut responses);
        }
    }

    /// Queues a response and releases the request's `reserved_bytes`, which is `None` if the
    /// request was rejected without a reservation.
    fn push_response(&self, bytes: Vec<u8>, reserved_bytes: Option<usize>) {
        let mut responses = self.responses.lock();
        if let Some(bytes) = reserved_bytes {
            responses.in_flight -= 1;
            responses.in_flight_bytes -= bytes;
        }
        if !self.detached.load(Ordering::Relaxed) {
            self.responses_bytes
                .fetch_add(bytes.len(), Ordering::Relaxed);
            responses.ready.push_back(bytes);
        }
        drop(responses);
        self.wake();
    }

    /// Like `take_results`, for responses.
    pub fn take_responses(&self, out: &mut [u8]) -> Output {
        let mut responses = self.responses.lock();
        let mut written = 0;
        while let Some(response) = responses.ready.front() {
            if response.len() > out.len() - written {
                break;
            }
            out[written..written + response.len()].copy_from_slice(response);
            written += response.len();
            responses.ready.pop_front();
        }
        self.responses_bytes.fetch_sub(written, Ordering::Relaxed);
        self.responses_taken.notify_all();
        match responses.ready.front() {
            Some(response) if written == 0 => Output::NeedsBytes(response.len()),
            _ => Output::Written(written),
        }
    }

    /// Returns the size of the responses that have not been taken yet.
    pub fn responses_bytes(&self) -> usize {
        self.responses_bytes.load(Ordering::Relaxed)
    }
}

/// Copies the results of as many whole entries as fit to `out`, adding the group to each header.
/// Returns (bytes written, bytes consumed).
fn copy_entry_results(group_results: &mut GroupResults, out: &mut [u8]) -> (usize, usize) {
    let start = group_results.taken;
    let mut written = 0;
    while group_results.taken < group_results.bytes.len() {
        let entry_results = &group_results.bytes[group_results.taken..];
        let length = entry_results_length(entry_results);
        let output_length = length + RESULT_HEADER_BYTES - STORE_HEADER_BYTES;
        if output_length > out.len() - written {
            break;
        }
        let target = &mut out[written..written + output_length];
        target[..STORE_HEADER_BYTES].copy_from_slice(&entry_results[..STORE_HEADER_BYTES]);
        target[24..28].copy_from_slice(&group_results.group.to_le_bytes());
        target[28..32].fill(0);
        target[RESULT_HEADER_BYTES..].copy_from_slice(&entry_results[STORE_HEADER_BYTES..length]);
        written += output_length;
        group_results.taken += length;
    }
    (written, group_results.taken - start)
}

/// Returns the length, including the header, of the first entry's results in the store's output.
/// Reads the header's `bytes` field, at offset 20.
fn entry_results_length(entry_results: &[u8]) -> usize {
    STORE_HEADER_BYTES + u32_at(entry_results, 20) as usize
}

/// Sends the response to one admitted request.
pub struct Responder {
    /// The queues of the JavaScript thread that made the request.
    pub completions: Arc<CompletionQueues>,
    tag: u32,
    reserved_bytes: usize,
}

impl Responder {
    /// Responds with the payload that `write` appends to its argument, or with its error.
    pub fn respond_with(self, write: impl FnOnce(&mut Vec<u8>) -> Result<(), EngineError>) {
        let response = encode_response(self.tag, |out| {
            write(out).inspect_err(|error| self.completions.report_damage(error))
        });
        self.completions
            .push_response(response, Some(self.reserved_bytes));
    }

    pub fn respond(self, outcome: Result<impl AsRef<[u8]>, EngineError>) {
        self.respond_with(|out| outcome.map(|payload| out.extend_from_slice(payload.as_ref())));
    }
}

fn encode_response(
    tag: u32,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), EngineError>,
) -> Vec<u8> {
    let mut bytes = vec![0; RESPONSE_HEADER_BYTES];
    if let Err(error) = write(&mut bytes) {
        bytes = [&[0; RESPONSE_HEADER_BYTES], error.message.as_bytes()].concat();
        bytes[8..12].copy_from_slice(&u32::from(error.code.wire_code()).to_le_bytes());
    }
    let length = bytes.len() - RESPONSE_HEADER_BYTES;
    bytes.resize(bytes.len().next_multiple_of(8), 0);
    bytes[0..4].copy_from_slice(&(length as u32).to_le_bytes());
    bytes[4..8].copy_from_slice(&tag.to_le_bytes());
    bytes
}

/// The queues through which each JavaScript thread receives completed work, listed here so that all
/// threads can be woken.
#[derive(Default)]
pub(crate) struct Subscribers(RwLock<Vec<Weak<CompletionQueues>>>);

impl Subscribers {
    pub fn add(&self, queues: &Arc<CompletionQueues>) {
        let mut list = self.0.write();
        list.retain(|weak| weak.strong_count() > 0);
        list.push(Arc::downgrade(queues));
    }

    pub fn for_each(&self, action: impl Fn(&CompletionQueues)) {
        self.0
            .read()
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|queues| action(&queues));
    }

    pub fn wake_all(&self) {
        self.for_each(CompletionQueues::wake);
    }
}

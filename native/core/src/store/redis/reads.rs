//! Runs read-only Redis commands on a read snapshot. One call does a bounded amount of work, so it
//! may answer only the first commands. `proto/command.fbs` specifies the request and the result.

use eraft_redis::{Abort, Reply, ReplyWindow, Request};

use super::acl_scope::AclScope;
use super::snapshot_keys::{Interruption, KeyScope, RowSource, SnapshotKeys};
use crate::bytes::put_u32;
use crate::command::limits::{KEY_BYTES_MAX, REPLY_BYTES_MAX};
use crate::command::{ReadRequest, RedisReads};
use crate::store::StoreError;
use crate::store::encode::write_redis_result;
use crate::store::read::read_snapshot::ReadSnapshot;

/// No further command starts once a call has reached this cost, in the unit of `apply/cost.rs`.
const CALL_COST_TARGET: usize = 1024 * 1024;
/// No further command starts once the replies have this size. They become one JavaScript string,
/// and V8 is slow to allocate a string of 128 KiB or more.
const CALL_REPLY_BYTES_TARGET: usize = 96 * 1024;
/// The cost limit of a call on a thread that must not block: a millisecond or two.
const NONBLOCKING_COST_MAX: usize = 2 * CALL_COST_TARGET;
/// A larger reply that lists a collection's items is read in parts.
const WHOLE_LISTING_BYTES: usize = 1024 * 1024;
const PART_BYTES: usize = 256 * 1024;
const RESULT_HEADER_BYTES: usize = 18;
/// An upper bound on the other fields of a `ReadResult` or `ScanPage`, without its key.
const ENVELOPE_BYTES: usize = 256;
const RESULT_BYTES_MAX: usize = REPLY_BYTES_MAX - KEY_BYTES_MAX - ENVELOPE_BYTES;

/// What the first unanswered command needs.
#[derive(Clone, Copy)]
enum Next {
    /// Nothing but another call. Also used when all commands are answered.
    Continue,
    /// A scan, which reads its reply in parts (see `read_part`).
    Parts {
        next_item: u32,
    },
    HigherCostLimit,
    /// Execution through the Raft log.
    Log,
}

/// Appends a `ReadResult`, and reduces the caller's `budget` by its cost. Returns false if `source`
/// is memory, and a read thread must repeat the request.
pub(in crate::store) fn read_replies(
    snapshot: &ReadSnapshot,
    source: RowSource<'_>,
    request: &ReadRequest<'_>,
    reads: RedisReads<'_>,
    budget: &mut usize,
    out: &mut Vec<u8>,
) -> Result<bool, StoreError> {
    snapshot.check_read(request)?;
    let is_nonblocking = matches!(source, RowSource::Memory { .. });
    let cost_max = match is_nonblocking {
        true => reads.cost_max.min(NONBLOCKING_COST_MAX),
        false => reads.cost_max,
    };
    let scope = KeyScope::Shard(AclScope(reads.scope));
    let keys = SnapshotKeys::new(snapshot, source, scope, cost_max);
    write_redis_result(out, snapshot.revision(), |out| {
        let mut call = Call::begin(snapshot, keys, reads, out);
        let outcome = call.run_commands();
        *budget = budget.saturating_sub(call.cost());
        let next = match outcome {
            Ok(next) => next,
            Err(Interruption::Failed(error)) => return Err(error),
            Err(Interruption::Miss) => return Ok(false),
            // The interrupted command starts the next call, with the full cost and size limits.
            Err(_) if call.completed > 0 => Next::Continue,
            Err(Interruption::OverBudget) if is_nonblocking => return Ok(false),
            Err(Interruption::OverBudget) => Next::HigherCostLimit,
            Err(Interruption::NeedsLog) => Next::Log,
        };
        call.finish(next);
        Ok(true)
    })
}

/// Returns the result for one part of the reply to a command on `key`, and whether more follow.
pub(in crate::store) fn read_part(
    snapshot: &ReadSnapshot,
    key: &[u8],
    reads: RedisReads<'_>,
) -> Result<(Vec<u8>, bool), StoreError> {
    let (mut out, mut words) = (Vec::new(), Vec::new());
    let keys = SnapshotKeys::new(
        snapshot,
        RowSource::Disk,
        KeyScope::Only(key),
        reads.cost_max,
    );
    let mut call = Call::begin(snapshot, keys, reads, &mut out);
    call.reads.take_command(&mut words)?;
    let window = ReplyWindow {
        first_item: reads.first_item,
        bytes: PART_BYTES,
    };
    let next = match call
        .run(&words, window)
        .and_then(|reply| call.append(&reply))
    {
        Ok(next) => next,
        Err(Interruption::Failed(error)) => return Err(error),
        Err(_) => Next::Log,
    };
    call.finish(next);
    Ok((out, matches!(next, Next::Parts { .. })))
}

/// Runs the commands of one request, and appends their replies to a result.
struct Call<'c> {
    keys: SnapshotKeys<'c>,
    reads: RedisReads<'c>,
    out: &'c mut Vec<u8>,
    /// The offset of the result's header in `out`.
    start: usize,
    completed: u32,
    error_replies: u32,
}

impl<'c> Call<'c> {
    fn begin(
        snapshot: &ReadSnapshot,
        mut keys: SnapshotKeys<'c>,
        reads: RedisReads<'c>,
        out: &'c mut Vec<u8>,
    ) -> Self {
        let clock = snapshot.applied().clock().at_log_time(reads.log_time);
        keys.ttl_time = keys.ttl_time.max(clock.ttl_time());
        keys.seed = reads.seed;
        let start = out.len();
        out.resize(start + RESULT_HEADER_BYTES, 0);
        Call {
            keys,
            reads,
            out,
            start,
            completed: 0,
            error_replies: 0,
        }
    }

    fn run_commands(&mut self) -> Result<Next, Interruption> {
        let window = ReplyWindow {
            first_item: 0,
            bytes: WHOLE_LISTING_BYTES,
        };
        let mut words = Vec::new();
        while self.keys.cost < CALL_COST_TARGET
            && self.out.len() - self.start < CALL_REPLY_BYTES_TARGET
        {
            let has_command = self.reads.take_command(&mut words);
            if !has_command.map_err(|error| Interruption::Failed(error.into()))? {
                break;
            }
            match self.run(&words, window)? {
                // All parts must come from one snapshot, and this one is not kept.
                Reply::Part {
                    next_item: Some(_), ..
                } => return Ok(Next::Parts { next_item: 0 }),
                reply => self.append(&reply)?,
            };
        }
        Ok(Next::Continue)
    }

    fn run(&mut self, words: &[&[u8]], window: ReplyWindow) -> Result<Reply, Interruption> {
        let (name, args) = words.split_first().ok_or(Interruption::NeedsLog)?;
        // A script needs the whole replies of the commands that it calls.
        let is_script = name
            .get(..4)
            .is_some_and(|start| start.eq_ignore_ascii_case(b"eval"));
        self.keys.window = (!is_script).then_some(window);
        let mut request = Request {
            keys: &mut self.keys,
            received_at_ms: (self.reads.unix_micros / 1000) as i64,
            resp3: self.reads.resp3,
            database: self.reads.database,
        };
        let result = eraft_redis::run(&mut request, name, args);
        self.keys.interruption.take().map_or(Ok(()), Err)?;
        match result {
            Ok(reply) => Ok(reply),
            Err(Abort::Failed(message)) => Ok(Reply::Error(message.into())),
            Err(Abort::PageMissing) => unreachable!("a snapshot has all pages of its collections"),
        }
    }

    fn append(&mut self, reply: &Reply) -> Result<Next, Interruption> {
        let reply_start = self.out.len();
        reply.encode(self.reads.resp3, self.out);
        if self.out.len() - self.start > RESULT_BYTES_MAX {
            self.out.truncate(reply_start);
            return Err(Interruption::NeedsLog);
        }
        if let Reply::Part {
            next_item: Some(next_item),
            ..
        } = *reply
        {
            return Ok(Next::Parts { next_item });
        }
        self.completed += 1;
        self.error_replies += u32::from(matches!(reply, Reply::Error(_)));
        Ok(Next::Continue)
    }

    fn cost(&self) -> usize {
        self.keys.cost.min(self.keys.cost_max)
    }

    /// Fills in the result's header. `ReadResult` in `proto/command.fbs` defines the tags.
    ///
    /// ```text
    /// | completed u32 | error replies u32 | cost u32 | next item u32 | overdue u8 | tag u8 |
    /// ```
    fn finish(self, next: Next) {
        let (tag, next_item) = match next {
            Next::Continue => (0, 0),
            Next::Parts { next_item } => (1, next_item),
            Next::HigherCostLimit => (2, 0),
            Next::Log => (3, 0),
        };
        let fields = [
            self.completed,
            self.error_replies,
            self.cost() as u32,
            next_item,
        ];
        for (index, field) in fields.into_iter().enumerate() {
            put_u32(self.out, self.start + 4 * index, field);
        }
        let header_end = self.start + RESULT_HEADER_BYTES;
        self.out[header_end - 2] = u8::from(self.keys.has_read_overdue_key);
        self.out[header_end - 1] = tag;
    }
}

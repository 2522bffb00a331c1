//! XACK, XPENDING, XCLAIM and XAUTOCLAIM: the commands on a consumer group's *pending* entries,
//! which were delivered and not yet acknowledged.

use super::group::{Consumer, Group, Pending, idle_ms};
use super::stream::{
    DELIVERED_BYTES_MAX, Id, delivered_bytes, entry_reply, id_reply, parse_id, parse_id_range,
    parse_ids,
};
use crate::arguments::{SYNTAX_ERROR, at_least, integer, lowercase_name, take_argument};
use crate::{Event, RedisResult, Reply, Request, command_error};

/// XAUTOCLAIM examines at most this many pending entries for each one that it may claim.
const ATTEMPTS_PER_CLAIM: usize = 10;
const AUTO_CLAIM_COUNT_DEFAULT: usize = 100;

pub(super) fn acknowledge(
    request: &mut Request<'_>,
    key: &[u8],
    name: &[u8],
    ids: &[&[u8]],
) -> RedisResult {
    let mut group = Group::open(request, key, name)?;
    let mut count = 0;
    if group.exists {
        for id in parse_ids(ids)? {
            count += i64::from(group.remove_pending(request, id)?);
        }
        group.save(request, Event::Silent)?;
    }
    Ok(Reply::Integer(count))
}

/// Implements XPENDING without a range.
pub(super) fn summarize(request: &mut Request<'_>, key: &[u8], name: &[u8]) -> RedisResult {
    let group = Group::open_existing(request, key, name)?;
    let ranks = group.pending_ranks(request, None, 0..=Id::MAX)?;
    if ranks.is_empty() {
        return Ok(Reply::Array(vec![
            Reply::Integer(0),
            Reply::Null,
            Reply::Null,
            Reply::NullArray,
        ]));
    }
    let mut owners = Vec::new();
    for Consumer { name: consumer, .. } in group.consumers(request)? {
        if let count @ 1.. = group
            .pending_ranks(request, Some(&consumer), 0..=Id::MAX)?
            .len()
        {
            owners.push(Reply::Array(vec![
                Reply::Bulk(consumer),
                Reply::Bulk(count.to_string().into()),
            ]));
        }
    }
    let [first, last] = [ranks.start, ranks.end - 1].map(|rank| group.pending_at(request, rank));
    Ok(Reply::Array(vec![
        Reply::count(ranks.len()),
        id_reply(first?.id),
        id_reply(last?.id),
        Reply::Array(owners),
    ]))
}

/// Implements XPENDING with the arguments `[IDLE ms] start end count [consumer]`.
pub(super) fn list(
    request: &mut Request<'_>,
    key: &[u8],
    name: &[u8],
    args: &[&[u8]],
) -> RedisResult {
    let (idle_ms_min, args) = match args {
        [option, ms, rest @ ..] if lowercase_name(option) == "idle" => (integer(ms)?, rest),
        _ => (0, args),
    };
    let (start, end, count, consumer) = match *args {
        [start, end, count] => (start, end, count, None),
        [start, end, count, consumer] => (start, end, count, Some(consumer)),
        _ => return command_error(SYNTAX_ERROR),
    };
    let count = integer(count)?;
    let ids = parse_id_range(start, end)?;
    let group = Group::open_existing(request, key, name)?;
    let mut replies = Vec::new();
    let mut ranks = group.pending_ranks(request, consumer, ids)?;
    while (replies.len() as i64) < count
        && let Some(rank) = ranks.next()
    {
        let pending = group.pending_at(request, rank)?;
        let idle_ms = idle_ms(request, pending.delivered_at);
        if idle_ms >= idle_ms_min {
            replies.push(Reply::Array(vec![
                id_reply(pending.id),
                Reply::Bulk(pending.consumer),
                Reply::Integer(idle_ms),
                Reply::Integer(pending.delivery_count),
            ]));
        }
    }
    Ok(Reply::Array(replies))
}

/// One XCLAIM or XAUTOCLAIM: its options, and its results so far.
struct Claim<'a> {
    consumer: &'a [u8],
    idle_ms_min: i64,
    delivered_at: i64,
    delivery_count: Option<i64>,
    is_forced: bool,
    returns_only_ids: bool,
    claimed: Vec<Reply>,
    deleted: Vec<Reply>,
    /// What the attempts count towards `DELIVERED_BYTES_MAX`.
    bytes: usize,
}

impl<'a> Claim<'a> {
    fn new(request: &Request<'_>, consumer: &'a [u8], idle_ms_min: &[u8]) -> RedisResult<Self> {
        Ok(Claim {
            consumer,
            idle_ms_min: integer(idle_ms_min)?,
            delivered_at: request.received_at_ms,
            delivery_count: None,
            is_forced: false,
            returns_only_ids: false,
            claimed: Vec::new(),
            deleted: Vec::new(),
            bytes: 0,
        })
    }

    /// Claims one entry if it has been idle for long enough, or forgets it if it was deleted.
    fn attempt(
        &mut self,
        request: &mut Request<'_>,
        group: &mut Group<'_>,
        id: Id,
    ) -> RedisResult<()> {
        let fields = group.stream.fields(request, id)?;
        // An entry that is only examined counts a sixteenth of its size. It takes no space in the
        // reply, but uses the cost budget, which is much larger.
        self.bytes += fields.as_ref().map_or(0, Vec::len) / 16 + group.pending_bytes(self.consumer);
        let Some(fields) = fields else {
            self.deleted.push(id_reply(id));
            return group.remove_pending(request, id).map(drop);
        };
        let old_count = match group.pending(request, id)? {
            Some(old) if idle_ms(request, old.delivered_at) >= self.idle_ms_min => {
                old.delivery_count
            }
            // FORCE creates a pending entry, which starts with one delivery like any other.
            None if self.is_forced => 1,
            _ => return Ok(()),
        };
        // A claim with JUSTID does not count as a delivery.
        let delivery_count = self
            .delivery_count
            .unwrap_or(old_count.saturating_add((!self.returns_only_ids).into()));
        let pending = Pending {
            id,
            delivered_at: self.delivered_at,
            delivery_count,
            consumer: self.consumer.to_vec(),
        };
        group.put_pending(request, &pending)?;
        self.claimed.push(if self.returns_only_ids {
            id_reply(id)
        } else {
            self.bytes += delivered_bytes(&fields);
            entry_reply(request, id, &fields)?
        });
        Ok(())
    }

    fn save(&self, request: &mut Request<'_>, mut group: Group<'_>) -> RedisResult<()> {
        let event = group.touch_consumer(request, self.consumer, !self.claimed.is_empty())?;
        group.save(request, event)
    }
}

pub(super) fn claim(
    request: &mut Request<'_>,
    key: &[u8],
    name: &[u8],
    consumer: &[u8],
    idle_ms_min: &[u8],
    args: &[&[u8]],
) -> RedisResult {
    let mut group = Group::open_existing(request, key, name)?;
    let mut claim = Claim::new(request, consumer, idle_ms_min)?;
    let now = request.received_at_ms;
    let ids: Vec<_> = args.iter().map_while(|arg| parse_id(arg).ok()).collect();
    let mut options = &args[ids.len()..];
    while let Some(option) = options.split_off_first() {
        let has_value = !options.is_empty();
        let mut value = || take_argument(&mut options);
        match &*lowercase_name(option) {
            "force" => claim.is_forced = true,
            "justid" => claim.returns_only_ids = true,
            "idle" if has_value => claim.delivered_at = now.saturating_sub(integer(value()?)?),
            "time" if has_value => claim.delivered_at = integer(value()?)?,
            "retrycount" if has_value => {
                claim.delivery_count = Some(integer(value()?)?).filter(|count| *count >= 0)
            }
            "lastid" if has_value => {
                group.last_delivered = group.last_delivered.max(parse_id(value()?)?)
            }
            option => return command_error(format!("Unrecognized XCLAIM option '{option}'")),
        }
    }
    // As in Redis, an impossible time is not an error, because the client's clock may differ.
    if !(0..=now).contains(&claim.delivered_at) {
        claim.delivered_at = now;
    }
    for id in ids {
        claim.attempt(request, &mut group, id)?;
    }
    claim.save(request, group)?;
    Ok(Reply::Array(claim.claimed))
}

pub(super) fn auto_claim(
    request: &mut Request<'_>,
    key: &[u8],
    name: &[u8],
    consumer: &[u8],
    idle_ms_min: &[u8],
    start: &[u8],
    mut options: &[&[u8]],
) -> RedisResult {
    const INVALID_COUNT: &str = "COUNT must be > 0";
    let mut claim = Claim::new(request, consumer, idle_ms_min)?;
    let ids = parse_id_range(start, b"+")?;
    let mut count = AUTO_CLAIM_COUNT_DEFAULT;
    while let Some(option) = options.split_off_first() {
        match &*lowercase_name(option) {
            "justid" => claim.returns_only_ids = true,
            "count" => count = at_least(1, take_argument(&mut options)?, INVALID_COUNT)?,
            _ => return command_error(SYNTAX_ERROR),
        }
    }
    let Some(attempts) = count.checked_mul(ATTEMPTS_PER_CLAIM) else {
        return command_error(INVALID_COUNT);
    };
    let mut group = Group::open_existing(request, key, name)?;
    // No more attempts than this fit `DELIVERED_BYTES_MAX`.
    let attempts = attempts.min(1 + DELIVERED_BYTES_MAX / group.pending_bytes(consumer));
    // Claims shift the ranks, so the IDs are read first. The extra ID may become the cursor.
    let ranks = group.pending_ranks(request, None, ids)?.take(attempts + 1);
    let ids = ranks
        .map(|rank| Ok(group.pending_at(request, rank)?.id))
        .collect::<RedisResult<Vec<_>>>()?;
    // The cursor 0-0 tells the client that no pending entries remain.
    let mut cursor = 0;
    for (index, id) in ids.into_iter().enumerate() {
        if index == attempts
            || claim.claimed.len() + claim.deleted.len() == count
            || claim.bytes >= DELIVERED_BYTES_MAX
        {
            cursor = id;
            break;
        }
        claim.attempt(request, &mut group, id)?;
    }
    claim.save(request, group)?;
    Ok(Reply::Array(vec![
        id_reply(cursor),
        Reply::Array(claim.claimed),
        Reply::Array(claim.deleted),
    ]))
}

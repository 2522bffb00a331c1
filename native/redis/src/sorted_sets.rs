//! Redis commands on sorted sets. `set_algebra.rs` has unions, intersections and differences.

use std::ops::{Bound, Range};

use super::arguments::{
    MultiPop, SYNTAX_ERROR, float, integer, lowercase_name, pop_count, rank_range, validate_timeout,
};
use super::collection::Direction::{self, Backward, Forward};
use super::collection::Item;
use super::members::{self, Members, flat_replies, items_reply};
use super::reply::format_double;
use super::score_index::{SortedSet, decode_score};
use super::{Event, RedisResult, Reply, Request, ValueType, command_error};

pub(super) const READ_COMMANDS: &str = "zcard zscore zmscore zrank zrevrank zcount zlexcount zrange zrevrange zrangebyscore zrevrangebyscore zrangebylex zrevrangebylex zrandmember zscan";
pub(super) const WRITE_COMMANDS: &str = "zadd zincrby zrem zremrangebyrank zremrangebyscore zremrangebylex zrangestore zpopmin zpopmax bzpopmin bzpopmax zmpop bzmpop";

pub(super) fn dispatch(
    request: &mut Request<'_>,
    name: &str,
    args: &[&[u8]],
) -> Option<RedisResult> {
    Some(match (name, args) {
        ("zcard", [key]) => SortedSet::open(request, key).map(|set| Reply::count(set.len())),
        ("zscore", [key, member]) => {
            SortedSet::open(request, key).and_then(|set| score(request, &set, member))
        }
        ("zmscore", [key, _, ..]) => SortedSet::open(request, key).and_then(|set| {
            Reply::try_array(args[1..].iter().map(|member| score(request, &set, member)))
        }),
        ("zrank" | "zrevrank", [key, member]) => rank(request, key, member, direction_of(name)),
        ("zcount", [key, min, max]) => count(request, key, Limits::parse(By::Score, min, max)),
        ("zlexcount", [key, min, max]) => count(request, key, Limits::parse(By::Member, min, max)),
        (
            "zrange" | "zrevrange" | "zrangebyscore" | "zrevrangebyscore" | "zrangebylex"
            | "zrevrangebylex",
            [key, from, to, options @ ..],
        ) => RangeQuery::parse(name, from, to, options).and_then(|query| {
            Ok(items_reply(
                query.run(request, key)?,
                query.with_scores.then_some(score_reply),
                request.resp3,
            ))
        }),
        ("zrangestore", [destination, key, from, to, options @ ..]) => {
            RangeQuery::parse(name, from, to, options)
                .and_then(|query| query.run(request, key))
                .and_then(|items| store(request, destination, &items, Event::ZRangeStore))
        }
        ("zrandmember", [key, rest @ ..]) => members::random_members(
            request,
            key,
            ValueType::SortedSet,
            rest,
            Some(("withscores", score_reply)),
        ),
        ("zscan", [key, cursor, options @ ..]) => {
            let as_text = |score: Vec<u8>| Reply::Bulk(format_double(decode_score(&score)).into());
            members::scan(
                request,
                key,
                ValueType::SortedSet,
                cursor,
                options,
                Some(as_text),
            )
        }
        ("zadd", [key, _, _, ..]) => add(request, key, &args[1..]),
        ("zincrby", [key, delta, member]) => add(request, key, &[b"incr", delta, member]),
        ("zrem", [key, _, ..]) => remove(request, key, &args[1..]),
        ("zremrangebyrank" | "zremrangebyscore" | "zremrangebylex", [key, min, max]) => {
            remove_range(request, key, By::of(name), min, max)
        }
        ("zpopmin" | "zpopmax", [key, count @ ..]) => pop(request, key, direction_of(name), count),
        ("bzpopmin" | "bzpopmax", [keys @ .., timeout]) if !keys.is_empty() => {
            validate_timeout(timeout)
                .and_then(|()| pop_first(request, keys, direction_of(name), None))
        }
        ("zmpop", [_, _, _, ..]) | ("bzmpop", [_, _, _, _, ..]) => {
            MultiPop::parse(name, args, [("min", Forward), ("max", Backward)])
                .and_then(|pop| pop_first(request, pop.keys, pop.end, Some(pop.count)))
        }
        _ => return None,
    })
}

fn direction_of(name: &str) -> Direction {
    if name.starts_with("zrev") || name.ends_with("max") {
        Backward
    } else {
        Forward
    }
}

pub(super) fn score_reply(score: Vec<u8>) -> Reply {
    Reply::Double(decode_score(&score))
}

fn score(request: &mut Request<'_>, set: &SortedSet<'_>, member: &[u8]) -> RedisResult {
    Ok(set
        .score(request, member)?
        .map_or(Reply::Null, Reply::Double))
}

fn rank(request: &mut Request<'_>, key: &[u8], member: &[u8], direction: Direction) -> RedisResult {
    let set = SortedSet::open(request, key)?;
    let Some(score) = set.score(request, member)? else {
        return Ok(Reply::Null);
    };
    let rank = set.rank(request, score, member)?;
    Ok(Reply::count(if direction == Forward {
        rank
    } else {
        set.len().saturating_sub(rank + 1)
    }))
}

// Ranges.

#[derive(Clone, Copy, PartialEq)]
enum By {
    Rank,
    Score,
    Member,
}

impl By {
    /// `name` is that of a command or an option.
    fn of(name: &str) -> By {
        match name {
            _ if name.ends_with("score") => By::Score,
            _ if name.ends_with("lex") => By::Member,
            _ => By::Rank,
        }
    }
}

/// The limits of a range. For scores and members, both limits are stored as upper bounds, so that
/// counting the members within each gives the range's start and end rank. An inclusive minimum thus
/// becomes `Excluded`, and an exclusive one `Included`.
enum Limits<'a> {
    Ranks(i64, i64),
    Scores([Bound<f64>; 2]),
    Members([Bound<&'a [u8]>; 2]),
}

impl<'a> Limits<'a> {
    fn parse(by: By, min: &'a [u8], max: &'a [u8]) -> RedisResult<Limits<'a>> {
        fn bound<T>(limit: T, is_included: bool) -> Bound<T> {
            if is_included {
                Bound::Included(limit)
            } else {
                Bound::Excluded(limit)
            }
        }
        let score = |limit: &[u8], is_min| {
            let exclusive = limit.strip_prefix(b"(");
            let score = float(exclusive.unwrap_or(limit))
                .or_else(|_| command_error("min or max is not a float"))?;
            Ok(bound(score, exclusive.is_some() == is_min))
        };
        let member = |limit: &'a [u8], is_min: bool| match limit {
            b"-" => Ok(Bound::Excluded(&[][..])),
            b"+" => Ok(Bound::Unbounded),
            [b'(', member @ ..] => Ok(bound(member, is_min)),
            [b'[', member @ ..] => Ok(bound(member, !is_min)),
            _ => command_error("min or max not valid string range item"),
        };
        Ok(match by {
            By::Rank => Limits::Ranks(integer(min)?, integer(max)?),
            By::Score => Limits::Scores([score(min, true)?, score(max, false)?]),
            By::Member => Limits::Members([member(min, true)?, member(max, false)?]),
        })
    }

    fn ranks(
        &self,
        request: &mut Request<'_>,
        set: &SortedSet<'_>,
        direction: Direction,
    ) -> RedisResult<Range<usize>> {
        let [start, end] = match *self {
            Limits::Ranks(first, last) if direction == Forward => {
                return Ok(rank_range(first, last, set.len()));
            }
            // `!index` is the same position, counted from the other end.
            Limits::Ranks(first, last) => return Ok(rank_range(!last, !first, set.len())),
            Limits::Scores(bounds) => bounds.map(|end| set.count_to_score(request, end)),
            Limits::Members(bounds) => bounds.map(|end| set.count_to_member(request, end)),
        };
        let start = start?;
        Ok(start..start.max(end?))
    }
}

struct RangeQuery<'a> {
    limits: Limits<'a>,
    direction: Direction,
    offset: usize,
    count: usize,
    with_scores: bool,
}

impl<'a> RangeQuery<'a> {
    fn parse(name: &str, from: &'a [u8], to: &'a [u8], mut options: &[&[u8]]) -> RedisResult<Self> {
        let (mut by, mut direction) = (By::of(name), direction_of(name));
        let (mut offset, mut count, mut with_scores) = (0, -1, false);
        let is_general = matches!(name, "zrange" | "zrangestore");
        while let Some(option) = options.split_off_first() {
            match (&*lowercase_name(option), options) {
                ("withscores", _) if name != "zrangestore" => with_scores = true,
                ("limit", [first, second, rest @ ..]) => {
                    (offset, count, options) = (integer(first)?, integer(second)?, rest)
                }
                ("rev", _) if is_general && direction == Forward => direction = Backward,
                (option @ ("byscore" | "bylex"), _) if is_general && by == By::Rank => {
                    by = By::of(option)
                }
                _ => return command_error(SYNTAX_ERROR),
            }
        }
        if by == By::Rank && count != -1 {
            return command_error(
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            );
        }
        if by == By::Member && with_scores {
            return command_error(
                "syntax error, WITHSCORES not supported in combination with BYLEX",
            );
        }
        let (min, max) = if by != By::Rank && direction == Backward {
            (to, from)
        } else {
            (from, to)
        };
        // A negative offset skips all members, and a negative count takes all.
        let (offset, count) = (
            if by == By::Rank { 0 } else { offset as usize },
            count as usize,
        );
        Ok(RangeQuery {
            limits: Limits::parse(by, min, max)?,
            direction,
            offset,
            count,
            with_scores,
        })
    }

    fn run(&self, request: &mut Request<'_>, key: &[u8]) -> RedisResult<Vec<Item>> {
        let set = SortedSet::open(request, key)?;
        let ranks = self.limits.ranks(request, &set, self.direction)?;
        let ranks = self
            .direction
            .first(self.direction.skip(ranks, self.offset), self.count);
        set.items(request, ranks, self.direction)
    }
}

fn count(request: &mut Request<'_>, key: &[u8], limits: RedisResult<Limits<'_>>) -> RedisResult {
    let (limits, set) = (limits?, SortedSet::open(request, key)?);
    Ok(Reply::count(limits.ranks(request, &set, Forward)?.len()))
}

// Writes.

/// Replaces `key` by a sorted set of `items`, which have encoded scores.
pub(super) fn store(
    request: &mut Request<'_>,
    key: &[u8],
    items: &[Item],
    event: Event,
) -> RedisResult {
    let mut set = SortedSet {
        members: Members::replacing(key, ValueType::SortedSet),
    };
    for item in items {
        set.put(request, &item.key, decode_score(&item.value))?;
    }
    set.members.save(request, event)?;
    Ok(Reply::count(items.len()))
}

/// The options of ZADD.
struct AddOptions {
    only_new: bool,
    only_existing: bool,
    only_greater: bool,
    only_less: bool,
    counts_changes: bool,
    increments: bool,
}

impl AddOptions {
    /// Removes the options from the front of `args`.
    fn parse(args: &mut &[&[u8]]) -> RedisResult<AddOptions> {
        const NAMES: [&str; 6] = ["nx", "xx", "gt", "lt", "ch", "incr"];
        let mut is_given = [false; 6];
        while let Some(index) = args.first().and_then(|arg| {
            NAMES
                .iter()
                .position(|name| arg.eq_ignore_ascii_case(name.as_bytes()))
        }) {
            (is_given[index], *args) = (true, &args[1..]);
        }
        let [
            only_new,
            only_existing,
            only_greater,
            only_less,
            counts_changes,
            increments,
        ] = is_given;
        if args.is_empty() || args.len() % 2 == 1 {
            command_error(SYNTAX_ERROR)
        } else if only_new && only_existing {
            command_error("XX and NX options at the same time are not compatible")
        } else if u8::from(only_new) + u8::from(only_greater) + u8::from(only_less) > 1 {
            command_error("GT, LT, and/or NX options at the same time are not compatible")
        } else if increments && args.len() > 2 {
            command_error("INCR option supports a single increment-element pair")
        } else {
            Ok(AddOptions {
                only_new,
                only_existing,
                only_greater,
                only_less,
                counts_changes,
                increments,
            })
        }
    }

    /// Returns the score to store, or `None` if the member is left alone.
    fn new_score(&self, old: Option<f64>, score: f64) -> RedisResult<Option<f64>> {
        let Some(old) = old else {
            return Ok((!self.only_existing).then_some(score));
        };
        let score = if self.increments { old + score } else { score };
        if score.is_nan() && !self.only_new {
            return command_error("resulting score is not a number (NaN)");
        }
        let is_refused = self.only_new
            || (self.only_greater && score <= old)
            || (self.only_less && score >= old);
        Ok((!is_refused).then_some(score))
    }
}

fn add(request: &mut Request<'_>, key: &[u8], args: &[&[u8]]) -> RedisResult {
    let mut pairs = args;
    let options = AddOptions::parse(&mut pairs)?;
    let has_options = pairs.len() < args.len();
    let pairs = pairs.chunks(2).map(|pair| Ok((float(pair[0])?, pair[1])));
    let (pairs, mut set) = (
        pairs.collect::<RedisResult<Vec<_>>>()?,
        SortedSet::open(request, key)?,
    );
    let (mut count, mut stored_score) = (0, None);
    for (score, member) in pairs {
        // This can fail only with INCR, which has a single pair, so nothing has changed yet.
        stored_score = if has_options {
            options.new_score(set.score(request, member)?, score)?
        } else {
            Some(score)
        };
        if let Some(score) = stored_score {
            let old = set.put(request, member, score)?;
            count += i64::from(old.is_none_or(|old| options.counts_changes && old != score));
        }
    }
    let (event, reply) = match options.increments {
        true => (
            Event::ZIncr,
            stored_score.map_or(Reply::Null, Reply::Double),
        ),
        false => (Event::ZAdd, Reply::Integer(count)),
    };
    set.members.save(request, event).map(|()| reply)
}

fn remove(request: &mut Request<'_>, key: &[u8], members: &[&[u8]]) -> RedisResult {
    let (mut set, mut count) = (SortedSet::open(request, key)?, 0);
    for member in members {
        count += i64::from(set.remove(request, member)?);
    }
    set.members.save(request, Event::ZRem)?;
    Ok(Reply::Integer(count))
}

fn remove_range(
    request: &mut Request<'_>,
    key: &[u8],
    by: By,
    min: &[u8],
    max: &[u8],
) -> RedisResult {
    let (limits, mut set) = (Limits::parse(by, min, max)?, SortedSet::open(request, key)?);
    let ranks = limits.ranks(request, &set, Forward)?;
    set.remove_range(request, ranks.clone())?;
    let event = match by {
        By::Rank => Event::ZRemRangeByRank,
        By::Score => Event::ZRemRangeByScore,
        By::Member => Event::ZRemRangeByLex,
    };
    set.members.save(request, event)?;
    Ok(Reply::count(ranks.len()))
}

fn pop_items(
    request: &mut Request<'_>,
    key: &[u8],
    direction: Direction,
    count: usize,
) -> RedisResult<Vec<Item>> {
    let mut set = SortedSet::open(request, key)?;
    let ranks = direction.first(0..set.len(), count);
    let items = set.items(request, ranks.clone(), direction)?;
    set.remove_range(request, ranks)?;
    set.members.save(
        request,
        if direction == Forward {
            Event::ZPopMin
        } else {
            Event::ZPopMax
        },
    )?;
    Ok(items)
}

fn pop(request: &mut Request<'_>, key: &[u8], direction: Direction, args: &[&[u8]]) -> RedisResult {
    let (count, is_nested) = match args {
        [] => (1, false),
        [count] => (pop_count(count)?, request.resp3),
        _ => return command_error(SYNTAX_ERROR),
    };
    Ok(items_reply(
        pop_items(request, key, direction, count)?,
        Some(score_reply),
        is_nested,
    ))
}

/// Pops from the first of `keys` that exists. With a `count`, the reply has the shape of ZMPOP.
fn pop_first(
    request: &mut Request<'_>,
    keys: &[&[u8]],
    direction: Direction,
    count: Option<usize>,
) -> RedisResult {
    for key in keys {
        let items = pop_items(request, key, direction, count.unwrap_or(1))?;
        let mut reply = match count {
            _ if items.is_empty() => continue,
            Some(_) => vec![items_reply(items, Some(score_reply), /* resp3 */ true)],
            None => flat_replies(items, Some(score_reply)),
        };
        reply.insert(0, Reply::Bulk(key.to_vec()));
        return Ok(Reply::Array(reply));
    }
    Ok(Reply::NullArray)
}

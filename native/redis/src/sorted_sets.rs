//! Redis commands on sorted sets. `set_algebra.rs` has unions, intersections and differences.

use std::ops::{Bound, Range};

use super::arguments::{
    MultiPop, SYNTAX_ERROR, float, integer, lowercase_name, rank_range, unsigned, validate_timeout,
    wrong_arity,
};
use super::collection::Direction::{self, Backward, Forward};
use super::collection::Item;
use super::generated::SortedSetCommand::{self, *};
use super::member_commands::{flat_replies, items_reply, random_members, scan};
use super::reply::format_double;
use super::score_index::{SortedSet, decode_score};
use super::{Event, RedisResult, Reply, Request, ValueType, command_error};

const TYPE: ValueType = ValueType::SortedSet;
const ENDS: [(&str, Direction); 2] = [("min", Forward), ("max", Backward)];

pub(super) fn execute(request: &mut Request<'_>, command: SortedSetCommand<'_>) -> RedisResult {
    use RangeSyntax::{Fixed, General, Store};
    match command {
        Zcard(key) => Ok(Reply::count(SortedSet::open(request, key)?.len())),
        Zscore(key, member) => {
            SortedSet::open(request, key).and_then(|set| score(request, &set, member))
        }
        Zmscore(key, members) => {
            let set = SortedSet::open(request, key)?;
            Reply::try_array(members.iter().map(|member| score(request, &set, member)))
        }
        Zrank(key, member, option) => rank(request, key, member, option, Forward),
        Zrevrank(key, member, option) => rank(request, key, member, option, Backward),
        Zcount(key, min, max) => count(request, key, Limits::parse(By::Score, min, max)?),
        Zlexcount(key, min, max) => count(request, key, Limits::parse(By::Member, min, max)?),
        Zrange(key, from, to, options) => range(request, key, General, from, to, options),
        Zrevrange(key, from, to, options) => {
            range(request, key, Fixed(By::Rank, Backward), from, to, options)
        }
        Zrangebyscore(key, from, to, options) => {
            range(request, key, Fixed(By::Score, Forward), from, to, options)
        }
        Zrevrangebyscore(key, from, to, options) => {
            range(request, key, Fixed(By::Score, Backward), from, to, options)
        }
        Zrangebylex(key, from, to, options) => {
            range(request, key, Fixed(By::Member, Forward), from, to, options)
        }
        Zrevrangebylex(key, from, to, options) => {
            range(request, key, Fixed(By::Member, Backward), from, to, options)
        }
        Zrangestore(destination, key, from, to, options) => {
            let items = RangeQuery::parse(Store, from, to, options)?.run(request, key)?;
            store(request, destination, &items, Event::ZRangeStore)
        }
        Zrandmember(key, args) => {
            random_members(request, key, TYPE, args, Some(("withscores", score_reply)))
        }
        Zscan(key, cursor, options) => scan(request, key, TYPE, cursor, options, Some(score_text)),
        Zadd(key, args) => add(request, key, args),
        Zincrby(key, delta, member) => add(request, key, &[b"incr", delta, member]),
        Zrem(key, members) => remove(request, key, members),
        Zremrangebyrank(key, min, max) => remove_range(request, key, By::Rank, min, max),
        Zremrangebyscore(key, min, max) => remove_range(request, key, By::Score, min, max),
        Zremrangebylex(key, min, max) => remove_range(request, key, By::Member, min, max),
        Zpopmin(key, count) => pop(request, key, Forward, count),
        Zpopmax(key, count) => pop(request, key, Backward, count),
        Bzpopmin(keys, timeout) => {
            validate_timeout(timeout).and_then(|()| pop_from_any(request, keys, Forward, None))
        }
        Bzpopmax(keys, timeout) => {
            validate_timeout(timeout).and_then(|()| pop_from_any(request, keys, Backward, None))
        }
        Zmpop(key_count, args) | Bzmpop(_, key_count, args) => {
            let pop = MultiPop::parse(key_count, args, ENDS)?;
            if let Bzmpop(timeout, ..) = command {
                validate_timeout(timeout)?;
            }
            pop_from_any(request, pop.keys, pop.end, Some(pop.count))
        }
    }
}

fn score_text(score: Vec<u8>) -> Reply {
    Reply::Bulk(format_double(decode_score(&score)).into())
}

pub(super) fn score_reply(score: Vec<u8>) -> Reply {
    Reply::Double(decode_score(&score))
}

fn score(request: &mut Request<'_>, set: &SortedSet<'_>, member: &[u8]) -> RedisResult {
    Ok(set
        .score(request, member)?
        .map_or(Reply::Null, Reply::Double))
}

fn rank(
    request: &mut Request<'_>,
    key: &[u8],
    member: &[u8],
    option: &[&[u8]],
    direction: Direction,
) -> RedisResult {
    let with_score = match option {
        [] => false,
        [option] if lowercase_name(option) == "withscore" => true,
        [_] => return command_error(SYNTAX_ERROR),
        _ if direction == Forward => return wrong_arity("zrank"),
        _ => return wrong_arity("zrevrank"),
    };
    let set = SortedSet::open(request, key)?;
    let Some(score) = set.score(request, member)? else {
        return Ok(if with_score {
            Reply::NullArray
        } else {
            Reply::Null
        });
    };
    let rank = set.rank(request, score, member)?;
    let rank = Reply::count(match direction {
        Forward => rank,
        Backward => set.len().saturating_sub(rank + 1),
    });
    Ok(match with_score {
        true => Reply::Array(vec![rank, Reply::Double(score)]),
        false => rank,
    })
}

// Ranges.

#[derive(Clone, Copy, PartialEq)]
enum By {
    Rank,
    Score,
    Member,
}

#[derive(Clone, Copy, PartialEq)]
enum RangeSyntax {
    /// ZRANGE, whose options select the kind of limits and the direction.
    General,
    /// ZRANGESTORE, which has the same options except for WITHSCORES.
    Store,
    /// An older command, whose name selects the kind of limits and the direction.
    Fixed(By, Direction),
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
            By::Score => Limits::Scores([
                score(min, /* is_min */ true)?,
                score(max, /* is_min */ false)?,
            ]),
            By::Member => Limits::Members([
                member(min, /* is_min */ true)?,
                member(max, /* is_min */ false)?,
            ]),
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
    fn parse(
        syntax: RangeSyntax,
        from: &'a [u8],
        to: &'a [u8],
        mut options: &[&[u8]],
    ) -> RedisResult<Self> {
        let (mut by, mut direction, is_general) = match syntax {
            RangeSyntax::Fixed(by, direction) => (by, direction, false),
            _ => (By::Rank, Forward, true),
        };
        // As in Redis, a count of -1 is the same as no LIMIT.
        let mut offset = 0;
        let mut count = -1;
        let mut with_scores = false;
        while let Some(option) = options.split_off_first() {
            match (&*lowercase_name(option), options) {
                ("withscores", _) if syntax != RangeSyntax::Store => with_scores = true,
                ("limit", [first, second, rest @ ..]) => {
                    offset = integer(first)?;
                    count = integer(second)?;
                    options = rest;
                }
                ("rev", _) if is_general && direction == Forward => direction = Backward,
                ("byscore", _) if is_general && by == By::Rank => by = By::Score,
                ("bylex", _) if is_general && by == By::Rank => by = By::Member,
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
        Ok(RangeQuery {
            limits: Limits::parse(by, min, max)?,
            direction,
            // A negative offset skips all members, and a negative count takes all.
            offset: if by == By::Rank { 0 } else { offset as usize },
            count: count as usize,
            with_scores,
        })
    }

    fn run(&self, request: &mut Request<'_>, key: &[u8]) -> RedisResult<Vec<Item>> {
        let set = SortedSet::open(request, key)?;
        let ranks = self.ranks(request, &set)?;
        set.items(request, ranks, self.direction)
    }

    fn ranks(&self, request: &mut Request<'_>, set: &SortedSet<'_>) -> RedisResult<Range<usize>> {
        let ranks = self.limits.ranks(request, set, self.direction)?;
        let ranks = self.direction.skip(ranks, self.offset);
        Ok(self.direction.first(ranks, self.count))
    }
}

fn range(
    request: &mut Request<'_>,
    key: &[u8],
    syntax: RangeSyntax,
    from: &[u8],
    to: &[u8],
    options: &[&[u8]],
) -> RedisResult {
    let query = RangeQuery::parse(syntax, from, to, options)?;
    let set = SortedSet::open(request, key)?;
    let ranks = query.ranks(request, &set)?;
    set.list(request, ranks, query.direction, query.with_scores)
}

fn count(request: &mut Request<'_>, key: &[u8], limits: Limits<'_>) -> RedisResult {
    let set = SortedSet::open(request, key)?;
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
    let mut set = SortedSet::replacing(key);
    for item in items {
        set.put(request, &item.key, decode_score(&item.value))?;
    }
    set.save(request, event)?;
    Ok(Reply::count(items.len()))
}

/// The options of ZADD.
#[derive(Default)]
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
        let mut options = AddOptions::default();
        while let [option, rest @ ..] = *args {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            match option {
                _ if is("nx") => options.only_new = true,
                _ if is("xx") => options.only_existing = true,
                _ if is("gt") => options.only_greater = true,
                _ if is("lt") => options.only_less = true,
                _ if is("ch") => options.counts_changes = true,
                _ if is("incr") => options.increments = true,
                _ => break,
            }
            *args = rest;
        }
        let exclusive = [options.only_new, options.only_greater, options.only_less];
        if args.is_empty() || args.len() % 2 == 1 {
            command_error(SYNTAX_ERROR)
        } else if options.only_new && options.only_existing {
            command_error("XX and NX options at the same time are not compatible")
        } else if exclusive.into_iter().filter(|is_given| *is_given).count() > 1 {
            command_error("GT, LT, and/or NX options at the same time are not compatible")
        } else if options.increments && args.len() > 2 {
            command_error("INCR option supports a single increment-element pair")
        } else {
            Ok(options)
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
    let pairs = pairs.collect::<RedisResult<Vec<_>>>()?;
    let mut set = SortedSet::open(request, key)?;
    let mut count = 0;
    let mut stored_score = None;
    for (score, member) in pairs {
        // `new_score` fails only with INCR, which has a single pair, so nothing has changed yet.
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
    set.save(request, event).map(|()| reply)
}

fn remove(request: &mut Request<'_>, key: &[u8], members: &[&[u8]]) -> RedisResult {
    let mut set = SortedSet::open(request, key)?;
    let removed = Reply::count_where(members, |member| set.remove(request, member))?;
    set.save(request, Event::ZRem)?;
    Ok(removed)
}

fn remove_range(
    request: &mut Request<'_>,
    key: &[u8],
    by: By,
    min: &[u8],
    max: &[u8],
) -> RedisResult {
    let limits = Limits::parse(by, min, max)?;
    let mut set = SortedSet::open(request, key)?;
    let ranks = limits.ranks(request, &set, Forward)?;
    set.remove_range(request, ranks.clone())?;
    let event = match by {
        By::Rank => Event::ZRemRangeByRank,
        By::Score => Event::ZRemRangeByScore,
        By::Member => Event::ZRemRangeByLex,
    };
    set.save(request, event)?;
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
    let event = match direction {
        Forward => Event::ZPopMin,
        Backward => Event::ZPopMax,
    };
    set.save(request, event)?;
    Ok(items)
}

fn pop(request: &mut Request<'_>, key: &[u8], direction: Direction, args: &[&[u8]]) -> RedisResult {
    let (count, is_nested) = match args {
        [] => (1, false),
        [count] => (unsigned(count)?, request.resp3),
        _ => return command_error(SYNTAX_ERROR),
    };
    let items = pop_items(request, key, direction, count)?;
    Ok(items_reply(items, Some(score_reply), is_nested))
}

/// Pops from the first of `keys` that exists. With a `count`, the reply has the shape of ZMPOP.
fn pop_from_any(
    request: &mut Request<'_>,
    keys: &[&[u8]],
    direction: Direction,
    count: Option<usize>,
) -> RedisResult {
    for key in keys {
        let items = pop_items(request, key, direction, count.unwrap_or(1))?;
        let mut reply = match count {
            _ if items.is_empty() => continue,
            Some(_) => vec![items_reply(
                items,
                Some(score_reply),
                /* is_nested */ true,
            )],
            None => flat_replies(items, Some(score_reply)),
        };
        reply.insert(0, Reply::Bulk(key.to_vec()));
        return Ok(Reply::Array(reply));
    }
    Ok(Reply::NullArray)
}

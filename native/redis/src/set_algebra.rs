//! Unions, intersections and differences of sets and sorted sets.

use std::collections::BTreeMap;

use super::arguments::{
    SYNTAX_ERROR, at_least, choice, float, integer, lowercase_name, take_argument,
};
use super::collection::Item;
use super::generated::SetAlgebraCommand::{self, *};
use super::member_commands::{flat_replies, items_reply};
use super::members::Members;
use super::score_index::{decode_score, encode_score};
use super::{
    Event, RedisResult, Reply, Request, ValueType, command_error, parse_number, sorted_sets,
};

/// The cost of merging and sorting one member, in addition to reading it.
const MEMBER_COST: usize = 256;
/// The cost of looking a member up, even in an empty set.
const LOOKUP_COST: usize = 16;
/// A set is read in steps of this size, so that LIMIT can end the work early.
const MEMBERS_PER_READ: usize = 256;

#[derive(Clone, Copy, PartialEq)]
enum Operation {
    Union,
    Intersection,
    Difference,
}

/// Combines two scores of one member, as the option AGGREGATE selects.
type CombineScores = fn(f64, f64) -> f64;

struct Query<'a> {
    operation: Operation,
    /// The sets and their weights.
    inputs: Vec<(Members<'a>, f64)>,
    aggregate: CombineScores,
    with_scores: bool,
    count_max: Option<usize>,
}

#[derive(Clone, Copy)]
enum Output<'a> {
    Elements,
    Count,
    Store(&'a [u8], Event),
}

/// The arguments of a command, after its destination.
struct Arguments<'a> {
    /// The type of the result. A command on sorted sets also accepts sets.
    value_type: ValueType,
    keys: &'a [&'a [u8]],
    options: &'a [&'a [u8]],
}

pub(super) fn execute<'a>(
    request: &mut Request<'_>,
    name: &str,
    command: SetAlgebraCommand<'a>,
) -> RedisResult {
    use {Event::*, Operation::*, Output::*};
    let sets = |keys| Arguments {
        value_type: ValueType::Set,
        keys,
        options: &[],
    };
    let sorted = |key_count: &[u8], args: &'a [&'a [u8]]| match integer(key_count)? {
        ..1 => command_error(format!(
            "at least 1 input key is needed for '{name}' command"
        )),
        count => Arguments::split(ValueType::SortedSet, args, count as usize, SYNTAX_ERROR),
    };
    let (operation, args, output) = match command {
        Sunion(keys) => (Union, sets(keys), Elements),
        Sinter(keys) => (Intersection, sets(keys), Elements),
        Sdiff(keys) => (Difference, sets(keys), Elements),
        Sunionstore(to, keys) => (Union, sets(keys), Store(to, SUnionStore)),
        Sinterstore(to, keys) => (Intersection, sets(keys), Store(to, SInterStore)),
        Sdiffstore(to, keys) => (Difference, sets(keys), Store(to, SDiffStore)),
        Sintercard(count, args) => {
            let count = at_least(1, count, "numkeys should be greater than 0")?;
            let too_few = "Number of keys can't be greater than number of args";
            let args = Arguments::split(ValueType::Set, args, count, too_few)?;
            (Intersection, args, Count)
        }
        Zunion(count, args) => (Union, sorted(count, args)?, Elements),
        Zinter(count, args) => (Intersection, sorted(count, args)?, Elements),
        Zdiff(count, args) => (Difference, sorted(count, args)?, Elements),
        Zunionstore(to, count, args) => (Union, sorted(count, args)?, Store(to, ZUnionStore)),
        Zinterstore(to, count, args) => {
            (Intersection, sorted(count, args)?, Store(to, ZInterStore))
        }
        Zdiffstore(to, count, args) => (Difference, sorted(count, args)?, Store(to, ZDiffStore)),
        Zintercard(count, args) => (Intersection, sorted(count, args)?, Count),
    };
    combine(request, operation, args, output)
}

fn combine(
    request: &mut Request<'_>,
    operation: Operation,
    args: Arguments<'_>,
    output: Output<'_>,
) -> RedisResult {
    let is_sorted = args.value_type == ValueType::SortedSet;
    let sets = args.open_sets(request)?;
    let query = Query::parse(operation, sets, args.options, output)?;
    let value_reply = query.with_scores.then_some(sorted_sets::score_reply as _);
    let mut items = query.run(request)?;
    match is_sorted {
        // Encoded scores sort like their numbers. The sort is stable, so members with equal scores
        // stay in the byte order in which `run` returns them.
        true => items.sort_by(|a, b| a.value.cmp(&b.value)),
        // Redis lists a small set of integers in ascending order, and some clients rely on that.
        false => items.sort_by_cached_key(|item| parse_number(&item.key)),
    }
    match output {
        Output::Count => Ok(Reply::count(items.len())),
        Output::Store(key, event) if is_sorted => sorted_sets::store(request, key, &items, event),
        Output::Store(key, event) => store_set(request, key, &items, event),
        Output::Elements if is_sorted => Ok(items_reply(items, value_reply, request.resp3)),
        Output::Elements => Ok(Reply::Set(flat_replies(items, None))),
    }
}

fn store_set(request: &mut Request<'_>, key: &[u8], items: &[Item], event: Event) -> RedisResult {
    let mut set = Members::replacing(key, ValueType::Set);
    for item in items {
        set.put(request, &item.key, &[])?;
    }
    set.save(request, event)?;
    Ok(Reply::count(items.len()))
}

impl<'a> Arguments<'a> {
    /// Fails with the message `too_few` if there are fewer than `key_count` arguments.
    fn split(
        value_type: ValueType,
        args: &'a [&'a [u8]],
        key_count: usize,
        too_few: &str,
    ) -> RedisResult<Self> {
        let Some((keys, options)) = args.split_at_checked(key_count) else {
            return command_error(too_few);
        };
        Ok(Arguments {
            value_type,
            keys,
            options,
        })
    }

    fn open_sets(&self, request: &mut Request<'_>) -> RedisResult<Vec<Members<'a>>> {
        let mut sets = Vec::new();
        for key in self.keys {
            let is_sorted_set = self.value_type == ValueType::SortedSet
                && request.keys.get(key)?.map(|entry| entry.value_type)
                    == Some(ValueType::SortedSet);
            sets.push(match is_sorted_set {
                true => Members::open(request, key, ValueType::SortedSet)?,
                false => Members::open(request, key, ValueType::Set)?,
            });
        }
        Ok(sets)
    }
}

/// The members of a plain set count as having the score 1.
fn score_in(set: &Members<'_>, value: &[u8]) -> f64 {
    match set.collection.value_type() {
        ValueType::SortedSet => decode_score(value),
        _ => 1.0,
    }
}

/// As in Redis, `inf - inf` and `0 * inf` give the score 0.
fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

impl<'a> Query<'a> {
    /// Parses the options in `args`. `operation` and `output` determine which options are allowed.
    fn parse(
        operation: Operation,
        sets: Vec<Members<'a>>,
        mut args: &[&[u8]],
        output: Output<'_>,
    ) -> RedisResult<Self> {
        let sum: CombineScores = |a, b| zero_if_nan(a + b);
        let mut query = Query {
            operation,
            inputs: sets.into_iter().map(|set| (set, 1.0)).collect(),
            aggregate: sum,
            with_scores: false,
            count_max: None,
        };
        let counts = matches!(output, Output::Count);
        let combines_scores = !counts && operation != Operation::Difference;
        while let Some(option) = args.split_off_first() {
            match &*lowercase_name(option) {
                "weights" if combines_scores && args.len() >= query.inputs.len() => {
                    for ((_, weight), arg) in query.inputs.iter_mut().zip(args) {
                        *weight =
                            float(arg).or_else(|_| command_error("weight value is not a float"))?;
                    }
                    args = &args[query.inputs.len()..];
                }
                "aggregate" if combines_scores => {
                    let functions = [("sum", sum), ("min", f64::min), ("max", f64::max)];
                    query.aggregate = choice(take_argument(&mut args)?, functions)?;
                }
                "withscores" if matches!(output, Output::Elements) => query.with_scores = true,
                "limit" if counts => {
                    let limit = at_least(0, take_argument(&mut args)?, "LIMIT can't be negative")?;
                    query.count_max = (limit > 0).then_some(limit);
                }
                _ => return command_error(SYNTAX_ERROR),
            }
        }
        Ok(query)
    }

    /// Returns the resulting members in byte order, with their encoded scores.
    fn run(mut self, request: &mut Request<'_>) -> RedisResult<Vec<Item>> {
        // Starting with the smallest set gives an intersection the fewest lookups.
        if self.operation != Operation::Difference {
            self.inputs.sort_by_key(|(set, _)| set.len());
        }
        // A union reads all sets. The other operations read one, and look its members up in the
        // rest.
        let read_count = match self.operation {
            Operation::Union => self.inputs.len(),
            _ => 1,
        };
        let (read, looked_up) = self.inputs.split_at(read_count);
        let mut scores = BTreeMap::new();
        'sets: for (set, weight) in read {
            for first in (0..set.len()).step_by(MEMBERS_PER_READ) {
                for item in set.items(request, first..first + MEMBERS_PER_READ)? {
                    request
                        .keys
                        .charge(MEMBER_COST + looked_up.len() * LOOKUP_COST + item.key.len())?;
                    let score = zero_if_nan(score_in(set, &item.value) * weight);
                    if let Some(score) = self.look_up(request, looked_up, &item.key, score)? {
                        scores
                            .entry(item.key)
                            .and_modify(|old| *old = (self.aggregate)(*old, score))
                            .or_insert(score);
                        if Some(scores.len()) == self.count_max {
                            break 'sets;
                        }
                    }
                }
            }
        }
        Ok(scores
            .into_iter()
            .map(|(key, score)| Item {
                key,
                value: encode_score(score).into(),
            })
            .collect())
    }

    /// Returns the member's combined score, or `None` if `sets` exclude it from the result.
    fn look_up(
        &self,
        request: &mut Request<'_>,
        sets: &[(Members<'_>, f64)],
        member: &[u8],
        mut score: f64,
    ) -> RedisResult<Option<f64>> {
        for (set, weight) in sets {
            match (set.get(request, member)?, self.operation) {
                (Some(value), Operation::Intersection) => {
                    score = (self.aggregate)(score, score_in(set, &value) * weight)
                }
                (None, Operation::Difference) => {}
                _ => return Ok(None),
            }
        }
        Ok(Some(score))
    }
}

//! Unions, intersections and differences of sets and sorted sets.

use std::collections::BTreeMap;

use super::arguments::{SYNTAX_ERROR, at_least, choice, float, integer, lowercase_name};
use super::collection::Item;
use super::members::{Members, flat_replies, items_reply};
use super::score_index::{decode_score, encode_score};
use super::{
    Event, RedisResult, Reply, Request, ValueType, command_error, parse_number, sorted_sets,
};

pub(super) const READ_COMMANDS: &str =
    "sunion sinter sdiff sintercard zunion zinter zdiff zintercard";
pub(super) const WRITE_COMMANDS: &str =
    "sunionstore sinterstore sdiffstore zunionstore zinterstore zdiffstore";

/// The cost of merging and sorting one member, in addition to reading it.
const MEMBER_COST: usize = 256;
/// The cost of looking a member up, even in an empty set.
const LOOKUP_COST: usize = 16;
const MEMBERS_PER_READ: usize = 256;

#[derive(Clone, Copy, PartialEq)]
enum Operation {
    Union,
    Intersection,
    Difference,
}

type Aggregate = fn(f64, f64) -> f64;

struct Query<'a> {
    operation: Operation,
    /// The sets and their weights.
    inputs: Vec<(Members<'a>, f64)>,
    aggregate: Aggregate,
    with_scores: bool,
    /// Zero means no limit.
    count_max: usize,
}

pub(super) fn dispatch(
    request: &mut Request<'_>,
    name: &str,
    args: &[&[u8]],
) -> Option<RedisResult> {
    let is_sorted = name.starts_with('z');
    let (operation, events) = match name.strip_prefix(['s', 'z'])? {
        "union" | "unionstore" => (Operation::Union, [Event::SUnionStore, Event::ZUnionStore]),
        "inter" | "interstore" | "intercard" => (
            Operation::Intersection,
            [Event::SInterStore, Event::ZInterStore],
        ),
        "diff" | "diffstore" => (
            Operation::Difference,
            [Event::SDiffStore, Event::ZDiffStore],
        ),
        _ => return None,
    };
    let (destination, args) = args.split_at_checked(name.ends_with("store").into())?;
    args.first()?;
    Some(
        Query::parse(request, name, operation, args).and_then(|query| {
            let with_scores = query.with_scores;
            let mut items = query.run(request)?;
            match is_sorted {
                true => items.sort_by(|a, b| a.value.cmp(&b.value)),
                false => items.sort_by_cached_key(|item| parse_number(&item.key)),
            }
            match (destination, is_sorted) {
                _ if name.ends_with("card") => Ok(Reply::count(items.len())),
                ([key], false) => store_set(request, key, &items, events[0]),
                ([key], true) => sorted_sets::store(request, key, &items, events[1]),
                (_, false) => Ok(Reply::Set(flat_replies(items, None))),
                (_, true) => Ok(items_reply(
                    items,
                    with_scores.then_some(sorted_sets::score_reply),
                    request.resp3,
                )),
            }
        }),
    )
}

fn store_set(request: &mut Request<'_>, key: &[u8], items: &[Item], event: Event) -> RedisResult {
    let mut set = Members::replacing(key, ValueType::Set);
    for item in items {
        set.put(request, &item.key, &[])?;
    }
    set.save(request, event)?;
    Ok(Reply::count(items.len()))
}

/// Removes the keys, and their number if the command has one, from the front of `args`.
fn take_keys<'a>(name: &str, args: &mut &'a [&'a [u8]]) -> RedisResult<&'a [&'a [u8]]> {
    let (count, too_many) = match name {
        "sintercard" => (
            at_least(1, args[0], "numkeys should be greater than 0")?,
            "Number of keys can't be greater than number of args",
        ),
        _ if name.starts_with('s') => return Ok(std::mem::take(args)),
        _ if integer(args[0])? < 1 => {
            return command_error(format!(
                "at least 1 input key is needed for '{name}' command"
            ));
        }
        _ => (integer(args[0])? as usize, SYNTAX_ERROR),
    };
    args.split_off(..count + 1)
        .map_or_else(|| command_error(too_many), |keys| Ok(&keys[1..]))
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

impl<'a> Query<'a> {
    fn parse(
        request: &mut Request<'_>,
        name: &str,
        operation: Operation,
        mut args: &'a [&'a [u8]],
    ) -> RedisResult<Self> {
        let sum: Aggregate = |a, b| zero_if_nan(a + b);
        let mut query = Query {
            operation,
            inputs: Vec::new(),
            aggregate: sum,
            with_scores: false,
            count_max: 0,
        };
        for key in take_keys(name, &mut args)? {
            let is_sorted = name.starts_with('z')
                && request
                    .keys
                    .get(key)?
                    .is_some_and(|entry| entry.value_type == ValueType::SortedSet);
            let value_type = if is_sorted {
                ValueType::SortedSet
            } else {
                ValueType::Set
            };
            query
                .inputs
                .push((Members::open(request, key, value_type)?, 1.0));
        }
        let counts = name.ends_with("card");
        let combines_scores = !counts && operation != Operation::Difference;
        while let Some(option) = args.split_off_first() {
            match (&*lowercase_name(option), args) {
                ("weights", _) if combines_scores && args.len() >= query.inputs.len() => {
                    for ((_, weight), arg) in query.inputs.iter_mut().zip(args) {
                        *weight =
                            float(arg).or_else(|_| command_error("weight value is not a float"))?;
                    }
                    args = &args[query.inputs.len()..];
                }
                ("aggregate", [value, rest @ ..]) if combines_scores => {
                    (query.aggregate, args) = (
                        choice(value, [("sum", sum), ("min", f64::min), ("max", f64::max)])?,
                        rest,
                    )
                }
                ("withscores", _) if !counts && !name.ends_with("store") => {
                    query.with_scores = true
                }
                ("limit", [value, rest @ ..]) if counts => {
                    (query.count_max, args) = (at_least(0, value, "LIMIT can't be negative")?, rest)
                }
                _ => return command_error(SYNTAX_ERROR),
            }
        }
        Ok(query)
    }

    /// Returns the resulting members in order, with their encoded scores.
    fn run(mut self, request: &mut Request<'_>) -> RedisResult<Vec<Item>> {
        if self.operation != Operation::Difference {
            self.inputs.sort_by_key(|(set, _)| set.len());
        }
        // A union reads all sets. The other operations read one, and look its members up in the rest.
        let (read, looked_up) = self.inputs.split_at(if self.operation == Operation::Union {
            self.inputs.len()
        } else {
            1
        });
        let mut scores = BTreeMap::new();
        'sets: for (set, weight) in read {
            for first in (0..set.len()).step_by(MEMBERS_PER_READ) {
                for item in set.items(request, first..first + MEMBERS_PER_READ)? {
                    request
                        .keys
                        .charge(MEMBER_COST + looked_up.len() * LOOKUP_COST + item.key.len())?;
                    let score = zero_if_nan(decode_score(&item.value) * weight);
                    if let Some(score) = self.look_up(request, looked_up, &item.key, score)? {
                        scores
                            .entry(item.key)
                            .and_modify(|old| *old = (self.aggregate)(*old, score))
                            .or_insert(score);
                        if scores.len() == self.count_max {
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
                    score = (self.aggregate)(score, decode_score(&value) * weight)
                }
                (None, Operation::Difference) => {}
                _ => return Ok(None),
            }
        }
        Ok(Some(score))
    }
}

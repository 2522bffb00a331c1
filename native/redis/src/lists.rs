//! Redis commands on lists. A list is a collection's primary tree, whose items have empty keys.
//!
//! A blocking command replies null here if it finds nothing. The Redis listener waits and repeats
//! it.

use std::ops::Range;

use super::arguments::{
    MultiPop, SYNTAX_ERROR, at_least, choice, integer, lowercase_name, rank_range, unsigned,
    validate_timeout, wrong_arity,
};
use super::collection::Direction::{self, Backward, Forward};
use super::collection::{Collection, Tree};
use super::generated::ListCommand::{self, *};
use super::listing::Listing;
use super::{Event, RedisResult, Reply, Request, ValueType, command_error};

const TREE: Tree = Tree::Primary;
/// An end of a list is given as the direction in which the list continues from there.
const LEFT: Direction = Forward;
const RIGHT: Direction = Backward;
const ENDS: [(&str, Direction); 2] = [("left", LEFT), ("right", RIGHT)];

pub(super) fn execute(
    request: &mut Request<'_>,
    name: &str,
    command: ListCommand<'_>,
) -> RedisResult {
    match command {
        Llen(key) => Ok(Reply::count(open(request, key)?.len(TREE))),
        Lindex(key, index) => get(request, key, index),
        Lrange(key, first, last) => range(request, key, first, last),
        Lpos(key, element, options) => position(request, key, element, options),
        Lpush(key, elements) => push(request, key, LEFT, elements),
        Rpush(key, elements) => push(request, key, RIGHT, elements),
        Lpushx(key, elements) => push_if_exists(request, key, LEFT, elements),
        Rpushx(key, elements) => push_if_exists(request, key, RIGHT, elements),
        Lpop(_, [_, _, ..]) | Rpop(_, [_, _, ..]) => wrong_arity(name),
        Lpop(key, count) => pop(request, key, LEFT, count.first().copied()),
        Rpop(key, count) => pop(request, key, RIGHT, count.first().copied()),
        Blpop(keys, timeout) => {
            validate_timeout(timeout).and_then(|()| pop_from_any(request, keys, LEFT, None))
        }
        Brpop(keys, timeout) => {
            validate_timeout(timeout).and_then(|()| pop_from_any(request, keys, RIGHT, None))
        }
        Lmpop(key_count, args) | Blmpop(_, key_count, args) => {
            let pop = MultiPop::parse(key_count, args, ENDS)?;
            if let Blmpop(timeout, ..) = command {
                validate_timeout(timeout)?;
            }
            pop_from_any(request, pop.keys, pop.end, Some(pop.count))
        }
        Lmove(from, to, from_end, to_end) | Blmove(from, to, from_end, to_end, _) => {
            let ends = [choice(from_end, ENDS)?, choice(to_end, ENDS)?];
            if let Blmove(.., timeout) = command {
                validate_timeout(timeout)?;
            }
            move_element(request, from, to, ends)
        }
        Rpoplpush(from, to) => move_element(request, from, to, [RIGHT, LEFT]),
        Brpoplpush(from, to, timeout) => {
            validate_timeout(timeout).and_then(|()| move_element(request, from, to, [RIGHT, LEFT]))
        }
        Lset(key, index, element) => set(request, key, index, element),
        Linsert(key, side, pivot, element) => insert(request, key, side, pivot, element),
        Lrem(key, count, element) => remove(request, key, count, element),
        Ltrim(key, first, last) => trim(request, key, first, last),
    }
}

fn open<'k>(request: &mut Request<'_>, key: &'k [u8]) -> RedisResult<Collection<'k>> {
    Collection::open(request, key, ValueType::List)
}

/// Resolves an index, which counts from the end if it is negative.
fn rank_of(list: &Collection<'_>, index: &[u8]) -> RedisResult<Option<usize>> {
    let index = integer(index)?;
    Ok(rank_range(index, index, list.len(TREE)).next())
}

fn get(request: &mut Request<'_>, key: &[u8], index: &[u8]) -> RedisResult {
    let list = open(request, key)?;
    if list.exists()
        && let Some(rank) = rank_of(&list, index)?
    {
        return Ok(Reply::Bulk(list.item(request, TREE, rank)?.value));
    }
    Ok(Reply::Null)
}

fn range(request: &mut Request<'_>, key: &[u8], first: &[u8], last: &[u8]) -> RedisResult {
    let first = integer(first)?;
    let last = integer(last)?;
    let list = open(request, key)?;
    let ranks = rank_range(first, last, list.len(TREE));
    Listing::new(&list, TREE, ranks, Forward).reply(request, |out, _, value| out.push_bulk(value))
}

/// Returns the ranks of the first `count` occurrences of `element` within `ranks`.
fn find(
    request: &mut Request<'_>,
    list: &Collection<'_>,
    element: &[u8],
    mut ranks: Range<usize>,
    direction: Direction,
    count: usize,
) -> RedisResult<Vec<usize>> {
    let mut found = Vec::new();
    list.visit(request, TREE, ranks.clone(), direction, |_, value| {
        let rank = direction.next(&mut ranks);
        if value == element {
            found.extend(rank);
        }
        found.len() < count
    })?;
    Ok(found)
}

fn unlimited_if_zero(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}

/// Implements LPOS.
fn position(
    request: &mut Request<'_>,
    key: &[u8],
    element: &[u8],
    options: &[&[u8]],
) -> RedisResult {
    let mut occurrence = 1;
    let mut count = None;
    let mut length_max = usize::MAX;
    for option in options.chunks(2) {
        match (&*lowercase_name(option[0]), option.get(1)) {
            ("rank", Some(value)) => occurrence = integer(value)?,
            ("count", Some(value)) => count = Some(at_least(0, value, "COUNT can't be negative")?),
            ("maxlen", Some(value)) => {
                length_max = unlimited_if_zero(at_least(0, value, "MAXLEN can't be negative")?)
            }
            _ => return command_error(SYNTAX_ERROR),
        }
    }
    let skipped = match occurrence {
        0 => {
            return command_error(
                "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list",
            );
        }
        i64::MIN => return command_error("value is out of range"),
        _ => occurrence.unsigned_abs() as usize - 1,
    };
    let list = open(request, key)?;
    let direction = if occurrence > 0 { Forward } else { Backward };
    let ranks = direction.first(0..list.len(TREE), length_max);
    let wanted = skipped.saturating_add(count.map_or(1, unlimited_if_zero));
    let mut found = find(request, &list, element, ranks, direction, wanted)?
        .into_iter()
        .skip(skipped)
        .map(Reply::count);
    Ok(match count {
        Some(_) => Reply::Array(found.collect()),
        None => found.next().unwrap_or(Reply::Null),
    })
}

fn push(request: &mut Request<'_>, key: &[u8], end: Direction, elements: &[&[u8]]) -> RedisResult {
    open(request, key).and_then(|list| push_and_save(request, list, end, elements))
}

fn push_if_exists(
    request: &mut Request<'_>,
    key: &[u8],
    end: Direction,
    elements: &[&[u8]],
) -> RedisResult {
    match open(request, key)? {
        list if list.exists() => push_and_save(request, list, end, elements),
        _ => Ok(Reply::Integer(0)),
    }
}

fn push_and_save(
    request: &mut Request<'_>,
    mut list: Collection<'_>,
    end: Direction,
    elements: &[&[u8]],
) -> RedisResult {
    for element in elements {
        let rank = if end == LEFT { 0 } else { list.len(TREE) };
        list.insert_at(request, TREE, rank, &[], element)?;
    }
    let length = list.len(TREE);
    let event = match end {
        LEFT => Event::LPush,
        RIGHT => Event::RPush,
    };
    list.save(request, event)?;
    Ok(Reply::count(length))
}

fn remove_and_save(
    request: &mut Request<'_>,
    mut list: Collection<'_>,
    end: Direction,
    count: usize,
) -> RedisResult<()> {
    list.remove_range(request, TREE, end.first(0..list.len(TREE), count))?;
    let event = match end {
        LEFT => Event::LPop,
        RIGHT => Event::RPop,
    };
    list.save(request, event)
}

fn pop(request: &mut Request<'_>, key: &[u8], end: Direction, count: Option<&[u8]>) -> RedisResult {
    let count = count.map(unsigned).transpose()?;
    Ok(pop_if_exists(request, key, end, count)?
        .unwrap_or(count.map_or(Reply::Null, |_| Reply::NullArray)))
}

/// Returns one element, or an array if `count` is given.
fn pop_if_exists(
    request: &mut Request<'_>,
    key: &[u8],
    end: Direction,
    count: Option<usize>,
) -> RedisResult<Option<Reply>> {
    let list = open(request, key)?;
    if !list.exists() {
        return Ok(None);
    }
    let ranks = end.first(0..list.len(TREE), count.unwrap_or(1));
    let items = list.items(request, TREE, ranks, end)?;
    remove_and_save(request, list, end, items.len())?;
    let mut elements = items.into_iter().map(|item| Reply::Bulk(item.value));
    Ok(match count {
        Some(_) => Some(Reply::Array(elements.collect())),
        None => elements.next(),
    })
}

/// Pops from the first of `keys` that exists.
fn pop_from_any(
    request: &mut Request<'_>,
    keys: &[&[u8]],
    end: Direction,
    count: Option<usize>,
) -> RedisResult {
    for key in keys {
        if let Some(popped) = pop_if_exists(request, key, end, count)? {
            return Ok(Reply::Array(vec![Reply::Bulk(key.to_vec()), popped]));
        }
    }
    Ok(Reply::NullArray)
}

fn move_element(
    request: &mut Request<'_>,
    from: &[u8],
    to: &[u8],
    [from_end, to_end]: [Direction; 2],
) -> RedisResult {
    let mut source = open(request, from)?;
    let Some(rank) = from_end.next(&mut (0..source.len(TREE))) else {
        return Ok(Reply::Null);
    };
    let element = source.item(request, TREE, rank)?.value;
    // The push comes first. It can fail, and a list that is moved onto itself must keep its TTL.
    push(request, to, to_end, &[&element])?;
    if from == to {
        source = open(request, from)?;
    }
    remove_and_save(request, source, from_end, 1)?;
    Ok(Reply::Bulk(element))
}

fn set(request: &mut Request<'_>, key: &[u8], index: &[u8], element: &[u8]) -> RedisResult {
    let mut list = open(request, key)?;
    if !list.exists() {
        return command_error("no such key");
    }
    let Some(rank) = rank_of(&list, index)? else {
        return command_error("index out of range");
    };
    list.set_at(request, TREE, rank, element)?;
    list.save(request, Event::LSet).map(|()| Reply::ok())
}

fn insert(
    request: &mut Request<'_>,
    key: &[u8],
    side: &[u8],
    pivot: &[u8],
    element: &[u8],
) -> RedisResult {
    let offset = choice(side, [("before", 0), ("after", 1)])?;
    let mut list = open(request, key)?;
    let length = list.len(TREE);
    let Some(rank) = find(request, &list, pivot, 0..length, Forward, 1)?.pop() else {
        return Ok(Reply::Integer(if list.exists() { -1 } else { 0 }));
    };
    list.insert_at(request, TREE, rank + offset, &[], element)?;
    list.save(request, Event::LInsert)?;
    Ok(Reply::count(length + 1))
}

fn remove(request: &mut Request<'_>, key: &[u8], count: &[u8], element: &[u8]) -> RedisResult {
    let count = integer(count)?;
    let mut list = open(request, key)?;
    let direction = if count < 0 { Backward } else { Forward };
    let count = unlimited_if_zero(count.unsigned_abs() as usize);
    let mut ranks = find(request, &list, element, 0..list.len(TREE), direction, count)?;
    ranks.sort_unstable();
    // Remove adjacent elements together, and from the back, so that the other ranks stay valid.
    for run in ranks.chunk_by(|a, b| a + 1 == *b).rev() {
        list.remove_range(request, TREE, run[0]..run[0] + run.len())?;
    }
    list.save(request, Event::LRem)?;
    Ok(Reply::count(ranks.len()))
}

fn trim(request: &mut Request<'_>, key: &[u8], first: &[u8], last: &[u8]) -> RedisResult {
    let first = integer(first)?;
    let last = integer(last)?;
    let mut list = open(request, key)?;
    let kept = rank_range(first, last, list.len(TREE));
    list.trim(request, kept)?;
    list.save(request, Event::LTrim).map(|()| Reply::ok())
}

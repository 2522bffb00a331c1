//! Redis commands on sets. `set_algebra.rs` has unions, intersections and differences.

use super::arguments::{SYNTAX_ERROR, pop_count};
use super::members::{self, Members, flat_replies};
use super::{Event, RedisResult, Reply, Request, ValueType, command_error};

pub(super) const READ_COMMANDS: &str = "scard sismember smismember smembers srandmember sscan";
pub(super) const WRITE_COMMANDS: &str = "sadd srem spop smove";

pub(super) fn dispatch(
    request: &mut Request<'_>,
    name: &str,
    args: &[&[u8]],
) -> Option<RedisResult> {
    Some(match (name, args) {
        ("scard", [key]) => open(request, key).map(|set| Reply::count(set.len())),
        ("sismember", [key, member]) => {
            open(request, key).and_then(|set| contains(request, &set, member))
        }
        ("smismember", [key, _, ..]) => open(request, key).and_then(|set| {
            Reply::try_array(
                args[1..]
                    .iter()
                    .map(|member| contains(request, &set, member)),
            )
        }),
        ("smembers", [key]) => {
            open(request, key).and_then(|set| Ok(Reply::Set(flat_replies(set.all(request)?, None))))
        }
        ("srandmember", [key, rest @ ..]) => {
            members::random_members(request, key, ValueType::Set, rest, None)
        }
        ("sscan", [key, cursor, options @ ..]) => {
            members::scan(request, key, ValueType::Set, cursor, options, None)
        }
        ("sadd", [key, _, ..]) => add(request, key, &args[1..]),
        ("srem", [key, _, ..]) => {
            open(request, key).and_then(|set| set.remove_and_save(request, &args[1..], Event::SRem))
        }
        ("spop", [key] | [key, _]) => pop(request, key, args.get(1).copied()),
        ("spop", [_, ..]) => command_error(SYNTAX_ERROR),
        ("smove", [from, to, member]) => move_member(request, from, to, member),
        _ => return None,
    })
}

fn open<'k>(request: &mut Request<'_>, key: &'k [u8]) -> RedisResult<Members<'k>> {
    Members::open(request, key, ValueType::Set)
}

fn contains(request: &mut Request<'_>, set: &Members<'_>, member: &[u8]) -> RedisResult {
    Ok(Reply::count(set.get(request, member)?.is_some()))
}

fn add(request: &mut Request<'_>, key: &[u8], members: &[&[u8]]) -> RedisResult {
    let (mut set, mut added) = (open(request, key)?, 0);
    for member in members {
        added += i64::from(set.put(request, member, &[])?.is_none());
    }
    set.save(request, Event::SAdd)?;
    Ok(Reply::Integer(added))
}

fn pop(request: &mut Request<'_>, key: &[u8], count: Option<&[u8]>) -> RedisResult {
    let count = count.map(pop_count).transpose()?;
    let set = open(request, key)?;
    let mut items = set.sample(request, count.unwrap_or(1) as i64)?;
    let members: Vec<_> = items.iter().map(|item| &item.key[..]).collect();
    set.remove_and_save(request, &members, Event::SPop)?;
    Ok(match count {
        Some(_) => Reply::Set(flat_replies(items, None)),
        None => Reply::bulk_or_null(items.pop().map(|item| item.key)),
    })
}

fn move_member(request: &mut Request<'_>, from: &[u8], to: &[u8], member: &[u8]) -> RedisResult {
    let mut source = open(request, from)?;
    if from == to || !source.collection.exists() {
        return contains(request, &source, member);
    }
    open(request, to)?; // checks the type before anything changes
    let was_member = source.remove(request, member)?.is_some();
    if was_member {
        source.save(request, Event::SRem)?;
        add(request, to, &[member])?;
    }
    Ok(Reply::count(was_member))
}

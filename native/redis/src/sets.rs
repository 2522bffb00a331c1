//! Redis commands on sets. `set_algebra.rs` has unions, intersections and differences.

use super::arguments::{SYNTAX_ERROR, unsigned};
use super::generated::SetCommand::{self, *};
use super::member_commands::{flat_replies, random_members, scan};
use super::members::Members;
use super::reply::Aggregate;
use super::{Event, RedisResult, Reply, Request, ValueType, command_error};

pub(super) fn execute(request: &mut Request<'_>, command: SetCommand<'_>) -> RedisResult {
    match command {
        Scard(key) => Ok(Reply::count(open(request, key)?.len())),
        Sismember(key, member) => {
            open(request, key).and_then(|set| contains(request, &set, member))
        }
        Smismember(key, members) => {
            let set = open(request, key)?;
            Reply::try_array(members.iter().map(|member| contains(request, &set, member)))
        }
        Smembers(key) => open(request, key)?.list(request, Aggregate::Set, |out, member, _| {
            out.push_bulk(member)
        }),
        Srandmember(key, count) => random_members(request, key, ValueType::Set, count, None),
        Sscan(key, cursor, options) => scan(request, key, ValueType::Set, cursor, options, None),
        Sadd(key, members) => add(request, key, members),
        Srem(key, members) => open(request, key)?.remove_and_save(request, members, Event::SRem),
        Spop(key, []) => pop(request, key, None),
        Spop(key, [count]) => pop(request, key, Some(unsigned(count)?)),
        Spop(..) => command_error(SYNTAX_ERROR),
        Smove(from, to, member) => move_member(request, from, to, member),
    }
}

fn open<'k>(request: &mut Request<'_>, key: &'k [u8]) -> RedisResult<Members<'k>> {
    Members::open(request, key, ValueType::Set)
}

fn contains(request: &mut Request<'_>, set: &Members<'_>, member: &[u8]) -> RedisResult {
    Ok(Reply::count(set.get(request, member)?.is_some()))
}

fn add(request: &mut Request<'_>, key: &[u8], members: &[&[u8]]) -> RedisResult {
    let mut set = open(request, key)?;
    let added = Reply::count_where(members, |member| {
        Ok(set.put(request, member, &[])?.is_none())
    })?;
    set.save(request, Event::SAdd)?;
    Ok(added)
}

fn pop(request: &mut Request<'_>, key: &[u8], count: Option<usize>) -> RedisResult {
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

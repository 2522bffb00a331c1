//! Redis commands on hashes.

use super::arguments::{float, integer, pairs};
use super::generated::HashCommand::{self, *};
use super::member_commands::{random_members, scan};
use super::members::Members;
use super::reply::Aggregate::{Array, Map};
use super::{Event, RedisResult, Reply, Request, ValueType, command_error, parse_number, strings};

const TYPE: ValueType = ValueType::Hash;

pub(super) fn execute(
    request: &mut Request<'_>,
    name: &str,
    command: HashCommand<'_>,
) -> RedisResult {
    match command {
        Hget(key, field) => get(request, key, field).map(Reply::bulk_or_null),
        Hexists(key, field) => Ok(Reply::count(get(request, key, field)?.is_some())),
        Hstrlen(key, field) => Ok(Reply::count(
            get(request, key, field)?.unwrap_or_default().len(),
        )),
        Hmget(key, fields) => get_many(request, key, fields),
        Hlen(key) => Ok(Reply::count(open(request, key)?.len())),
        Hgetall(key) => open(request, key)?.list(request, Map, |out, field, value| {
            out.push_bulk(field);
            out.push_bulk(value);
        }),
        Hkeys(key) => {
            open(request, key)?.list(request, Array, |out, field, _| out.push_bulk(field))
        }
        Hvals(key) => {
            open(request, key)?.list(request, Array, |out, _, value| out.push_bulk(value))
        }
        Hrandfield(key, args) => {
            random_members(request, key, TYPE, args, Some(("withvalues", Reply::Bulk)))
        }
        Hscan(key, cursor, options) => scan(request, key, TYPE, cursor, options, Some(Reply::Bulk)),
        Hset(key, args) => set(request, key, pairs(name, args)?),
        Hmset(key, args) => set(request, key, pairs(name, args)?).map(|_| Reply::ok()),
        Hsetnx(key, field, value) => match get(request, key, field)? {
            Some(_) => Ok(Reply::Integer(0)),
            None => set(request, key, &[[field, value]]),
        },
        Hdel(key, fields) => open(request, key)?.remove_and_save(request, fields, Event::HDel),
        Hincrby(key, field, delta) => increment(request, key, field, delta),
        Hincrbyfloat(key, field, delta) => increment_float(request, key, field, delta),
    }
}

fn open<'k>(request: &mut Request<'_>, key: &'k [u8]) -> RedisResult<Members<'k>> {
    Members::open(request, key, TYPE)
}

pub(super) fn get(
    request: &mut Request<'_>,
    key: &[u8],
    field: &[u8],
) -> RedisResult<Option<Vec<u8>>> {
    open(request, key)?.get(request, field)
}

fn get_many(request: &mut Request<'_>, key: &[u8], fields: &[&[u8]]) -> RedisResult {
    let hash = open(request, key)?;
    let values = fields.iter().map(|field| hash.get(request, field));
    Reply::try_array(values.map(|value| value.map(Reply::bulk_or_null)))
}

fn set(request: &mut Request<'_>, key: &[u8], pairs: &[[&[u8]; 2]]) -> RedisResult {
    let mut hash = open(request, key)?;
    let mut added = 0;
    for [field, value] in pairs {
        added += i64::from(hash.put(request, field, value)?.is_none());
    }
    save_write(request, hash, Event::HSet)?;
    Ok(Reply::Integer(added))
}

fn increment(request: &mut Request<'_>, key: &[u8], field: &[u8], delta: &[u8]) -> RedisResult {
    let delta = integer(delta)?;
    let mut hash = open(request, key)?;
    let Some(old) = hash
        .get(request, field)?
        .map_or(Some(0), |old| parse_number(&old))
    else {
        return command_error("hash value is not an integer");
    };
    let Some(sum) = old.checked_add(delta) else {
        return command_error("increment or decrement would overflow");
    };
    hash.put(request, field, sum.to_string().as_bytes())?;
    save_write(request, hash, Event::HIncrBy)?;
    Ok(Reply::Integer(sum))
}

fn increment_float(
    request: &mut Request<'_>,
    key: &[u8],
    field: &[u8],
    delta: &[u8],
) -> RedisResult {
    let delta = float(delta)?;
    if delta.is_infinite() {
        return command_error("value is NaN or Infinity");
    }
    let mut hash = open(request, key)?;
    let Ok(old) = hash.get(request, field)?.map_or(Ok(0.0), |old| float(&old)) else {
        return command_error("hash value is not a float");
    };
    let sum = strings::decimal_sum(old, delta)?;
    hash.put(request, field, sum.as_bytes())?;
    save_write(request, hash, Event::HIncrByFloat)?;
    Ok(Reply::Bulk(sum.into()))
}

/// As in Redis, WATCH and notifications see a write even if it has left a field's value as it was.
fn save_write(request: &mut Request<'_>, mut hash: Members<'_>, event: Event) -> RedisResult<()> {
    hash.collection.mark_changed();
    hash.save(request, event)
}

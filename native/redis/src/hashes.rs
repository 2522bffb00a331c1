//! Redis commands on hashes.

use super::arguments::{float, integer, wrong_arity};
use super::members::{self, Members, flat_replies};
use super::{Event, RedisResult, Reply, Request, ValueType, command_error, parse_number, strings};

pub(super) const READ_COMMANDS: &str =
    "hget hmget hexists hstrlen hlen hgetall hkeys hvals hrandfield hscan";
pub(super) const WRITE_COMMANDS: &str = "hset hmset hsetnx hdel hincrby hincrbyfloat";

pub(super) fn dispatch(
    request: &mut Request<'_>,
    name: &str,
    args: &[&[u8]],
) -> Option<RedisResult> {
    Some(match (name, args) {
        ("hget", [key, field]) => get(request, key, field).map(Reply::bulk_or_null),
        ("hexists", [key, field]) => {
            get(request, key, field).map(|value| Reply::count(value.is_some()))
        }
        ("hstrlen", [key, field]) => {
            get(request, key, field).map(|value| Reply::count(value.unwrap_or_default().len()))
        }
        ("hmget", [key, fields @ ..]) if !fields.is_empty() => get_many(request, key, fields),
        ("hlen", [key]) => open(request, key).map(|hash| Reply::count(hash.len())),
        ("hgetall" | "hkeys" | "hvals", [key]) => get_all(request, name, key),
        ("hrandfield", [key, rest @ ..]) => members::random_members(
            request,
            key,
            ValueType::Hash,
            rest,
            Some(("withvalues", Reply::Bulk)),
        ),
        ("hscan", [key, cursor, options @ ..]) => members::scan(
            request,
            key,
            ValueType::Hash,
            cursor,
            options,
            Some(Reply::Bulk),
        ),
        ("hset", [key, _, _, ..]) => set(request, name, key, &args[1..]),
        ("hmset", [key, _, _, ..]) => set(request, name, key, &args[1..]).map(|_| Reply::ok()),
        ("hsetnx", [key, field, _]) => get(request, key, field).and_then(|old| match old {
            Some(_) => Ok(Reply::Integer(0)),
            None => set(request, name, key, &args[1..]),
        }),
        ("hdel", [key, _, ..]) => open(request, key)
            .and_then(|hash| hash.remove_and_save(request, &args[1..], Event::HDel)),
        ("hincrby", [key, field, delta]) => increment(request, key, field, delta),
        ("hincrbyfloat", [key, field, delta]) => increment_float(request, key, field, delta),
        _ => return None,
    })
}

fn open<'k>(request: &mut Request<'_>, key: &'k [u8]) -> RedisResult<Members<'k>> {
    Members::open(request, key, ValueType::Hash)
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
    Reply::try_array(
        fields
            .iter()
            .map(|field| hash.get(request, field).map(Reply::bulk_or_null)),
    )
}

fn get_all(request: &mut Request<'_>, name: &str, key: &[u8]) -> RedisResult {
    let items = open(request, key)?.all(request)?;
    Ok(match name {
        "hkeys" => Reply::Array(flat_replies(items, None)),
        "hvals" => Reply::Array(
            items
                .into_iter()
                .map(|item| Reply::Bulk(item.value))
                .collect(),
        ),
        _ => Reply::Map(flat_replies(items, Some(Reply::Bulk))),
    })
}

fn set(request: &mut Request<'_>, name: &str, key: &[u8], args: &[&[u8]]) -> RedisResult {
    let (pairs, []) = args.as_chunks() else {
        return wrong_arity(name);
    };
    let (mut hash, mut added) = (open(request, key)?, 0);
    for [field, value] in pairs {
        added += i64::from(hash.put(request, field, value)?.is_none());
    }
    save_write(request, hash, Event::HSet)?;
    Ok(Reply::Integer(added))
}

fn increment(request: &mut Request<'_>, key: &[u8], field: &[u8], delta: &[u8]) -> RedisResult {
    let (delta, mut hash) = (integer(delta)?, open(request, key)?);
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

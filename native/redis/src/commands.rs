//! Dispatches Redis commands by name, and implements the generic key commands such as DEL, RENAME
//! and SCAN.
//!
//! `request.keys` is the request's access to the stored data (`KeyAccess`). Each write takes an
//! `Event`, which selects the keyspace notification that subscribers receive.

use super::arguments::{SYNTAX_ERROR, SizeLimit, integer, lowercase_name};
use super::collection::{copy_value, delete_if_exists};
use super::expiry::{self, TimeUnit};
use super::{
    Event, RedisResult, Reply, Request, bitmaps, command_error, glob, hashes, lists, set_algebra,
    sets, sort, sorted_sets, streams, strings,
};

/// The amount that every command charges to the request's cost budget, a deterministic limit on its
/// work. One unit corresponds to copying one byte.
pub(super) const COMMAND_COST: usize = 256;
const READ_COMMANDS: &str = "get mget strlen getrange substr exists touch type ttl pttl expiretime pexpiretime keys scan dbsize ping echo time select";
const WRITE_COMMANDS: &str = "set setnx setex psetex getset getdel getex mset msetnx append setrange incr decr incrby decrby incrbyfloat \
    del unlink delex rename renamenx copy move expire pexpire expireat pexpireat persist flushdb flushall publish";

/// Returns `None` unless the name and the number of arguments are those of one of its commands.
type FamilyDispatch = fn(&mut Request<'_>, &str, &[&[u8]]) -> Option<RedisResult>;

/// The families of commands in other files, with the names of their reads and their writes.
const FAMILIES: &[(FamilyDispatch, &str, &str)] = &[
    (
        streams::dispatch,
        streams::READ_COMMANDS,
        streams::WRITE_COMMANDS,
    ),
    (
        hashes::dispatch,
        hashes::READ_COMMANDS,
        hashes::WRITE_COMMANDS,
    ),
    (lists::dispatch, lists::READ_COMMANDS, lists::WRITE_COMMANDS),
    (sets::dispatch, sets::READ_COMMANDS, sets::WRITE_COMMANDS),
    (
        sorted_sets::dispatch,
        sorted_sets::READ_COMMANDS,
        sorted_sets::WRITE_COMMANDS,
    ),
    (
        set_algebra::dispatch,
        set_algebra::READ_COMMANDS,
        set_algebra::WRITE_COMMANDS,
    ),
    (
        bitmaps::dispatch,
        bitmaps::READ_COMMANDS,
        bitmaps::WRITE_COMMANDS,
    ),
    (sort::dispatch, sort::READ_COMMANDS, sort::WRITE_COMMANDS),
];

fn is_listed(names: &str, name: &str) -> bool {
    names.split(' ').any(|listed| listed == name)
}

fn is_read(name: &str) -> bool {
    is_listed(READ_COMMANDS, name) || FAMILIES.iter().any(|(_, reads, _)| is_listed(reads, name))
}

pub(super) fn is_write(name: &str) -> bool {
    is_listed(WRITE_COMMANDS, name) || FAMILIES.iter().any(|(.., writes)| is_listed(writes, name))
}

/// Executes one of the commands that are available to both clients and scripts.
pub(super) fn dispatch(request: &mut Request<'_>, name: &str, args: &[&[u8]]) -> RedisResult {
    request.keys.charge(COMMAND_COST)?;
    match (name, args) {
        ("get", [key]) => strings::get(request, key),
        ("mget", [_, ..]) => args
            .iter()
            .map(|key| strings::get_if_string(request, key))
            .collect::<RedisResult<_>>()
            .map(Reply::Array),
        // `value_or_empty` returns (value, expiry time).
        ("strlen", [key]) => Ok(Reply::count(strings::value_or_empty(request, key)?.0.len())),
        ("getrange" | "substr", [key, from, to]) => {
            strings::get_range(request, key, integer(from)?, integer(to)?)
        }
        ("set", [key, value, options @ ..]) => strings::set(request, name, key, value, options),
        ("setex", [key, time, value]) => strings::set(request, name, key, value, &[b"ex", time]),
        ("psetex", [key, time, value]) => strings::set(request, name, key, value, &[b"px", time]),
        ("getset", [key, value]) => strings::set(request, name, key, value, &[b"get"]),
        ("getdel", [key]) => strings::get_del(request, key),
        ("getex", [key, options @ ..]) => expiry::get_ex(request, key, options),
        ("mset", [_, _, ..]) => {
            strings::set_many(request, name, args, /* only_if_none_exist */ false)
                .map(|_| Reply::ok())
        }
        ("setnx", [_, _]) | ("msetnx", [_, _, ..]) => {
            strings::set_many(request, name, args, /* only_if_none_exist */ true).map(Reply::count)
        }
        ("append", [key, suffix]) => strings::append(request, key, suffix),
        ("setrange", [key, offset, patch]) => {
            strings::set_range(request, key, integer(offset)?, patch)
        }
        ("incr", [key]) => strings::incr_by(request, key, 1),
        ("decr", [key]) => strings::incr_by(request, key, -1),
        ("incrby", [key, delta]) => strings::incr_by(request, key, integer(delta)?),
        ("decrby", [key, delta]) => strings::decr_by(request, key, integer(delta)?),
        ("incrbyfloat", [key, delta]) => strings::incr_by_float(request, key, delta),
        ("del" | "unlink", [_, ..]) | ("delex", [_]) => {
            count_and_maybe_delete(request, args, /* should_delete */ true)
        }
        ("delex", [key, condition, value]) => strings::delete_if(request, key, condition, value),
        ("delex", _) => command_error("wrong number of arguments for 'delex' command"),
        ("exists" | "touch", [_, ..]) => {
            count_and_maybe_delete(request, args, /* should_delete */ false)
        }
        ("type", [key]) => Ok(Reply::status(
            request
                .keys
                .get(key)?
                .map_or("none", |entry| entry.value_type.name()),
        )),
        ("rename", [from, to]) => {
            rename(request, from, to, /* overwrite */ true).map(|_| Reply::ok())
        }
        ("renamenx", [from, to]) => {
            rename(request, from, to, /* overwrite */ false).map(Reply::count)
        }
        ("expire", [key, time, conditions @ ..]) => {
            expiry::expire(request, name, key, TimeUnit::EX, time, conditions)
        }
        ("pexpire", [key, time, conditions @ ..]) => {
            expiry::expire(request, name, key, TimeUnit::PX, time, conditions)
        }
        ("expireat", [key, time, conditions @ ..]) => {
            expiry::expire(request, name, key, TimeUnit::EXAT, time, conditions)
        }
        ("pexpireat", [key, time, conditions @ ..]) => {
            expiry::expire(request, name, key, TimeUnit::PXAT, time, conditions)
        }
        ("persist", [key]) => expiry::persist(request, key),
        ("ttl", [key]) => expiry::ttl(request, key, TimeUnit::EX),
        ("pttl", [key]) => expiry::ttl(request, key, TimeUnit::PX),
        ("expiretime", [key]) => expiry::ttl(request, key, TimeUnit::EXAT),
        ("pexpiretime", [key]) => expiry::ttl(request, key, TimeUnit::PXAT),
        _ => FAMILIES
            .iter()
            .find_map(|(dispatch, ..)| dispatch(request, name, args))
            .unwrap_or_else(|| dispatch_keyless(request, name, args)),
    }
}

/// Executes the commands that name no key, and rejects any call that `dispatch` did not match.
fn dispatch_keyless(request: &mut Request<'_>, name: &str, args: &[&[u8]]) -> RedisResult {
    match (name, args) {
        ("keys", [pattern]) => matching_keys(request, pattern, None).map(Reply::Array),
        ("scan", [_cursor, options @ ..]) => scan(request, options),
        ("dbsize", []) => Ok(Reply::count(request.keys.list(b"")?.len())),
        ("flushdb" | "flushall", [mode]) if !matches!(&*lowercase_name(mode), "sync" | "async") => {
            command_error(SYNTAX_ERROR)
        }
        ("flushdb" | "flushall", [] | [_]) => {
            // The empty prefix lists all keys. `Event::Plain` is the default, here `del`.
            for key in request.keys.list(b"")? {
                request.keys.delete(&key, Event::Plain)?;
            }
            request.keys.on_flush();
            Ok(Reply::ok())
        }
        ("publish", [channel, message]) => {
            SizeLimit::CHANNEL.validate(channel.len())?;
            SizeLimit::MESSAGE.validate(message.len())?;
            request.keys.publish(channel, message)?;
            Ok(Reply::Integer(0)) // subscribers are not replicated, so their number is unknown
        }
        ("ping", []) => Ok(Reply::status("PONG")),
        ("ping" | "echo", [text]) => Ok(Reply::Bulk(text.to_vec())),
        ("time", []) => {
            // Seconds and microseconds.
            let time_fields = [
                request.received_at_ms / 1000,
                request.received_at_ms % 1000 * 1000,
            ];
            Ok(Reply::Array(
                time_fields
                    .map(|field| Reply::Bulk(field.to_string().into()))
                    .into(),
            ))
        }
        // A known command with the wrong number of arguments. Only scripts get here, because
        // the server validates a client's commands before they enter the Raft log.
        _ if is_write(name) || is_read(name) => {
            command_error("Wrong number of args calling Redis command from script")
        }
        _ => command_error(format!(
            "Unknown Redis command called from script: '{name}'"
        )),
    }
}

/// Implements EXISTS, and DEL if `should_delete` is set.
fn count_and_maybe_delete(
    request: &mut Request<'_>,
    keys: &[&[u8]],
    should_delete: bool,
) -> RedisResult {
    let mut count = 0;
    for key in keys {
        count += i64::from(match should_delete {
            true => delete_if_exists(request, key, Event::Plain)?,
            false => request.keys.get(key)?.is_some(),
        });
    }
    Ok(Reply::Integer(count))
}

/// Implements RENAME, and RENAMENX if `overwrite` is false. Returns true if the key was moved.
fn rename(request: &mut Request<'_>, from: &[u8], to: &[u8], overwrite: bool) -> RedisResult<bool> {
    let Some(entry) = request.keys.get(from)? else {
        return command_error("no such key");
    };
    if from == to || (!overwrite && request.keys.get(to)?.is_some()) {
        return Ok(false);
    }
    request.keys.delete(from, Event::RenameFrom)?;
    copy_value(request, &entry, from, to, Event::RenameTo)?;
    Ok(true)
}

fn matching_keys(
    request: &mut Request<'_>,
    pattern: &[u8],
    type_name: Option<&str>,
) -> RedisResult<Vec<Reply>> {
    let prefix = glob::literal_prefix(pattern);
    let (pattern_suffix, mut matches) = (&pattern[prefix.len()..], Vec::new());
    for key in request.keys.list(prefix)? {
        // Charge the cost budget for the match.
        request.keys.charge(key.len() * pattern_suffix.len())?;
        if glob::matches(pattern_suffix, &key[prefix.len()..])
            && (type_name.is_none()
                || request.keys.get(&key)?.map(|entry| entry.value_type.name()) == type_name)
        {
            matches.push(Reply::Bulk(key));
        }
    }
    Ok(matches)
}

/// Returns all matching keys in one page. Redis allows that, because COUNT is only a hint.
fn scan(request: &mut Request<'_>, options: &[&[u8]]) -> RedisResult {
    let (mut pattern, mut type_name) = (&b"*"[..], None);
    for option in options.chunks(2) {
        match (lowercase_name(option[0]).as_str(), option.get(1)) {
            ("match", Some(value)) => pattern = value,
            ("type", Some(value)) => type_name = Some(lowercase_name(value)),
            ("count", Some(value)) if integer(value)? > 0 => {}
            _ => return command_error(SYNTAX_ERROR),
        }
    }
    let keys = matching_keys(request, pattern, type_name.as_deref())?;
    Ok(Reply::Array(vec![
        // Cursor 0 tells the client that the scan is complete.
        Reply::Bulk("0".into()),
        Reply::Array(keys),
    ]))
}

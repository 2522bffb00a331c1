//! Redis commands on strings and counters.
//!
//! `request.keys` is the request's access to the stored data (`KeyAccess`). Each write takes an
//! `Event`, which selects the keyspace notification that subscribers receive. `Event::Plain` gives
//! the default one: `set` for a put, and `del` for a delete.

use super::arguments::{
    SYNTAX_ERROR, float, integer, lowercase_name, validate_key_value, wrong_arity,
};
use super::expiry::{self, TimeUnit};
use super::request::value_or_null;
use super::{Event, RedisResult, Reply, Request, ValueType, command_error};

/// The maximum number of decimal places in the result of INCRBYFLOAT.
const DECIMALS_MAX: usize = 17;

/// The name and argument of the option chosen from a set of mutually exclusive ones. The name is
/// empty if none was given. `'w` is the lifetime of the request's arguments.
type ChosenOption<'w> = (String, &'w [u8]);

/// Parses the options of SET into three groups: the condition, the TTL and GET.
fn parse_set_options<'w>(args: &[&'w [u8]]) -> RedisResult<[ChosenOption<'w>; 3]> {
    let mut chosen = <[ChosenOption<'w>; 3]>::default();
    let mut args = args.iter().copied();
    while let Some(name) = args.next().map(lowercase_name) {
        let no_argument = Some(&[][..]);
        let (group_index, argument) = match name.as_str() {
            "nx" | "xx" => (0, no_argument),
            "ifeq" | "ifne" => (0, args.next()),
            "keepttl" => (1, no_argument),
            "ex" | "px" | "exat" | "pxat" => (1, args.next()),
            "get" => (2, no_argument),
            _ => return command_error(SYNTAX_ERROR),
        };
        let previous_name = &chosen[group_index].0;
        match argument {
            Some(argument) if previous_name.is_empty() || *previous_name == name => {
                chosen[group_index] = (name, argument)
            }
            _ => return command_error(SYNTAX_ERROR),
        }
    }
    Ok(chosen)
}

pub(super) fn get(request: &mut Request<'_>, key: &[u8]) -> RedisResult {
    request.get_string(key).map(value_or_null)
}

/// Implements one key of MGET, for which a collection counts as absent.
pub(super) fn get_if_string(request: &mut Request<'_>, key: &[u8]) -> RedisResult {
    let entry = request.keys.get(key)?;
    Ok(value_or_null(
        entry.filter(|entry| entry.value_type == ValueType::String),
    ))
}

/// Returns a key's value and expiry time. A missing key has an empty value.
pub(super) fn value_or_empty(
    request: &mut Request<'_>,
    key: &[u8],
) -> RedisResult<(Vec<u8>, Option<u64>)> {
    value_or(request, key, b"")
}

fn value_or(
    request: &mut Request<'_>,
    key: &[u8],
    default_value: &[u8],
) -> RedisResult<(Vec<u8>, Option<u64>)> {
    let entry = request.get_string(key)?;
    Ok(entry.map_or_else(
        || (default_value.to_vec(), None),
        |entry| (entry.value, entry.expires),
    ))
}

pub(super) fn set(
    request: &mut Request<'_>,
    command_name: &str,
    key: &[u8],
    value: &[u8],
    options: &[&[u8]],
) -> RedisResult {
    let [
        (condition, comparison_value),
        (ttl_option, ttl_argument),
        (get_option, _),
    ] = parse_set_options(options)?;
    let expires_at = TimeUnit::from_option(&ttl_option)
        .map(|unit| expiry::positive_expiry_time(request, command_name, unit, ttl_argument))
        .transpose()?;
    // `positive_expiry_time` rejects a time that is not positive, and turns any time in the
    // past into the current time.
    let (is_expired, keeps_ttl) = (
        expires_at == Some(request.keys.now()),
        ttl_option == "keepttl",
    );
    // An unconditional SET does not need the old value.
    let skips_read = condition.is_empty() && get_option.is_empty() && !keeps_ttl && !is_expired;
    let old = if skips_read {
        None
    } else if get_option.is_empty() && !condition.starts_with("if") {
        request.keys.get(key)?
    } else {
        request.get_string(key)?
    };
    let is_equal = old
        .as_ref()
        .is_some_and(|old| old.value == comparison_value);
    let condition_holds = match condition.as_str() {
        "nx" => old.is_none(),
        "xx" => old.is_some(),
        "ifeq" => is_equal,
        "ifne" => !is_equal,
        _ => true,
    };
    if condition_holds && !is_expired {
        let kept_expiry = old
            .as_ref()
            .filter(|_| keeps_ttl)
            .and_then(|old| old.expires);
        request.put(
            key,
            value,
            expires_at.or(kept_expiry),
            expires_at.map_or(Event::Plain, |_| Event::SetExpiring),
        )?;
    } else if condition_holds && old.is_some() {
        request.keys.delete(key, Event::Plain)?;
    }
    Ok(match (get_option.is_empty(), condition_holds) {
        (false, _) => value_or_null(old),
        (true, true) => Reply::ok(),
        (true, false) => Reply::Null,
    })
}

/// Implements MSET. With `only_if_none_exist`, implements SETNX and MSETNX. Returns true if the
/// keys were written.
pub(super) fn set_many(
    request: &mut Request<'_>,
    command_name: &str,
    args: &[&[u8]],
    only_if_none_exist: bool,
) -> RedisResult<bool> {
    let (pairs, []) = args.as_chunks() else {
        return wrong_arity(command_name);
    };
    for [key, value] in pairs {
        validate_key_value(key, value.len())?;
        if only_if_none_exist && request.keys.get(key)?.is_some() {
            return Ok(false);
        }
    }
    for [key, value] in pairs {
        request.put(key, value, None, Event::Plain)?;
    }
    Ok(true)
}

pub(super) fn get_del(request: &mut Request<'_>, key: &[u8]) -> RedisResult {
    let old = request.get_string(key)?;
    if old.is_some() {
        request.keys.delete(key, Event::Plain)?;
    }
    Ok(value_or_null(old))
}

/// Implements DELEX with an IFEQ or IFNE condition.
pub(super) fn delete_if(
    request: &mut Request<'_>,
    key: &[u8],
    condition: &[u8],
    value: &[u8],
) -> RedisResult {
    let if_equal = match lowercase_name(condition).as_str() {
        "ifeq" => true,
        "ifne" => false,
        _ => return command_error("Invalid condition. Use IFEQ or IFNE"),
    };
    let condition_holds = request
        .get_string(key)?
        .is_some_and(|old| (old.value == value) == if_equal);
    if condition_holds {
        request.keys.delete(key, Event::Plain)?;
    }
    Ok(Reply::count(condition_holds))
}

pub(super) fn get_range(request: &mut Request<'_>, key: &[u8], from: i64, to: i64) -> RedisResult {
    let (value, _) = value_or_empty(request, key)?;
    let resolve_offset = |offset: i64| if offset < 0 { (value.len() as i64 + offset).max(0) } else { offset } as usize;
    // If both offsets are negative, both may be clamped to 0, which would hide that `from` is
    // after `to`.
    let is_reversed = from < 0 && from > to;
    let range = value.get(resolve_offset(from)..value.len().min(resolve_offset(to) + 1));
    Ok(Reply::Bulk(
        range.filter(|_| !is_reversed).unwrap_or_default().to_vec(),
    ))
}

pub(super) fn append(request: &mut Request<'_>, key: &[u8], suffix: &[u8]) -> RedisResult {
    let (mut value, expires) = value_or_empty(request, key)?;
    value.extend_from_slice(suffix);
    request.put(key, &value, expires, Event::Append)?;
    Ok(Reply::count(value.len()))
}

pub(super) fn set_range(
    request: &mut Request<'_>,
    key: &[u8],
    offset: i64,
    patch: &[u8],
) -> RedisResult {
    let Ok(offset) = usize::try_from(offset) else {
        return command_error("offset is out of range");
    };
    let (mut value, expires) = value_or_empty(request, key)?;
    if !patch.is_empty() {
        let end = offset + patch.len();
        validate_key_value(key, end)?;
        value.resize(end.max(value.len()), 0);
        value[offset..end].copy_from_slice(patch);
        request.put(key, &value, expires, Event::SetRange)?;
    }
    Ok(Reply::count(value.len()))
}

pub(super) fn incr_by(request: &mut Request<'_>, key: &[u8], delta: i64) -> RedisResult {
    let (old, expires) = value_or(request, key, b"0")?;
    let Some(sum) = integer(&old)?.checked_add(delta) else {
        return command_error("increment or decrement would overflow");
    };
    request.put(key, sum.to_string().as_bytes(), expires, Event::IncrBy)?;
    Ok(Reply::Integer(sum))
}

pub(super) fn decr_by(request: &mut Request<'_>, key: &[u8], delta: i64) -> RedisResult {
    match delta.checked_neg() {
        Some(delta) => incr_by(request, key, delta),
        None => command_error("decrement would overflow"),
    }
}

pub(super) fn incr_by_float(request: &mut Request<'_>, key: &[u8], delta: &[u8]) -> RedisResult {
    let (old, expires) = value_or(request, key, b"0")?;
    let sum = decimal_sum(float(&old)?, float(delta)?)?;
    request.put(key, sum.as_bytes(), expires, Event::IncrByFloat)?;
    Ok(Reply::Bulk(sum.into()))
}

/// Rounds the sum to the decimal places of its operands, so 0.1 + 0.2 gives 0.3, as it does with
/// Redis's `long double`.
pub(super) fn decimal_sum(old: f64, delta: f64) -> RedisResult<String> {
    if !(old + delta).is_finite() {
        return command_error("increment would produce NaN or Infinity");
    }
    let decimals = |number: f64| number.to_string().split('.').nth(1).map_or(0, str::len);
    let decimals = decimals(old).max(decimals(delta)).min(DECIMALS_MAX);
    let rounded = float(format!("{:.decimals$}", old + delta).as_bytes())?;
    Ok((rounded + 0.0).to_string()) // adding 0.0 turns -0 into 0
}

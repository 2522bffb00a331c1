//! XGROUP: the commands that manage consumer groups and their consumers.

use super::group::Group;
use super::stream::parse_id;
use crate::arguments::{SYNTAX_ERROR, integer, lowercase_name, take_argument};
use crate::{Event, RedisError, RedisResult, Reply, Request, command_error};

/// Fails with the NOGROUP error of XGROUP and XINFO unless the group exists.
pub(super) fn require_group(group: Group<'_>) -> RedisResult<Group<'_>> {
    if group.exists {
        return Ok(group);
    }
    let [key, name] = [group.stream.collection.key, group.name].map(String::from_utf8_lossy);
    Err(RedisError::Error(format!(
        "NOGROUP No such consumer group '{name}' for key name '{key}'"
    )))
}

/// Returns whether MKSTREAM is given, and the count of ENTRIESREAD unless it is unknown.
fn parse_group_options(
    mut options: &[&[u8]],
    may_create: bool,
) -> RedisResult<(bool, Option<i64>)> {
    let mut creates_stream = false;
    let mut entries_read = None;
    while let Some(option) = options.split_off_first() {
        match &*lowercase_name(option) {
            "mkstream" if may_create => creates_stream = true,
            "entriesread" => entries_read = Some(integer(take_argument(&mut options)?)?),
            _ => return command_error(SYNTAX_ERROR),
        }
    }
    match entries_read {
        Some(..-1) => command_error("value for ENTRIESREAD must be positive or -1"),
        count => Ok((creates_stream, count.filter(|count| *count >= 0))),
    }
}

/// Opens the group of an XGROUP command. The group need not exist, but its stream must.
fn open_in_stream<'k>(
    request: &mut Request<'_>,
    key: &'k [u8],
    name: &'k [u8],
) -> RedisResult<Group<'k>> {
    match Group::open(request, key, name)? {
        group if group.stream.exists() => Ok(group),
        _ => command_error(
            "The XGROUP subcommand requires the key to exist. Create the stream first, or pass MKSTREAM to XGROUP CREATE",
        ),
    }
}

pub(super) fn create_group(
    request: &mut Request<'_>,
    key: &[u8],
    name: &[u8],
    id: &[u8],
    options: &[&[u8]],
) -> RedisResult {
    let (creates_stream, entries_read) = parse_group_options(options, /* may_create */ true)?;
    let mut group = match creates_stream {
        true => Group::open(request, key, name)?,
        false => open_in_stream(request, key, name)?,
    };
    if group.exists {
        return Err(RedisError::Error(
            "BUSYGROUP Consumer Group name already exists".into(),
        ));
    }
    group.entries_read = entries_read;
    group.last_delivered = match id {
        b"$" => group.stream.last_id,
        _ => parse_id(id)?,
    };
    group.save(request, Event::XGroupCreate)?;
    Ok(Reply::ok())
}

pub(super) fn set_group_id(
    request: &mut Request<'_>,
    key: &[u8],
    name: &[u8],
    id: &[u8],
    options: &[&[u8]],
) -> RedisResult {
    let (_, entries_read) = parse_group_options(options, /* may_create */ false)?;
    let mut group = open_in_stream(request, key, name).and_then(require_group)?;
    group.entries_read = entries_read;
    group.last_delivered = match id {
        b"$" => group.stream.last_id,
        b"-" => 0,
        _ => parse_id(id)?,
    };
    group.save(request, Event::XGroupSetId)?;
    Ok(Reply::ok())
}

pub(super) fn destroy_group(request: &mut Request<'_>, key: &[u8], name: &[u8]) -> RedisResult {
    match open_in_stream(request, key, name)? {
        group if group.exists => group.destroy(request).map(|()| Reply::Integer(1)),
        _ => Ok(Reply::Integer(0)),
    }
}

/// Implements XGROUP CREATECONSUMER.
pub(super) fn create(
    request: &mut Request<'_>,
    key: &[u8],
    name: &[u8],
    consumer: &[u8],
) -> RedisResult {
    let mut group = open_in_stream(request, key, name).and_then(require_group)?;
    if group.has_consumer(request, consumer)? {
        return Ok(Reply::Integer(0));
    }
    let event = group.touch_consumer(request, consumer, /* is_active */ false)?;
    group.save(request, event).map(|()| Reply::Integer(1))
}

/// Implements XGROUP DELCONSUMER.
pub(super) fn delete(
    request: &mut Request<'_>,
    key: &[u8],
    name: &[u8],
    consumer: &[u8],
) -> RedisResult {
    let mut group = open_in_stream(request, key, name).and_then(require_group)?;
    let pending_count = group.delete_consumer(request, consumer)?;
    group.save(request, Event::XGroupDelConsumer)?;
    Ok(Reply::count(pending_count))
}

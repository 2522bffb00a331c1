//! XINFO. Clients read its fields by position too, so they have the order of Redis 7.2.

use super::consumers::require_group;
use super::group::{Group, group_names, idle_ms};
use super::stream::{Id, Stream, entries_reply, entry_reply, id_in, id_reply};
use crate::arguments::{SYNTAX_ERROR, integer, lowercase_name};
use crate::collection::Direction::{Backward, Forward};
use crate::{RedisResult, Reply, Request, command_error};

const FULL_COUNT_DEFAULT: usize = 10;

type Field = (&'static str, Reply);

fn map(fields: impl IntoIterator<Item = Field>) -> Reply {
    Reply::Map(
        fields
            .into_iter()
            .flat_map(|(name, value)| [Reply::Bulk(name.into()), value])
            .collect(),
    )
}

pub(super) fn stream(request: &mut Request<'_>, key: &[u8], options: &[&[u8]]) -> RedisResult {
    let stream = Stream::open_existing(request, key)?;
    let count = match options {
        [] => return stream_summary(request, &stream),
        [full] if lowercase_name(full) == "full" => FULL_COUNT_DEFAULT,
        [full, option, count] if [*full, *option].map(lowercase_name) == ["full", "count"] => {
            match integer(count)? {
                ..0 => FULL_COUNT_DEFAULT,
                0 => usize::MAX,
                count => count as usize,
            }
        }
        _ => return command_error(SYNTAX_ERROR),
    };
    stream_details(request, key, &stream, count)
}

pub(super) fn groups(request: &mut Request<'_>, key: &[u8]) -> RedisResult {
    let stream = Stream::open_existing(request, key)?;
    let names = group_names(request, &stream)?;
    Reply::try_array(names.iter().map(|name| group_summary(request, key, name)))
}

fn stream_fields(request: &mut Request<'_>, stream: &Stream<'_>) -> RedisResult<Vec<Field>> {
    // Redis reports 0-0 for an empty stream.
    let first_id = stream.edge_id(request, Forward)?.unwrap_or(0);
    Ok(vec![
        ("length", Reply::count(stream.len())),
        // These two describe a data structure that eraft does not have.
        ("radix-tree-keys", Reply::Integer(0)),
        ("radix-tree-nodes", Reply::Integer(0)),
        ("last-generated-id", id_reply(stream.last_id)),
        ("max-deleted-entry-id", id_reply(stream.max_deleted_id)),
        ("entries-added", Reply::Integer(stream.entries_added)),
        ("recorded-first-entry-id", id_reply(first_id)),
    ])
}

fn stream_summary(request: &mut Request<'_>, stream: &Stream<'_>) -> RedisResult {
    let mut fields = stream_fields(request, stream)?;
    fields.push(("groups", Reply::count(group_names(request, stream)?.len())));
    for (name, direction) in [("first-entry", Forward), ("last-entry", Backward)] {
        let entry = stream.edge(request, direction)?;
        let reply = entry.map(|item| entry_reply(request, id_in(&item.key), &item.value));
        fields.push((name, reply.transpose()?.unwrap_or(Reply::Null)));
    }
    Ok(map(fields))
}

fn stream_details(
    request: &mut Request<'_>,
    key: &[u8],
    stream: &Stream<'_>,
    count: usize,
) -> RedisResult {
    let mut fields = stream_fields(request, stream)?;
    let entries = stream.entries(request, 0..=Id::MAX, Forward, count)?;
    fields.push(("entries", entries_reply(request, &entries)?));
    let names = group_names(request, stream)?;
    let details = |name: &Vec<u8>| group_details(request, key, name, count);
    fields.push(("groups", Reply::try_array(names.iter().map(details))?));
    Ok(map(fields))
}

fn progress_fields(request: &mut Request<'_>, group: &Group<'_>) -> RedisResult<[Field; 3]> {
    let lag = group.lag(group.stream.edge_id(request, Forward)?);
    let [entries_read, lag] =
        [group.entries_read, lag].map(|count| count.map_or(Reply::Null, Reply::Integer));
    Ok([
        ("last-delivered-id", id_reply(group.last_delivered)),
        ("entries-read", entries_read),
        ("lag", lag),
    ])
}

fn group_summary(request: &mut Request<'_>, key: &[u8], name: &[u8]) -> RedisResult {
    let group = Group::open(request, key, name)?;
    let consumers = group.consumers(request)?;
    let pending = group.pending_ranks(request, None, 0..=Id::MAX)?;
    let fields = [
        ("name", Reply::Bulk(name.into())),
        ("consumers", Reply::count(consumers.len())),
        ("pending", Reply::count(pending.len())),
    ];
    let progress = progress_fields(request, &group)?;
    Ok(map(fields.into_iter().chain(progress)))
}

fn group_details(request: &mut Request<'_>, key: &[u8], name: &[u8], count: usize) -> RedisResult {
    let group = Group::open(request, key, name)?;
    let mut fields = vec![("name", Reply::Bulk(name.into()))];
    fields.extend(progress_fields(request, &group)?);
    fields.extend(pending_fields(request, &group, None, count)?);
    let consumers = group.consumers(request)?.into_iter().map(|consumer| {
        let [pending_count, pending] =
            pending_fields(request, &group, Some(&consumer.name), count)?;
        Ok(map([
            ("name", Reply::Bulk(consumer.name)),
            ("seen-time", Reply::Integer(consumer.seen_at)),
            (
                "active-time",
                Reply::Integer(consumer.active_at.unwrap_or(-1)),
            ),
            pending_count,
            pending,
        ]))
    });
    fields.push(("consumers", Reply::try_array(consumers)?));
    Ok(map(fields))
}

fn pending_fields(
    request: &mut Request<'_>,
    group: &Group<'_>,
    consumer: Option<&[u8]>,
    count: usize,
) -> RedisResult<[Field; 2]> {
    let ranks = group.pending_ranks(request, consumer, 0..=Id::MAX)?;
    let entries = ranks.clone().take(count).map(|rank| {
        let pending = group.pending_at(request, rank)?;
        let mut fields = vec![id_reply(pending.id)];
        fields.extend(consumer.is_none().then_some(Reply::Bulk(pending.consumer)));
        fields.extend([pending.delivered_at, pending.delivery_count].map(Reply::Integer));
        Ok(Reply::Array(fields))
    });
    Ok([
        ("pel-count", Reply::count(ranks.len())),
        ("pending", Reply::try_array(entries)?),
    ])
}

pub(super) fn consumers(request: &mut Request<'_>, key: &[u8], name: &[u8]) -> RedisResult {
    // A missing stream has a different error than a missing group.
    Stream::open_existing(request, key)?;
    let group = require_group(Group::open(request, key, name)?)?;
    let consumers = group.consumers(request)?;
    Reply::try_array(consumers.into_iter().map(|consumer| {
        let pending = group.pending_ranks(request, Some(&consumer.name), 0..=Id::MAX)?;
        let inactive_ms = consumer.active_at.map_or(-1, |time| idle_ms(request, time));
        Ok(map([
            ("name", Reply::Bulk(consumer.name)),
            ("pending", Reply::count(pending.len())),
            ("idle", Reply::Integer(idle_ms(request, consumer.seen_at))),
            ("inactive", Reply::Integer(inactive_ms)),
        ]))
    }))
}

//! XINFO. Clients read its fields by position too, so they have the order of Redis 7.0.

use super::consumers::no_such_group;
use super::group::{Group, UNKNOWN_COUNT, group_names, idle_ms};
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

pub(super) fn info(
    request: &mut Request<'_>,
    subcommand: &str,
    key: &[u8],
    args: &[&[u8]],
) -> RedisResult {
    let stream = Stream::open_existing(request, key)?;
    let is_full = args
        .first()
        .is_some_and(|arg| lowercase_name(arg) == "full");
    match (subcommand, args) {
        ("stream", []) => stream_summary(request, &stream),
        ("stream", [_]) if is_full => stream_details(request, key, &stream, FULL_COUNT_DEFAULT),
        ("stream", [_, option, count]) if is_full && lowercase_name(option) == "count" => {
            let count = usize::try_from(integer(count)?).unwrap_or(FULL_COUNT_DEFAULT);
            stream_details(
                request,
                key,
                &stream,
                if count == 0 { usize::MAX } else { count },
            )
        }
        ("groups", []) => Reply::try_array(
            group_names(request, &stream)?
                .iter()
                .map(|name| group_summary(request, key, name)),
        ),
        ("consumers", [name]) => consumers(request, key, name),
        _ => command_error(SYNTAX_ERROR),
    }
}

fn stream_fields(request: &mut Request<'_>, stream: &Stream<'_>) -> RedisResult<Vec<Field>> {
    Ok(vec![
        ("length", Reply::count(stream.len())),
        // These two describe a data structure that eraft does not have.
        ("radix-tree-keys", Reply::Integer(0)),
        ("radix-tree-nodes", Reply::Integer(0)),
        ("last-generated-id", id_reply(stream.last_id)),
        ("max-deleted-entry-id", id_reply(stream.max_deleted_id)),
        ("entries-added", Reply::Integer(stream.entries_added)),
        (
            "recorded-first-entry-id",
            id_reply(stream.edge_id(request, Forward)?),
        ),
    ])
}

fn stream_summary(request: &mut Request<'_>, stream: &Stream<'_>) -> RedisResult {
    let mut fields = stream_fields(request, stream)?;
    fields.push(("groups", Reply::count(group_names(request, stream)?.len())));
    for (name, direction) in [("first-entry", Forward), ("last-entry", Backward)] {
        let entry = stream.edge(request, direction)?;
        fields.push((
            name,
            entry.map_or(Ok(Reply::Null), |item| {
                entry_reply(request, id_in(&item.key), &item.value)
            })?,
        ));
    }
    Ok(map(fields))
}

fn stream_details(
    request: &mut Request<'_>,
    key: &[u8],
    stream: &Stream<'_>,
    count: usize,
) -> RedisResult {
    let (mut fields, entries) = (
        stream_fields(request, stream)?,
        stream.entries(request, 0..=Id::MAX, Forward, count)?,
    );
    fields.push(("entries", entries_reply(request, &entries)?));
    let names = group_names(request, stream)?;
    fields.push((
        "groups",
        Reply::try_array(
            names
                .iter()
                .map(|name| group_details(request, key, name, count)),
        )?,
    ));
    Ok(map(fields))
}

fn progress_fields(request: &mut Request<'_>, group: &Group<'_>) -> RedisResult<[Field; 3]> {
    let entries_read = Some(group.entries_read).filter(|count| *count != UNKNOWN_COUNT);
    let lag = group.lag(group.stream.edge_id(request, Forward)?);
    let [entries_read, lag] =
        [entries_read, lag].map(|count| count.map_or(Reply::Null, Reply::Integer));
    Ok([
        ("last-delivered-id", id_reply(group.last_delivered)),
        ("entries-read", entries_read),
        ("lag", lag),
    ])
}

fn group_summary(request: &mut Request<'_>, key: &[u8], name: &[u8]) -> RedisResult {
    let group = Group::open(request, key, name)?;
    let fields = [
        ("name", Reply::Bulk(name.into())),
        ("consumers", Reply::count(group.consumers(request)?.len())),
        (
            "pending",
            Reply::count(group.pending_ranks(request, None, 0..=Id::MAX)?.len()),
        ),
    ];
    Ok(map(fields
        .into_iter()
        .chain(progress_fields(request, &group)?)))
}

fn group_details(request: &mut Request<'_>, key: &[u8], name: &[u8], count: usize) -> RedisResult {
    let group = Group::open(request, key, name)?;
    let mut fields = vec![("name", Reply::Bulk(name.into()))];
    fields.extend(progress_fields(request, &group)?);
    fields.extend(pending_fields(request, &group, None, count)?);
    let consumers = group
        .consumers(request)?
        .into_iter()
        .map(|(consumer, seen_at)| {
            let [count, pending] = pending_fields(request, &group, Some(&consumer), count)?;
            Ok(map([
                ("name", Reply::Bulk(consumer)),
                ("seen-time", Reply::Integer(seen_at)),
                count,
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

fn consumers(request: &mut Request<'_>, key: &[u8], name: &[u8]) -> RedisResult {
    let group = Group::open(request, key, name)?;
    if !group.exists {
        return no_such_group(key, name);
    }
    Reply::try_array(
        group
            .consumers(request)?
            .into_iter()
            .map(|(consumer, seen_at)| {
                let pending = Reply::count(
                    group
                        .pending_ranks(request, Some(&consumer), 0..=Id::MAX)?
                        .len(),
                );
                Ok(map([
                    ("name", Reply::Bulk(consumer)),
                    ("pending", pending),
                    ("idle", Reply::Integer(idle_ms(request, seen_at))),
                ]))
            }),
    )
}

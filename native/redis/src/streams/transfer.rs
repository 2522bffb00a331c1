//! The internal commands with which export, import and restore copy the state of a stream. The
//! commands of Redis do not suffice: XINFO has no cursor, and XCLAIM cannot make a deleted entry
//! pending.

use super::group::{Group, Pending, exported_elements};
use super::stream::{Stream, id_reply, parse_id};
use crate::arguments::{integer, unsigned};
use crate::{RedisResult, Reply, Request};

/// Implements XSTATE. Returns the stream's counters, and then `count` of its groups, consumers and
/// pending entries, starting at the index `first`.
pub(super) fn state(
    request: &mut Request<'_>,
    key: &[u8],
    first: &[u8],
    count: &[u8],
) -> RedisResult {
    let stream = Stream::open_existing(request, key)?;
    let mut elements = vec![Reply::Array(vec![
        Reply::Bulk("state".into()),
        id_reply(stream.last_id),
        Reply::Bulk(stream.entries_added.to_string().into()),
        id_reply(stream.max_deleted_id),
    ])];
    elements.extend(exported_elements(
        request,
        &stream,
        unsigned(first)?,
        unsigned(count)?,
    )?);
    Ok(Reply::Array(elements))
}

/// Implements XSETPENDING. Makes an ID pending, whether or not the stream has an entry with it.
pub(super) fn set_pending(
    request: &mut Request<'_>,
    key: &[u8],
    name: &[u8],
    consumer: &[u8],
    id: &[u8],
    delivered_at: &[u8],
    delivery_count: &[u8],
) -> RedisResult {
    let pending = Pending {
        id: parse_id(id)?,
        delivered_at: integer(delivered_at)?.max(0),
        delivery_count: integer(delivery_count)?.max(0),
        consumer: consumer.to_vec(),
    };
    let mut group = Group::open_existing(request, key, name)?;
    group.put_pending(request, &pending)?;
    let event = group.touch_consumer(request, consumer, /* is_active */ true)?;
    group.save(request, event).map(|()| Reply::ok())
}

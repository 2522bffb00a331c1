//! XREAD and XREADGROUP. With BLOCK, the Redis listener repeats them until they return entries.

use super::group::{Group, Pending};
use super::stream::{
    DELIVERED_BYTES_MAX, ENTRIES, Id, Stream, delivered_bytes, entries_reply, entry_reply, id_in,
    id_reply, parse_id,
};
use crate::arguments::{SYNTAX_ERROR, integer, lowercase_name, take_argument};
use crate::collection::{Direction, Item};
use crate::{RedisError, RedisResult, Reply, Request, command_error, parse_number};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum ReadCommand {
    Xread,
    Xreadgroup,
}

/// The arguments of the option GROUP.
#[derive(Clone, Copy)]
struct GroupOption<'a> {
    name: &'a [u8],
    consumer: &'a [u8],
}

/// One XREAD or XREADGROUP: its options, and how much it has delivered.
struct Read<'a> {
    count: usize,
    /// `None` for XREAD.
    group: Option<GroupOption<'a>>,
    needs_acknowledgement: bool,
    /// What the new entries that were read from all streams count towards `DELIVERED_BYTES_MAX`.
    new_bytes: usize,
}

pub(super) fn read(
    request: &mut Request<'_>,
    command: ReadCommand,
    mut args: &[&[u8]],
) -> RedisResult {
    let mut read = Read::parse(command, &mut args)?;
    let (keys, ids) = args.split_at(args.len() / 2);
    // All streams are validated before the first one changes.
    let ids = keys
        .iter()
        .zip(ids)
        .map(|(key, id)| read.validate_stream(request, key, id))
        .collect::<RedisResult<Vec<_>>>()?;
    let mut replies = Vec::new();
    for (key, id) in keys.iter().zip(ids) {
        let entries = read.read_stream(request, key, id)?;
        replies.extend(entries.map(|entries| vec![Reply::Bulk(key.to_vec()), entries]));
    }
    Ok(match request.resp3 {
        _ if replies.is_empty() => Reply::NullArray,
        true => Reply::Map(replies.into_iter().flatten().collect()),
        false => Reply::Array(replies.into_iter().map(Reply::Array).collect()),
    })
}

impl<'a> Read<'a> {
    /// Leaves the keys and IDs in `args`.
    fn parse(command: ReadCommand, args: &mut &[&'a [u8]]) -> RedisResult<Read<'a>> {
        let mut read = Read {
            count: usize::MAX,
            group: None,
            needs_acknowledgement: true,
            new_bytes: 0,
        };
        let has_group = command == ReadCommand::Xreadgroup;
        let name = if has_group { "xreadgroup" } else { "xread" };
        while let Some(option) = args.split_off_first() {
            match &*lowercase_name(option) {
                "count" => match integer(take_argument(args)?)? {
                    ..=0 => read.count = usize::MAX,
                    count => read.count = count as usize,
                },
                "block" => match parse_number(take_argument(args)?) {
                    None => return command_error("timeout is not an integer or out of range"),
                    Some(..0) => return command_error("timeout is negative"),
                    Some(_) => {} // the listener does the waiting
                },
                "group" if has_group => {
                    read.group = Some(GroupOption {
                        name: take_argument(args)?,
                        consumer: take_argument(args)?,
                    })
                }
                "noack" if has_group => read.needs_acknowledgement = false,
                "streams" if args.len() % 2 == 1 => {
                    return command_error(format!(
                        "Unbalanced '{name}' list of streams: each key needs an ID"
                    ));
                }
                "streams" if has_group && read.group.is_none() => {
                    return command_error("Missing GROUP option for XREADGROUP");
                }
                "streams" if !args.is_empty() => return Ok(read),
                _ => break,
            }
        }
        command_error(SYNTAX_ERROR)
    }

    /// Checks that the group, if any, exists in this stream, and parses the ID after which to read.
    /// Returns `None` for `$` and `>`, which ask for new entries.
    fn validate_stream(
        &self,
        request: &mut Request<'_>,
        key: &[u8],
        id: &[u8],
    ) -> RedisResult<Option<Id>> {
        if let Some(GroupOption { name, .. }) = self.group {
            let group = Group::open(request, key, name)?;
            if !group.exists {
                let message = group.missing_message() + " in XREADGROUP with GROUP option";
                return Err(RedisError::Error(message));
            }
        }
        match (id, self.group) {
            (b"$", None) | (b">", Some(_)) => Ok(None),
            (b"$" | b">", _) => {
                command_error("the ID $ belongs to XREAD, and the ID > to XREADGROUP")
            }
            _ => parse_id(id).map(Some),
        }
    }

    fn read_stream(
        &mut self,
        request: &mut Request<'_>,
        key: &[u8],
        id: Option<Id>,
    ) -> RedisResult<Option<Reply>> {
        let Some(GroupOption { name, consumer }) = self.group else {
            let stream = Stream::open(request, key)?;
            let id = id.unwrap_or(stream.last_id);
            let entries = self.entries_after(request, &stream, id, /* pending_bytes */ 0)?;
            return reply_unless_empty(request, &entries);
        };
        let mut group = Group::open(request, key, name)?;
        let reply = match id {
            Some(id) => Some(self.deliver_again(request, &mut group, consumer, id)?),
            None => self.deliver_new(request, &mut group, consumer)?,
        };
        let is_active = id.is_none() && reply.is_some() && self.needs_acknowledgement;
        let event = group.touch_consumer(request, consumer, is_active)?;
        group.save(request, event).map(|()| reply)
    }

    /// Reads entries until COUNT or `DELIVERED_BYTES_MAX` is reached. Each entry counts with its
    /// size plus `pending_bytes` (see `Group::pending_bytes`).
    fn entries_after(
        &mut self,
        request: &mut Request<'_>,
        stream: &Stream<'_>,
        id: Id,
        pending_bytes: usize,
    ) -> RedisResult<Vec<Item>> {
        let mut entries = Vec::new();
        if id < stream.last_id && self.new_bytes < DELIVERED_BYTES_MAX {
            let ranks = stream.ranks(request, ENTRIES, &[], id + 1..=Id::MAX)?;
            stream.collection.visit(
                request,
                ENTRIES,
                ranks,
                Direction::Forward,
                |key, value| {
                    entries.push(Item {
                        key: key.into(),
                        value: value.into(),
                    });
                    self.new_bytes += delivered_bytes(value) + pending_bytes;
                    entries.len() < self.count && self.new_bytes < DELIVERED_BYTES_MAX
                },
            )?;
        }
        Ok(entries)
    }

    fn deliver_new(
        &mut self,
        request: &mut Request<'_>,
        group: &mut Group<'_>,
        consumer: &[u8],
    ) -> RedisResult<Option<Reply>> {
        let id = group.last_delivered;
        let pending_bytes = group.pending_bytes(consumer);
        let entries = self.entries_after(request, &group.stream, id, pending_bytes)?;
        let first_id = group.stream.edge_id(request, Direction::Forward)?;
        for id in entries.iter().map(|entry| id_in(&entry.key)) {
            group.advance(id, first_id);
            if self.needs_acknowledgement {
                let pending = Pending {
                    id,
                    delivered_at: request.received_at_ms,
                    delivery_count: 1,
                    consumer: consumer.into(),
                };
                group.put_pending(request, &pending)?;
            }
        }
        reply_unless_empty(request, &entries)
    }

    /// Returns the consumer's pending entries after `id`.
    fn deliver_again(
        &self,
        request: &mut Request<'_>,
        group: &mut Group<'_>,
        consumer: &[u8],
        id: Id,
    ) -> RedisResult {
        let ranks = group.pending_ranks(request, Some(consumer), id.saturating_add(1)..=Id::MAX)?;
        // The entries keep their owner, so the ranks stay valid.
        Reply::try_array(ranks.take(self.count).map(|rank| {
            let mut pending = group.pending_at(request, rank)?;
            let Some(fields) = group.stream.fields(request, pending.id)? else {
                return Ok(Reply::Array(vec![id_reply(pending.id), Reply::NullArray]));
            };
            pending.delivered_at = request.received_at_ms;
            pending.delivery_count = pending.delivery_count.saturating_add(1);
            group.put_pending(request, &pending)?;
            entry_reply(request, pending.id, &fields)
        }))
    }
}

fn reply_unless_empty(request: &mut Request<'_>, entries: &[Item]) -> RedisResult<Option<Reply>> {
    (!entries.is_empty())
        .then(|| entries_reply(request, entries))
        .transpose()
}

//! The storage of a stream. The primary tree maps each entry's ID to its fields, and the metadata
//! has the counters that outlive the entries. `group.rs` describes the secondary tree.
//!
//! ```text
//! entry      | field | value | field | value …    each preceded by its length
//! metadata   | last ID u128 | highest deleted ID u128 | entries added i64 |    big-endian
//! ```

use std::ops::{Range, RangeInclusive};

use crate::collection::{Collection, Direction, Item, Tree};
use crate::listing::Listing;
use crate::{Event, RedisResult, Reply, Request, ValueType, command_error};

pub(super) const ENTRIES: Tree = Tree::Primary;
/// The cost of returning a field or its value, in addition to its length.
const FIELD_COST: usize = 32;

/// The limit on the entries that one command delivers. A client that is far behind gets them in
/// several replies, as with COUNT. Otherwise each of its reads could exceed the reply size limit or
/// the cost budget, and fail.
pub(super) const DELIVERED_BYTES_MAX: usize = 1024 * 1024;

/// Returns what an entry counts towards `DELIVERED_BYTES_MAX`. It is an estimate of its size in the
/// reply: 128 bytes for the ID and the array headers, and twice the stored size of the fields,
/// whose headers are longer in RESP.
pub(super) fn delivered_bytes(fields: &[u8]) -> usize {
    128 + 2 * fields.len()
}

/// Milliseconds in the upper half, and a sequence number in the lower half.
pub(super) type Id = u128;
pub(super) const ID_BYTES: usize = size_of::<Id>();

pub(super) fn id_of(ms: u64, sequence: u64) -> Id {
    Id::from(ms) << 64 | Id::from(sequence)
}

/// Parses `ms-sequence`, or `ms` alone, which means `ms-0`.
pub(super) fn parse_id(arg: &[u8]) -> RedisResult<Id> {
    parse_id_or(arg, 0)
}

/// Like `parse_id`, but `ms` alone has the sequence number `default_sequence`.
pub(super) fn parse_id_or(arg: &[u8], default_sequence: u64) -> RedisResult<Id> {
    let parse = |text: &str| match text.split_once('-') {
        Some((ms, sequence)) => Some(id_of(ms.parse().ok()?, sequence.parse().ok()?)),
        None => Some(id_of(text.parse().ok()?, default_sequence)),
    };
    let id = str::from_utf8(arg).ok().and_then(parse);
    id.map_or_else(
        || command_error("Invalid stream ID specified as stream command argument"),
        Ok,
    )
}

pub(super) fn parse_ids(args: &[&[u8]]) -> RedisResult<Vec<Id>> {
    args.iter().map(|arg| parse_id(arg)).collect()
}

/// Parses the bounds of XRANGE. An exclusive bound, which begins with `(`, moves inwards by one ID.
pub(super) fn parse_id_range(start: &[u8], end: &[u8]) -> RedisResult<RangeInclusive<Id>> {
    let parse = |arg: &[u8], name, default_sequence, step| match arg {
        b"-" => Ok(0),
        b"+" => Ok(Id::MAX),
        [b'(', id @ ..] => parse_id_or(id, default_sequence)?
            .checked_add_signed(step)
            .map_or_else(
                || command_error(format!("invalid {name} ID for the interval")),
                Ok,
            ),
        _ => parse_id_or(arg, default_sequence),
    };
    Ok(parse(start, "start", 0, 1)?..=parse(end, "end", u64::MAX, -1)?)
}

pub(super) fn id_reply(id: Id) -> Reply {
    Reply::Bulk(format!("{}-{}", id >> 64, id as u64).into())
}

/// Returns the ID with which an item's key ends.
pub(super) fn id_in(key: &[u8]) -> Id {
    key.last_chunk()
        .map_or(0, |bytes| Id::from_be_bytes(*bytes))
}

/// Returns `N` bytes of a stored value, or zeros if it is too short.
pub(super) fn bytes_at<const N: usize>(value: &[u8], offset: usize) -> [u8; N] {
    value
        .get(offset..)
        .and_then(<[u8]>::first_chunk)
        .map_or([0; N], |bytes| *bytes)
}

/// In place of a one-byte length, announces that a u32 length follows.
const LONG_LENGTH: u8 = 255;

/// Appends `bytes`, preceded by their length.
pub(super) fn push_with_length(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(bytes.len().min(usize::from(LONG_LENGTH)) as u8);
    if bytes.len() >= usize::from(LONG_LENGTH) {
        out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
    }
    out.extend_from_slice(bytes);
}

/// Removes from `encoded` what one `push_with_length` has added.
pub(super) fn take_with_length<'e>(encoded: &mut &'e [u8]) -> Option<&'e [u8]> {
    let length = match *encoded.split_off_first()? {
        LONG_LENGTH => u32::from_be_bytes(bytes_at(encoded.split_off(..4)?, 0)) as usize,
        length => length.into(),
    };
    encoded.split_off(..length)
}

pub(super) fn entry_reply(request: &mut Request<'_>, id: Id, encoded: &[u8]) -> RedisResult {
    let (reply, cost) = entry_reply_and_cost(id, encoded);
    request.keys.charge(cost).map(|()| reply)
}

fn entry_reply_and_cost(id: Id, mut encoded: &[u8]) -> (Reply, usize) {
    let fields = std::iter::from_fn(|| Some(Reply::Bulk(take_with_length(&mut encoded)?.to_vec())));
    let fields: Vec<_> = fields.collect();
    // The ID and the array of fields each cost as much as a field.
    let cost = FIELD_COST * (fields.len() + 2);
    (Reply::Array(vec![id_reply(id), Reply::Array(fields)]), cost)
}

pub(super) fn entries_reply(request: &mut Request<'_>, entries: &[Item]) -> RedisResult {
    Reply::try_array(
        entries
            .iter()
            .map(|item| entry_reply(request, id_in(&item.key), &item.value)),
    )
}

pub(super) struct Stream<'k> {
    pub collection: Collection<'k>,
    pub last_id: Id,
    /// An upper bound of the IDs that XDEL has deleted. It starts at 0-0, which no entry can have.
    pub max_deleted_id: Id,
    pub entries_added: i64,
}

impl<'k> Stream<'k> {
    pub fn open(request: &mut Request<'_>, key: &'k [u8]) -> RedisResult<Self> {
        let collection = Collection::open(request, key, ValueType::Stream)?;
        Ok(Stream {
            last_id: Id::from_be_bytes(bytes_at(&collection.metadata, 0)),
            max_deleted_id: Id::from_be_bytes(bytes_at(&collection.metadata, ID_BYTES)),
            entries_added: i64::from_be_bytes(bytes_at(&collection.metadata, 2 * ID_BYTES)),
            collection,
        })
    }

    pub fn open_existing(request: &mut Request<'_>, key: &'k [u8]) -> RedisResult<Self> {
        let stream = Stream::open(request, key)?;
        if stream.exists() {
            Ok(stream)
        } else {
            command_error("no such key")
        }
    }

    /// Writes the stream's header, which creates the stream if it does not exist.
    pub fn save(mut self, request: &mut Request<'_>, event: Event) -> RedisResult<()> {
        let ids = [self.last_id, self.max_deleted_id].map(Id::to_be_bytes);
        self.collection.metadata = [ids.as_flattened(), &self.entries_added.to_be_bytes()].concat();
        self.collection.save(request, event)
    }

    pub fn exists(&self) -> bool {
        self.collection.exists()
    }

    pub fn len(&self) -> usize {
        self.collection.len(ENTRIES)
    }

    pub fn fields(&self, request: &mut Request<'_>, id: Id) -> RedisResult<Option<Vec<u8>>> {
        self.collection.get(request, ENTRIES, &id.to_be_bytes())
    }

    /// Returns the ranks of the items whose key is `prefix` followed by one of `ids`.
    pub fn ranks(
        &self,
        request: &mut Request<'_>,
        tree: Tree,
        prefix: &[u8],
        ids: RangeInclusive<Id>,
    ) -> RedisResult<Range<usize>> {
        let first_key = [prefix, &ids.start().to_be_bytes()].concat();
        // The added byte gives the least key after the last ID.
        let end_key = [prefix, &ids.end().to_be_bytes(), &[0]].concat();
        let start = self.collection.lower_bound(request, tree, &first_key)?;
        let end = self.collection.lower_bound(request, tree, &end_key)?;
        Ok(start..end.max(start))
    }

    pub fn entries(
        &self,
        request: &mut Request<'_>,
        ids: RangeInclusive<Id>,
        direction: Direction,
        count: usize,
    ) -> RedisResult<Vec<Item>> {
        let ranks = direction.first(self.ranks(request, ENTRIES, &[], ids)?, count);
        self.collection.items(request, ENTRIES, ranks, direction)
    }

    /// Lists entries in the shape of XRANGE.
    pub fn list(
        &self,
        request: &mut Request<'_>,
        ids: RangeInclusive<Id>,
        direction: Direction,
        count: usize,
    ) -> RedisResult {
        // The listing below is charged only at its end, so it needs a reply window to bound its
        // memory. `entries_reply` charges after each entry instead.
        if request.keys.reply_window().is_none() {
            let entries = self.entries(request, ids, direction, count)?;
            return entries_reply(request, &entries);
        }
        let ranks = direction.first(self.ranks(request, ENTRIES, &[], ids)?, count);
        let listing = Listing::new(&self.collection, ENTRIES, ranks, direction);
        let mut total_cost = 0;
        let part = listing.reply(request, |out, key, value| {
            let (reply, cost) = entry_reply_and_cost(id_in(key), value);
            total_cost += cost;
            out.push(reply);
        })?;
        request.keys.charge(total_cost).map(|()| part)
    }

    /// Returns the first entry in `direction`.
    pub fn edge(
        &self,
        request: &mut Request<'_>,
        direction: Direction,
    ) -> RedisResult<Option<Item>> {
        let ranks = direction.first(0..self.len(), 1);
        let mut items = self.collection.items(request, ENTRIES, ranks, direction)?;
        Ok(items.pop())
    }

    pub fn edge_id(
        &self,
        request: &mut Request<'_>,
        direction: Direction,
    ) -> RedisResult<Option<Id>> {
        Ok(self.edge(request, direction)?.map(|item| id_in(&item.key)))
    }
}

//! The storage of consumer groups, in the secondary tree of their stream. A name in parentheses is
//! preceded by its length. Times are Unix times in milliseconds.
//!
//! ```text
//! key                          value
//! "g" group                    last delivered ID, entries read (as in ENTRIESREAD, -1 if unknown)
//! "c" (group) consumer         when it was last seen, and when it last received an entry, if ever
//! "p" (group) ID               a pending entry: delivery time, delivery count, consumer
//! "o" (group) (consumer) ID    nothing; indexes the pending entries by their owner
//! ```

use std::ops::{Range, RangeInclusive};

use super::stream::{
    ID_BYTES, Id, Stream, bytes_at, id_in, id_reply, push_with_length, take_with_length,
};
use crate::arguments::SizeLimit;
use crate::collection::Direction::Forward;
use crate::collection::{Item, Tree};
use crate::{Event, MALFORMED, RedisError, RedisResult, Reply, Request};

const GROUPS: Tree = Tree::Secondary;
const GROUP_TAG: u8 = b'g';
const CONSUMER_TAG: u8 = b'c';
const PENDING_TAG: u8 = b'p';
const OWNER_TAG: u8 = b'o';
/// The stored size of a time or a count, which is a big-endian i64.
const NUMBER_BYTES: usize = size_of::<i64>();
const EXPORTED_ELEMENT_COST: usize = 384;
// The terms of the estimate in `Group::pending_bytes`.
const PENDING_BYTES_BASE: usize = 384;
const PENDING_BYTES_PER_NAME_BYTE: usize = 4;

/// An entry that was delivered and not yet acknowledged.
pub(super) struct Pending {
    pub id: Id,
    pub delivered_at: i64,
    pub delivery_count: i64,
    pub consumer: Vec<u8>,
}

pub(super) struct Consumer {
    pub name: Vec<u8>,
    pub seen_at: i64,
    /// When the consumer last claimed an entry, or read a new entry without NOACK.
    pub active_at: Option<i64>,
}

impl Pending {
    fn decode(id: Id, value: &[u8]) -> Pending {
        let [delivered_at, delivery_count] =
            [0, NUMBER_BYTES].map(|offset| i64::from_be_bytes(bytes_at(value, offset)));
        Pending {
            id,
            delivered_at,
            delivery_count,
            consumer: value.get(2 * NUMBER_BYTES..).unwrap_or_default().to_vec(),
        }
    }
}

/// Returns the time since `time`. The clocks of two requests may disagree.
pub(super) fn idle_ms(request: &Request<'_>, time: i64) -> i64 {
    request.received_at_ms.saturating_sub(time).max(0)
}

fn prefix_ranks(
    request: &mut Request<'_>,
    stream: &Stream<'_>,
    prefix: &[u8],
) -> RedisResult<Range<usize>> {
    let last = prefix
        .iter()
        .rposition(|byte| *byte < u8::MAX)
        .expect("a prefix begins with a letter");
    // The least key that sorts after all keys with the prefix.
    let end = [&prefix[..last], &[prefix[last] + 1]].concat();
    Ok(stream.collection.lower_bound(request, GROUPS, prefix)?
        ..stream.collection.lower_bound(request, GROUPS, &end)?)
}

/// Returns the items whose keys begin with `prefix`, without that prefix.
fn items_under(
    request: &mut Request<'_>,
    stream: &Stream<'_>,
    prefix: &[u8],
) -> RedisResult<Vec<Item>> {
    let ranks = prefix_ranks(request, stream, prefix)?;
    let mut items = stream.collection.items(request, GROUPS, ranks, Forward)?;
    items
        .iter_mut()
        .for_each(|item| drop(item.key.drain(..prefix.len().min(item.key.len()))));
    Ok(items)
}

fn group_key(name: &[u8]) -> Vec<u8> {
    [&[GROUP_TAG], name].concat()
}

pub(super) fn group_names(
    request: &mut Request<'_>,
    stream: &Stream<'_>,
) -> RedisResult<Vec<Vec<u8>>> {
    Ok(items_under(request, stream, &[GROUP_TAG])?
        .into_iter()
        .map(|item| item.key)
        .collect())
}

/// An export lists all groups, then all consumers, and then all pending entries. Returns `count` of
/// these elements after the first `skipped`, in the form of docs/how-to/operate/import-export.md.
pub(super) fn exported_elements(
    request: &mut Request<'_>,
    stream: &Stream<'_>,
    mut skipped: usize,
    count: usize,
) -> RedisResult<Vec<Reply>> {
    let mut elements = Vec::new();
    for tag in [GROUP_TAG, CONSUMER_TAG, PENDING_TAG] {
        let all = prefix_ranks(request, stream, &[tag])?;
        let ranks = Forward.first(Forward.skip(all.clone(), skipped), count - elements.len());
        skipped = skipped.saturating_sub(all.len());
        for item in stream.collection.items(request, GROUPS, ranks, Forward)? {
            request.keys.charge(EXPORTED_ELEMENT_COST)?;
            elements.push(Reply::Array(exported_words(&item).ok_or(MALFORMED)?));
        }
    }
    Ok(elements)
}

/// Numbers are strings, because a JavaScript client would round large ones.
fn exported_words(Item { key, value }: &Item) -> Option<Vec<Reply>> {
    let text = |bytes: &[u8]| Reply::Bulk(bytes.to_vec());
    let number = |number: i64| Reply::Bulk(number.to_string().into());
    let (tag, mut rest) = key.split_first()?;
    Some(match *tag {
        GROUP_TAG => {
            let (id, entries_read) = decode_position(value);
            let words = [text(b"group"), text(rest), id_reply(id)];
            words.into_iter().chain(entries_read.map(number)).collect()
        }
        CONSUMER_TAG => vec![
            text(b"consumer"),
            text(take_with_length(&mut rest)?),
            text(rest),
        ],
        _ => {
            let pending = Pending::decode(id_in(key), value);
            vec![
                text(b"pending"),
                text(take_with_length(&mut rest)?),
                text(&pending.consumer),
                id_reply(pending.id),
                number(pending.delivered_at),
                number(pending.delivery_count),
            ]
        }
    })
}

/// Returns a group's `last_delivered` and `entries_read`.
fn decode_position(value: &[u8]) -> (Id, Option<i64>) {
    let entries_read = i64::from_be_bytes(bytes_at(value, ID_BYTES));
    (
        Id::from_be_bytes(bytes_at(value, 0)),
        (entries_read >= 0).then_some(entries_read),
    )
}

pub(super) struct Group<'k> {
    pub stream: Stream<'k>,
    pub name: &'k [u8],
    pub exists: bool,
    pub last_delivered: Id,
    /// The number of entries up to `last_delivered` that were ever added, if it is known.
    pub entries_read: Option<i64>,
}

impl<'k> Group<'k> {
    pub fn open(request: &mut Request<'_>, key: &'k [u8], name: &'k [u8]) -> RedisResult<Self> {
        let stream = Stream::open(request, key)?;
        let stored = stream.collection.get(request, GROUPS, &group_key(name))?;
        let value = stored.as_deref().unwrap_or_default();
        let (last_delivered, entries_read) = decode_position(value);
        Ok(Group {
            stream,
            name,
            exists: stored.is_some(),
            last_delivered,
            entries_read,
        })
    }

    /// Like `open`, but fails with NOGROUP if the stream or the group does not exist.
    pub fn open_existing(
        request: &mut Request<'_>,
        key: &'k [u8],
        name: &'k [u8],
    ) -> RedisResult<Self> {
        match Group::open(request, key, name)? {
            group if group.exists => Ok(group),
            group => Err(RedisError::Error(group.missing_message())),
        }
    }

    pub fn missing_message(&self) -> String {
        let [key, name] = [self.stream.collection.key, self.name].map(String::from_utf8_lossy);
        format!("NOGROUP No such key '{key}' or consumer group '{name}'")
    }

    /// Writes the group and its stream, and creates them if they do not exist.
    pub fn save(mut self, request: &mut Request<'_>, event: Event) -> RedisResult<()> {
        SizeLimit::GROUP_OR_CONSUMER.validate(self.name.len())?;
        let entries_read = self.entries_read.unwrap_or(-1).to_be_bytes();
        let value = [&self.last_delivered.to_be_bytes()[..], &entries_read].concat();
        self.put(request, &group_key(self.name), &value)?;
        self.stream.save(request, event)
    }

    pub fn destroy(mut self, request: &mut Request<'_>) -> RedisResult<()> {
        for tag in [CONSUMER_TAG, PENDING_TAG, OWNER_TAG] {
            let ranks = prefix_ranks(request, &self.stream, &self.key(tag, &[]))?;
            self.stream
                .collection
                .remove_range(request, GROUPS, ranks)?;
        }
        self.remove(request, &group_key(self.name))?;
        self.stream.save(request, Event::XGroupDestroy)
    }

    fn get(&self, request: &mut Request<'_>, key: &[u8]) -> RedisResult<Option<Vec<u8>>> {
        self.stream.collection.get(request, GROUPS, key)
    }

    /// Returns the previous value, as does `remove`.
    fn put(
        &mut self,
        request: &mut Request<'_>,
        key: &[u8],
        value: &[u8],
    ) -> RedisResult<Option<Vec<u8>>> {
        self.stream.collection.put(request, GROUPS, key, value)
    }

    fn remove(&mut self, request: &mut Request<'_>, key: &[u8]) -> RedisResult<Option<Vec<u8>>> {
        self.stream.collection.remove(request, GROUPS, key)
    }

    fn key(&self, tag: u8, suffix: &[u8]) -> Vec<u8> {
        let mut key = vec![tag];
        push_with_length(&mut key, self.name);
        key.extend_from_slice(suffix);
        key
    }

    fn owner_key(&self, consumer: &[u8], suffix: &[u8]) -> Vec<u8> {
        let mut key = self.key(OWNER_TAG, &[]);
        push_with_length(&mut key, consumer);
        key.extend_from_slice(suffix);
        key
    }

    // Progress. XINFO reports these numbers, so they follow Redis's rules for when they are known.
    // `first_id` is that of the stream's first entry, if it has one.

    /// Returns the number of entries up to `id` that were ever added, if it is known. The stream
    /// stores only two counts: all entries ever added, and those that remain. They determine the
    /// result only if `id` is at the start or at the end of the stream.
    fn entries_added_up_to(&self, id: Id, first_id: Option<Id>) -> Option<i64> {
        let stream = &self.stream;
        // Either no entry was ever added after `id`, or all entries have been removed.
        let is_at_end = id == stream.last_id || (first_id.is_none() && id < stream.last_id);
        if is_at_end || stream.entries_added == 0 {
            return Some(stream.entries_added);
        }
        // Unless XDEL has left a gap, all entries that are gone came before the first one. They
        // count as read, because they can no longer be delivered.
        let first_id = first_id.filter(|first_id| stream.max_deleted_id < *first_id)?;
        let removed = stream.entries_added.saturating_sub(stream.len() as i64);
        (id <= first_id).then(|| removed + i64::from(id == first_id))
    }

    /// Returns `entries_read`, unless a trim or XDEL may have removed entries that the group has
    /// not read. They were added but will never be delivered, so counting deliveries misses them.
    fn reliable_entries_read(&self, first_id: Option<Id>) -> Option<i64> {
        let id = self.last_delivered;
        let has_gap = id < first_id? || id <= self.stream.max_deleted_id;
        self.entries_read.filter(|_| !has_gap)
    }

    /// Records the delivery of a new entry.
    pub fn advance(&mut self, id: Id, first_id: Option<Id>) {
        let before = self.reliable_entries_read(first_id);
        let counted = before.map(|count| count.saturating_add(1));
        self.entries_read = counted.or(self.entries_added_up_to(id, first_id));
        self.last_delivered = id;
    }

    /// Returns the number of entries that the group has not read, if it is known.
    pub fn lag(&self, first_id: Option<Id>) -> Option<i64> {
        if first_id.is_none() {
            return Some(0);
        }
        let counted = self.reliable_entries_read(first_id);
        let read = counted.or(self.entries_added_up_to(self.last_delivered, first_id))?;
        Some(self.stream.entries_added.saturating_sub(read))
    }

    // Consumers.

    pub fn consumers(&self, request: &mut Request<'_>) -> RedisResult<Vec<Consumer>> {
        let items = items_under(request, &self.stream, &self.key(CONSUMER_TAG, &[]))?;
        Ok(items
            .into_iter()
            .map(|item| Consumer {
                name: item.key,
                seen_at: i64::from_be_bytes(bytes_at(&item.value, 0)),
                active_at: (item.value.len() > NUMBER_BYTES)
                    .then(|| i64::from_be_bytes(bytes_at(&item.value, NUMBER_BYTES))),
            })
            .collect())
    }

    pub fn has_consumer(&self, request: &mut Request<'_>, consumer: &[u8]) -> RedisResult<bool> {
        Ok(self
            .get(request, &self.key(CONSUMER_TAG, consumer))?
            .is_some())
    }

    /// Marks a consumer as seen, or creates it. Returns the event with which to save the group.
    pub fn touch_consumer(
        &mut self,
        request: &mut Request<'_>,
        consumer: &[u8],
        is_active: bool,
    ) -> RedisResult<Event> {
        SizeLimit::GROUP_OR_CONSUMER.validate(consumer.len())?;
        let now = request.received_at_ms.to_be_bytes();
        let key = self.key(CONSUMER_TAG, consumer);
        let old = self.get(request, &key)?;
        let active_at = match is_active {
            true => Some(&now[..]),
            false => old.as_ref().and_then(|old| old.get(NUMBER_BYTES..)),
        };
        self.put(
            request,
            &key,
            &[&now, active_at.unwrap_or_default()].concat(),
        )?;
        Ok(old.map_or(Event::XGroupCreateConsumer, |_| Event::Silent))
    }

    /// Returns the number of pending entries that the consumer had.
    pub fn delete_consumer(
        &mut self,
        request: &mut Request<'_>,
        consumer: &[u8],
    ) -> RedisResult<usize> {
        let owned = items_under(request, &self.stream, &self.owner_key(consumer, &[]))?;
        for item in &owned {
            self.remove_pending(request, id_in(&item.key))?;
        }
        self.remove(request, &self.key(CONSUMER_TAG, consumer))?;
        Ok(owned.len())
    }

    // Pending entries.

    /// Returns what the work on one pending entry counts towards `DELIVERED_BYTES_MAX`.
    ///
    /// A pending entry adds nothing to a reply, but writing its two items uses the cost budget. A
    /// command that delivered too many small entries would exceed that budget on every attempt.
    /// This estimate stops it after about 2,000, which leaves about 30 KiB of the budget for each.
    /// Long names lower that number: every access to a page is charged for the stream's key, and
    /// both items contain the names of the group and the consumer.
    pub fn pending_bytes(&self, consumer: &[u8]) -> usize {
        let name_bytes = self.stream.collection.key.len() + self.name.len() + consumer.len();
        PENDING_BYTES_BASE + PENDING_BYTES_PER_NAME_BYTE * name_bytes
    }

    /// Returns the ranks, for `pending_at`, of the pending entries of one consumer or of all.
    pub fn pending_ranks(
        &self,
        request: &mut Request<'_>,
        consumer: Option<&[u8]>,
        ids: RangeInclusive<Id>,
    ) -> RedisResult<Range<usize>> {
        let prefix = consumer.map_or_else(
            || self.key(PENDING_TAG, &[]),
            |consumer| self.owner_key(consumer, &[]),
        );
        self.stream.ranks(request, GROUPS, &prefix, ids)
    }

    pub fn pending_at(&self, request: &mut Request<'_>, rank: usize) -> RedisResult<Pending> {
        let Item { key, value } = self.stream.collection.item(request, GROUPS, rank)?;
        match key.first() {
            Some(&PENDING_TAG) => Ok(Pending::decode(id_in(&key), &value)),
            // An item of the index by owner has only the ID.
            _ => self.pending(request, id_in(&key))?.ok_or(MALFORMED),
        }
    }

    pub fn pending(&self, request: &mut Request<'_>, id: Id) -> RedisResult<Option<Pending>> {
        let value = self.get(request, &self.key(PENDING_TAG, &id.to_be_bytes()))?;
        Ok(value.map(|value| Pending::decode(id, &value)))
    }

    pub fn put_pending(&mut self, request: &mut Request<'_>, pending: &Pending) -> RedisResult<()> {
        let id = pending.id.to_be_bytes();
        let numbers = [pending.delivered_at, pending.delivery_count].map(i64::to_be_bytes);
        let value = [numbers.as_flattened(), &pending.consumer].concat();
        if let Some(old) = self.put(request, &self.key(PENDING_TAG, &id), &value)? {
            self.remove_owner(request, &Pending::decode(pending.id, &old))?;
        }
        self.put(request, &self.owner_key(&pending.consumer, &id), &[])?;
        Ok(())
    }

    /// Returns true if the entry was pending.
    pub fn remove_pending(&mut self, request: &mut Request<'_>, id: Id) -> RedisResult<bool> {
        let old = self.remove(request, &self.key(PENDING_TAG, &id.to_be_bytes()))?;
        if let Some(old) = &old {
            self.remove_owner(request, &Pending::decode(id, old))?;
        }
        Ok(old.is_some())
    }

    fn remove_owner(&mut self, request: &mut Request<'_>, pending: &Pending) -> RedisResult<()> {
        let key = self.owner_key(&pending.consumer, &pending.id.to_be_bytes());
        self.remove(request, &key).map(drop)
    }
}

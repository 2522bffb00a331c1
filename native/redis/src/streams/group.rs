//! The storage of consumer groups, in the secondary tree of their stream. A name in parentheses is
//! preceded by its length. Times are Unix times in milliseconds.
//!
//! ```text
//! key                          value
//! "g" group                    last delivered ID, entries read (-1 if unknown)
//! "c" (group) consumer         the time at which the consumer was last seen
//! "p" (group) ID               a pending entry: delivery time, delivery count, consumer
//! "o" (group) (consumer) ID    nothing; indexes the pending entries by their owner
//! ```

use std::ops::{Range, RangeInclusive};

use super::stream::{Id, Stream, bytes_at, id_in, push_part};
use crate::collection::{Direction, Item, Tree};
use crate::{Event, MALFORMED, RedisResult, Request};

const GROUPS: Tree = Tree::Secondary;
pub(super) const UNKNOWN_COUNT: i64 = -1;

/// An entry that was delivered and not yet acknowledged.
pub(super) struct Pending {
    pub id: Id,
    pub delivered_at: i64,
    pub delivery_count: i64,
    pub consumer: Vec<u8>,
}

impl Pending {
    fn decode(id: Id, value: &[u8]) -> Pending {
        let [delivered_at, delivery_count] =
            [0, 8].map(|offset| i64::from_be_bytes(bytes_at(value, offset)));
        Pending {
            id,
            delivered_at,
            delivery_count,
            consumer: value.get(16..).unwrap_or_default().to_vec(),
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
    let mut items = stream
        .collection
        .items(request, GROUPS, ranks, Direction::Forward)?;
    items
        .iter_mut()
        .for_each(|item| drop(item.key.drain(..prefix.len().min(item.key.len()))));
    Ok(items)
}

pub(super) fn group_names(
    request: &mut Request<'_>,
    stream: &Stream<'_>,
) -> RedisResult<Vec<Vec<u8>>> {
    Ok(items_under(request, stream, b"g")?
        .into_iter()
        .map(|item| item.key)
        .collect())
}

pub(super) struct Group<'k> {
    pub stream: Stream<'k>,
    pub name: &'k [u8],
    pub exists: bool,
    pub last_delivered: Id,
    pub entries_read: i64,
}

impl<'k> Group<'k> {
    pub fn open(request: &mut Request<'_>, key: &'k [u8], name: &'k [u8]) -> RedisResult<Self> {
        let stream = Stream::open(request, key)?;
        let value = stream
            .collection
            .get(request, GROUPS, &[b"g", name].concat())?
            .unwrap_or_default();
        Ok(Group {
            stream,
            name,
            exists: !value.is_empty(),
            last_delivered: Id::from_be_bytes(bytes_at(&value, 0)),
            entries_read: i64::from_be_bytes(bytes_at(&value, 16)),
        })
    }

    /// Writes the group and its stream, and creates them if they do not exist.
    pub fn save(mut self, request: &mut Request<'_>, event: Event) -> RedisResult<()> {
        let value = [
            &self.last_delivered.to_be_bytes()[..],
            &self.entries_read.to_be_bytes(),
        ]
        .concat();
        self.stream
            .collection
            .put(request, GROUPS, &[b"g", self.name].concat(), &value)?;
        self.stream.save(request, event)
    }

    pub fn destroy(mut self, request: &mut Request<'_>) -> RedisResult<()> {
        for tag in *b"cpo" {
            let ranks = prefix_ranks(request, &self.stream, &self.key(tag, &[]))?;
            self.stream
                .collection
                .remove_range(request, GROUPS, ranks)?;
        }
        self.stream
            .collection
            .remove(request, GROUPS, &[b"g", self.name].concat())?;
        self.stream.save(request, Event::XGroupDestroy)
    }

    fn key(&self, tag: u8, suffix: &[u8]) -> Vec<u8> {
        let mut key = vec![tag];
        push_part(&mut key, self.name);
        key.extend_from_slice(suffix);
        key
    }

    fn owner_key(&self, consumer: &[u8], suffix: &[u8]) -> Vec<u8> {
        let mut key = self.key(b'o', &[]);
        push_part(&mut key, consumer);
        key.extend_from_slice(suffix);
        key
    }

    /// Returns the number of entries up to `id` that were ever added, or `None` if the stream's
    /// counters do not determine it. `first_id` is that of the stream's first entry.
    fn position_of(&self, id: Id, first_id: Id) -> Option<i64> {
        let stream = &self.stream;
        if stream.entries_added == 0
            || id == stream.last_id
            || (stream.len() == 0 && id < stream.last_id)
        {
            return Some(stream.entries_added);
        }
        let trimmed = stream.entries_added.saturating_sub(stream.len() as i64);
        (stream.max_deleted_id < first_id && id <= first_id)
            .then(|| trimmed + i64::from(id == first_id))
    }

    /// Returns `entries_read`, unless it is unknown or XDEL may have left a gap from `id` on.
    fn reliable_entries_read(&self, id: Id, first_id: Id) -> Option<i64> {
        let has_gap = self.stream.len() > 0 && self.stream.max_deleted_id >= id.max(first_id);
        (self.entries_read != UNKNOWN_COUNT && !has_gap).then_some(self.entries_read)
    }

    /// Records the delivery of a new entry. `first_id` is that of the stream's first entry.
    pub fn advance(&mut self, id: Id, first_id: Id) {
        let counted = self
            .reliable_entries_read(id, first_id)
            .map(|count| count.saturating_add(1));
        self.entries_read = counted
            .or(self.position_of(id, first_id))
            .unwrap_or(UNKNOWN_COUNT);
        self.last_delivered = id;
    }

    /// Returns the number of entries that the group has not read, if it is known.
    pub fn lag(&self, first_id: Id) -> Option<i64> {
        let read = self
            .reliable_entries_read(self.last_delivered, first_id)
            .filter(|_| self.stream.entries_added > 0);
        Some(
            self.stream
                .entries_added
                .saturating_sub(read.or(self.position_of(self.last_delivered, first_id))?),
        )
    }

    // Consumers.

    /// Returns the names of the consumers, and when they were last seen.
    pub fn consumers(&self, request: &mut Request<'_>) -> RedisResult<Vec<(Vec<u8>, i64)>> {
        let items = items_under(request, &self.stream, &self.key(b'c', &[]))?;
        Ok(items
            .into_iter()
            .map(|item| (item.key, i64::from_be_bytes(bytes_at(&item.value, 0))))
            .collect())
    }

    pub fn has_consumer(&self, request: &mut Request<'_>, consumer: &[u8]) -> RedisResult<bool> {
        Ok(self
            .stream
            .collection
            .get(request, GROUPS, &self.key(b'c', consumer))?
            .is_some())
    }

    /// Marks a consumer as seen, or creates it. Returns the event with which to save the group.
    pub fn touch_consumer(
        &mut self,
        request: &mut Request<'_>,
        consumer: &[u8],
    ) -> RedisResult<Event> {
        let (key, now) = (
            self.key(b'c', consumer),
            request.received_at_ms.to_be_bytes(),
        );
        let old = self.stream.collection.put(request, GROUPS, &key, &now)?;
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
        self.stream
            .collection
            .remove(request, GROUPS, &self.key(b'c', consumer))?;
        Ok(owned.len())
    }

    // Pending entries.

    /// Returns what the work on one pending entry counts towards `DELIVERED_BYTES_MAX`.
    pub fn pending_bytes(&self, consumer: &[u8]) -> usize {
        384 + 4 * (self.stream.collection.key.len() + self.name.len() + consumer.len())
    }

    /// Returns the ranks, for `pending_at`, of the pending entries of one consumer or of all.
    pub fn pending_ranks(
        &self,
        request: &mut Request<'_>,
        consumer: Option<&[u8]>,
        ids: RangeInclusive<Id>,
    ) -> RedisResult<Range<usize>> {
        let prefix = consumer.map_or_else(
            || self.key(b'p', &[]),
            |consumer| self.owner_key(consumer, &[]),
        );
        self.stream.ranks(request, GROUPS, &prefix, ids)
    }

    pub fn pending_at(&self, request: &mut Request<'_>, rank: usize) -> RedisResult<Pending> {
        let Item { key, value } = self.stream.collection.item(request, GROUPS, rank)?;
        match value.is_empty() {
            true => self.pending(request, id_in(&key))?.ok_or(MALFORMED),
            false => Ok(Pending::decode(id_in(&key), &value)),
        }
    }

    pub fn pending(&self, request: &mut Request<'_>, id: Id) -> RedisResult<Option<Pending>> {
        let value =
            self.stream
                .collection
                .get(request, GROUPS, &self.key(b'p', &id.to_be_bytes()))?;
        Ok(value.map(|value| Pending::decode(id, &value)))
    }

    pub fn put_pending(&mut self, request: &mut Request<'_>, pending: &Pending) -> RedisResult<()> {
        let (id, numbers) = (
            pending.id.to_be_bytes(),
            [pending.delivered_at, pending.delivery_count].map(i64::to_be_bytes),
        );
        let value = [numbers.as_flattened(), &pending.consumer].concat();
        let old = self
            .stream
            .collection
            .put(request, GROUPS, &self.key(b'p', &id), &value)?;
        self.remove_owner(request, pending.id, old)?;
        self.stream
            .collection
            .put(
                request,
                GROUPS,
                &self.owner_key(&pending.consumer, &id),
                &[],
            )
            .map(drop)
    }

    /// Returns true if the entry was pending.
    pub fn remove_pending(&mut self, request: &mut Request<'_>, id: Id) -> RedisResult<bool> {
        let old =
            self.stream
                .collection
                .remove(request, GROUPS, &self.key(b'p', &id.to_be_bytes()))?;
        self.remove_owner(request, id, old)
    }

    fn remove_owner(
        &mut self,
        request: &mut Request<'_>,
        id: Id,
        pending: Option<Vec<u8>>,
    ) -> RedisResult<bool> {
        let Some(pending) = pending else {
            return Ok(false);
        };
        let key = self.owner_key(&Pending::decode(id, &pending).consumer, &id.to_be_bytes());
        Ok(self
            .stream
            .collection
            .remove(request, GROUPS, &key)?
            .is_some())
    }
}

//! A map from members to values, in the primary tree of a collection. It holds the fields of a
//! hash, the members of a set, and the scores of a sorted set.
//!
//! A small map is a plain sequence, so that clients see the order that Redis has: that of
//! insertion, or numeric order in a set. A large map is *hashed*: each item's key begins with a
//! hash of the member. That hash is the cursor of a scan, and stays valid however the map changes.
//! The hash function has no secret seed, but collisions cannot slow a lookup, because the tree is
//! sorted by the whole key.

use std::collections::BTreeSet;
use std::ops::Range;

use super::collection::{Collection, Direction, Item, Tree};
use super::listing::{Elements, Listing};
use super::reply::Aggregate;
use super::{Event, RedisResult, Reply, Request, ValueType, parse_number};

const TREE: Tree = Tree::Primary;
const SMALL_MEMBERS_MAX: usize = 128;
const SMALL_BYTES_MAX: usize = 4096;
const HASH_BYTES: usize = 4;
/// The metadata of a hashed map. That of a small one is empty.
const HASHED: [u8; 1] = [1];
/// A scan returns its cursor after this many bytes, whatever its COUNT.
const SCAN_BYTES_MAX: usize = 1024 * 1024;
/// A scan normally returns all members with the same hash together. At this size it stops among
/// them, so that its reply stays within the size limit.
const COLLIDING_BYTES_MAX: usize = 5 * SCAN_BYTES_MAX / 2;
/// An allowance for what RESP adds to a member and its value.
const MEMBER_FRAMING_BYTES: usize = 32;
/// The cost of hashing and sorting one member.
const SORT_COST: usize = 128;

/// The position of a scan. Clients see it as one number, whose lower half is the hash.
#[derive(Clone, Copy)]
struct Cursor {
    hash: u32,
    /// The number of members with this hash that the scan has already returned.
    returned: u32,
}

impl Cursor {
    fn from_number(number: u64) -> Cursor {
        Cursor {
            hash: number as u32,
            returned: (number >> 32) as u32,
        }
    }

    fn to_number(self) -> u64 {
        u64::from(self.returned) << 32 | u64::from(self.hash)
    }
}

pub(super) struct Members<'k> {
    pub collection: Collection<'k>,
}

impl<'k> Members<'k> {
    pub fn open(
        request: &mut Request<'_>,
        key: &'k [u8],
        value_type: ValueType,
    ) -> RedisResult<Self> {
        Collection::open(request, key, value_type).map(|collection| Members { collection })
    }

    pub fn replacing(key: &'k [u8], value_type: ValueType) -> Self {
        Members {
            collection: Collection::replacing(key, value_type),
        }
    }

    pub fn save(self, request: &mut Request<'_>, event: Event) -> RedisResult<()> {
        self.collection.save(request, event)
    }

    pub fn len(&self) -> usize {
        self.collection.len(TREE)
    }

    pub fn is_hashed(&self) -> bool {
        self.collection.metadata == HASHED
    }

    pub fn get(&self, request: &mut Request<'_>, member: &[u8]) -> RedisResult<Option<Vec<u8>>> {
        match self.is_hashed() {
            true => self.collection.get(request, TREE, &hashed_key(member)),
            false => Ok(self.search_small(request, |key| key == member)?.1),
        }
    }

    /// Returns the previous value.
    pub fn put(
        &mut self,
        request: &mut Request<'_>,
        member: &[u8],
        value: &[u8],
    ) -> RedisResult<Option<Vec<u8>>> {
        if self.is_hashed() {
            return self
                .collection
                .put(request, TREE, &hashed_key(member), value);
        }
        let (mut rank, old) = self.search_small(request, |key| key == member)?;
        if old.as_deref() == Some(value) {
            return Ok(old);
        }
        let added_bytes = match &old {
            Some(old) => value.len().saturating_sub(old.len()),
            None => member.len() + value.len(),
        };
        let bytes = self.collection.bytes().saturating_add(added_bytes);
        // For a new member, `rank` is the number of members.
        if rank >= SMALL_MEMBERS_MAX || bytes > SMALL_BYTES_MAX {
            self.convert_to_hashed(request)?;
            return self.put(request, member, value);
        }
        // A small set keeps its integers in ascending order.
        if self.collection.value_type() == ValueType::Set
            && let number @ Some(_) = parse_number(member)
        {
            rank = self
                .search_small(request, |key| parse_number(key) > number)?
                .0;
        }
        match old {
            Some(_) => self.collection.set_at(request, TREE, rank, value)?,
            None => self
                .collection
                .insert_at(request, TREE, rank, member, value)?,
        }
        Ok(old)
    }

    pub fn remove(
        &mut self,
        request: &mut Request<'_>,
        member: &[u8],
    ) -> RedisResult<Option<Vec<u8>>> {
        if self.is_hashed() {
            return self.collection.remove(request, TREE, &hashed_key(member));
        }
        let (rank, old) = self.search_small(request, |key| key == member)?;
        // If the member is absent, `rank` is past the end, and nothing is removed.
        self.collection
            .remove_range(request, TREE, rank..rank + 1)?;
        Ok(old)
    }

    /// Implements HDEL and SREM.
    pub fn remove_and_save(
        mut self,
        request: &mut Request<'_>,
        members: &[&[u8]],
        event: Event,
    ) -> RedisResult {
        let count = Reply::count_where(members, |member| {
            Ok(self.remove(request, member)?.is_some())
        })?;
        self.save(request, event).map(|()| count)
    }

    pub fn all(&self, request: &mut Request<'_>) -> RedisResult<Vec<Item>> {
        self.items(request, 0..self.len())
    }

    /// Lists all members. `add_member` receives a member and its value, and must add two
    /// elements if `aggregate` is a map, and one element otherwise.
    pub fn list(
        &self,
        request: &mut Request<'_>,
        aggregate: Aggregate,
        add_member: impl Fn(&mut Elements, &[u8], &[u8]),
    ) -> RedisResult {
        let member_start = if self.is_hashed() { HASH_BYTES } else { 0 };
        let listing = Listing {
            aggregate,
            elements_per_item: 1 + usize::from(matches!(aggregate, Aggregate::Map)),
            ..Listing::new(&self.collection, TREE, 0..self.len(), Direction::Forward)
        };
        listing.reply(request, |out, key, value| {
            add_member(out, key.get(member_start..).unwrap_or_default(), value)
        })
    }

    /// The keys of the returned items are the members.
    pub fn items(&self, request: &mut Request<'_>, ranks: Range<usize>) -> RedisResult<Vec<Item>> {
        let mut items = self
            .collection
            .items(request, TREE, ranks, Direction::Forward)?;
        if self.is_hashed() {
            items
                .iter_mut()
                .for_each(|item| drop(item.key.drain(..HASH_BYTES.min(item.key.len()))));
        }
        Ok(items)
    }

    /// Returns the rank and value of the first member that matches, or else the number of members.
    fn search_small(
        &self,
        request: &mut Request<'_>,
        matches: impl Fn(&[u8]) -> bool,
    ) -> RedisResult<(usize, Option<Vec<u8>>)> {
        let mut rank = 0;
        let mut found = None;
        self.collection.visit(
            request,
            TREE,
            0..self.len(),
            Direction::Forward,
            |key, value| {
                match matches(key) {
                    true => found = Some(value.to_vec()),
                    false => rank += 1,
                }
                found.is_none()
            },
        )?;
        Ok((rank, found))
    }

    fn convert_to_hashed(&mut self, request: &mut Request<'_>) -> RedisResult<()> {
        let items = self.all(request)?;
        self.collection
            .remove_range(request, TREE, 0..items.len())?;
        self.collection.metadata = HASHED.into();
        items
            .iter()
            .try_for_each(|item| self.put(request, &item.key, &item.value).map(drop))
    }

    /// Replaces all members, and the items of the secondary tree.
    pub fn rebuild(
        &mut self,
        request: &mut Request<'_>,
        mut members: Vec<Item>,
        secondary: Vec<Item>,
    ) -> RedisResult<()> {
        request.keys.charge(members.len() * SORT_COST)?;
        members
            .iter_mut()
            .for_each(|item| item.key = hashed_key(&item.key));
        members.sort_by(|a, b| a.key.cmp(&b.key));
        self.collection.metadata = HASHED.into();
        self.collection.rebuild(request, [members, secondary])
    }

    /// Selects `count` distinct members, or `-count` members that may repeat.
    pub fn sample(&self, request: &mut Request<'_>, count: i64) -> RedisResult<Vec<Item>> {
        let length = self.len();
        let wanted = count.unsigned_abs() as usize;
        if length == 0 || count >= length as i64 {
            return self.all(request);
        }
        let mut items = Vec::new();
        let mut chosen = BTreeSet::new();
        for index in 0..wanted {
            // Distinct ranks come from Floyd's algorithm (Bentley, "A sample of brilliance", 1987).
            let last = if count < 0 {
                length - 1
            } else {
                length - wanted + index
            };
            // Scale the random number instead of taking a remainder. If the length changes slightly
            // before a cross-shard retry, the rank then usually stays on a page that was requested.
            let mut rank =
                ((u128::from(mix(request.keys.random_seed())) * (last as u128 + 1)) >> 64) as usize;
            if count > 0 && !chosen.insert(rank) {
                chosen.insert(last);
                rank = last;
            }
            items.extend(self.items(request, rank..rank + 1)?);
        }
        Ok(items)
    }

    /// Returns the rank at which a scan of a hashed map continues.
    fn rank_at(&self, request: &mut Request<'_>, cursor: Cursor) -> RedisResult<usize> {
        let mut rank_of = |hash: u32| {
            self.collection
                .lower_bound(request, TREE, &hash.to_be_bytes())
        };
        let first = rank_of(cursor.hash)?;
        if cursor.returned == 0 {
            return Ok(first);
        }
        // Deletions must not make the scan skip members with other hashes.
        let end = match cursor.hash.checked_add(1) {
            Some(next_hash) => rank_of(next_hash)?,
            None => self.len(),
        };
        Ok(end.min(first + cursor.returned as usize))
    }

    /// Returns the next cursor, which is 0 at the end, and about `count` items from `cursor` on.
    pub fn scan(
        &self,
        request: &mut Request<'_>,
        cursor: u64,
        count: usize,
    ) -> RedisResult<(u64, Vec<Item>)> {
        if !self.is_hashed() {
            return Ok((0, self.all(request)?));
        }
        let mut position = Cursor::from_number(cursor);
        let first = self.rank_at(request, position)?;
        let mut items = Vec::new();
        let mut bytes = 0;
        let mut next_cursor = 0;
        self.collection.visit(
            request,
            TREE,
            first..self.len(),
            Direction::Forward,
            |key, value| {
                let (hash, member) = key.split_first_chunk().unwrap_or((&[0; HASH_BYTES], key));
                let hash = u32::from_be_bytes(*hash);
                let is_new_hash = hash != position.hash;
                let is_full = items.len() >= count || bytes >= SCAN_BYTES_MAX;
                if is_new_hash {
                    position = Cursor { hash, returned: 0 };
                }
                bytes += key.len() + value.len() + MEMBER_FRAMING_BYTES;
                if (is_new_hash && is_full) || bytes > COLLIDING_BYTES_MAX {
                    next_cursor = position.to_number();
                    return false;
                }
                position.returned = position.returned.wrapping_add(1);
                items.push(Item {
                    key: member.into(),
                    value: value.into(),
                });
                true
            },
        )?;
        Ok((next_cursor, items))
    }
}

/// Prefixes a member with its hash: the first `HASH_BYTES` of its 64-bit FNV-1a hash after `mix`.
fn hashed_key(member: &[u8]) -> Vec<u8> {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let hash = mix(member.iter().fold(0xcbf2_9ce4_8422_2325, step));
    [&hash.to_be_bytes()[..HASH_BYTES], member].concat()
}

/// The output function of SplitMix64, which makes similar numbers look unrelated.
pub(super) fn mix(number: u64) -> u64 {
    let number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ number >> 31
}

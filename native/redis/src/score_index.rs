//! The storage of a sorted set. Its `Members` map each member to its score. Its secondary tree has
//! an item for each member, whose key is the score followed by the member. A score is stored as
//! eight bytes that sort like the number.

use std::ops::{Bound, Range, RangeBounds};

use super::collection::{Direction, Item, Tree};
use super::listing::Listing;
use super::members::Members;
use super::{Event, RedisResult, Reply, Request, ValueType};

const BY_SCORE: Tree = Tree::Secondary;
const SCORE_BYTES: usize = 8;
const SIGN: u64 = 1 << 63;
/// An estimate of the cost of finding and removing one member of a large set.
const MEMBER_REMOVAL_COST: usize = 3000;

/// Sets the sign bit of a positive number, and inverts all bits of a negative one. Negative numbers
/// then sort first, and those with a larger magnitude before the others.
pub(super) fn encode_score(score: f64) -> [u8; SCORE_BYTES] {
    let bits = (score + 0.0).to_bits(); // adding 0.0 turns -0 into 0
    (if bits & SIGN == 0 { bits | SIGN } else { !bits }).to_be_bytes()
}

pub(super) fn decode_score(bytes: &[u8]) -> f64 {
    let bits = u64::from_be_bytes(bytes.first_chunk().copied().unwrap_or_default());
    f64::from_bits(if bits & SIGN == 0 { !bits } else { bits ^ SIGN })
}

/// Converts an item of the secondary tree to one with the member as key and the score as value.
fn member_and_score(Item { mut key, .. }: Item) -> Item {
    let value = key.drain(..SCORE_BYTES.min(key.len())).collect();
    Item { key, value }
}

pub(super) struct SortedSet<'k> {
    members: Members<'k>,
}

impl<'k> SortedSet<'k> {
    pub fn open(request: &mut Request<'_>, key: &'k [u8]) -> RedisResult<Self> {
        Members::open(request, key, ValueType::SortedSet).map(|members| SortedSet { members })
    }

    /// See `Collection::replacing`.
    pub fn replacing(key: &'k [u8]) -> Self {
        SortedSet {
            members: Members::replacing(key, ValueType::SortedSet),
        }
    }

    pub fn save(self, request: &mut Request<'_>, event: Event) -> RedisResult<()> {
        self.members.save(request, event)
    }

    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn score(&self, request: &mut Request<'_>, member: &[u8]) -> RedisResult<Option<f64>> {
        Ok(self
            .members
            .get(request, member)?
            .as_deref()
            .map(decode_score))
    }

    /// Returns the previous score.
    pub fn put(
        &mut self,
        request: &mut Request<'_>,
        member: &[u8],
        score: f64,
    ) -> RedisResult<Option<f64>> {
        let score = &encode_score(score)[..];
        let old = self.members.put(request, member, score)?;
        if old.as_deref() != Some(score) {
            let collection = &mut self.members.collection;
            if let Some(old) = &old {
                collection.remove(request, BY_SCORE, &[old, member].concat())?;
            }
            collection.put(request, BY_SCORE, &[score, member].concat(), &[])?;
        }
        Ok(old.as_deref().map(decode_score))
    }

    pub fn remove(&mut self, request: &mut Request<'_>, member: &[u8]) -> RedisResult<bool> {
        let old = self.members.remove(request, member)?;
        if let Some(old) = &old {
            self.members
                .collection
                .remove(request, BY_SCORE, &[old, member].concat())?;
        }
        Ok(old.is_some())
    }

    pub fn remove_range(
        &mut self,
        request: &mut Request<'_>,
        ranks: Range<usize>,
    ) -> RedisResult<()> {
        if !ranks.is_empty() && ranks.len() == self.len() {
            return self.members.collection.clear(request);
        }
        let kept = [
            (BY_SCORE, 0..ranks.start),
            (BY_SCORE, ranks.end..self.len()),
        ];
        let collection = &self.members.collection;
        if let Some([_, by_score]) =
            collection.read_for_rebuild(request, &kept, ranks.len(), MEMBER_REMOVAL_COST)?
        {
            let members = by_score.iter().cloned().map(member_and_score).collect();
            return self.members.rebuild(request, members, by_score);
        }
        for item in self.items(request, ranks.clone(), Direction::Forward)? {
            self.members.remove(request, &item.key)?;
        }
        self.members
            .collection
            .remove_range(request, BY_SCORE, ranks)
    }

    /// Returns members with their encoded scores.
    pub fn items(
        &self,
        request: &mut Request<'_>,
        ranks: Range<usize>,
        direction: Direction,
    ) -> RedisResult<Vec<Item>> {
        let items = self
            .members
            .collection
            .items(request, BY_SCORE, ranks, direction)?;
        Ok(items.into_iter().map(member_and_score).collect())
    }

    /// Lists members in the shape of ZRANGE. In RESP3, a member and its score form an array.
    pub fn list(
        &self,
        request: &mut Request<'_>,
        ranks: Range<usize>,
        direction: Direction,
        with_scores: bool,
    ) -> RedisResult {
        let has_pairs = with_scores && request.resp3;
        let listing = Listing {
            elements_per_item: 1 + usize::from(with_scores && !has_pairs),
            ..Listing::new(&self.members.collection, BY_SCORE, ranks, direction)
        };
        listing.reply(request, |out, key, _| {
            let member = key.get(SCORE_BYTES..).unwrap_or_default();
            let score = Reply::Double(decode_score(key));
            if has_pairs {
                out.push(Reply::Array(vec![Reply::Bulk(member.to_vec()), score]));
                return;
            }
            out.push_bulk(member);
            if with_scores {
                out.push(score);
            }
        })
    }

    /// Returns the number of members that sort before `member`, which need not exist.
    pub fn rank(&self, request: &mut Request<'_>, score: f64, member: &[u8]) -> RedisResult<usize> {
        self.members.collection.lower_bound(
            request,
            BY_SCORE,
            &[&encode_score(score), member].concat(),
        )
    }

    /// Returns the number of members whose score is within the upper bound `end`.
    pub fn count_to_score(&self, request: &mut Request<'_>, end: Bound<f64>) -> RedisResult<usize> {
        match end {
            Bound::Unbounded | Bound::Included(f64::INFINITY) => Ok(self.len()),
            Bound::Included(score) => self.rank(request, score.next_up(), &[]),
            Bound::Excluded(score) => self.rank(request, score, &[]),
        }
    }

    /// Like `count_to_score`, for members. As in Redis, the result is unspecified unless the
    /// members are in byte order, which is the case if their scores are equal.
    pub fn count_to_member(
        &self,
        request: &mut Request<'_>,
        end: Bound<&[u8]>,
    ) -> RedisResult<usize> {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            let item = self.members.collection.item(request, BY_SCORE, middle)?;
            let member = item.key.get(SCORE_BYTES..).unwrap_or_default();
            match RangeBounds::<[u8]>::contains(&(Bound::Unbounded, end), member) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        Ok(low)
    }
}

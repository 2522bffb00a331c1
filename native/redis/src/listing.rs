//! Replies that list a range of a collection's items, as those of LRANGE, HGETALL and ZRANGE do.
//!
//! The length of a listing is known before any item is read. A read outside the Raft log can
//! therefore produce it in parts: the command runs once for each part, on the same read snapshot.

use std::ops::Range;

use super::collection::{Collection, Direction, Tree};
use super::reply::{Aggregate, write_bulk};
use super::{RedisResult, Reply, ReplyWindow, Request};

/// An estimate of what RESP adds to an item, used only to size a buffer.
const ITEM_FRAMING_BYTES: usize = 16;

pub(super) struct Listing<'c> {
    pub collection: &'c Collection<'c>,
    pub tree: Tree,
    pub ranks: Range<usize>,
    pub direction: Direction,
    pub aggregate: Aggregate,
    pub elements_per_item: usize,
}

/// Receives the elements of a listing.
pub(super) enum Elements {
    Replies(Vec<Reply>),
    Encoded { bytes: Vec<u8>, resp3: bool },
}

impl Elements {
    pub fn push_bulk(&mut self, value: &[u8]) {
        match self {
            Elements::Replies(replies) => replies.push(Reply::Bulk(value.to_vec())),
            Elements::Encoded { bytes, .. } => write_bulk(value, bytes),
        }
    }

    pub fn push(&mut self, reply: Reply) {
        match self {
            Elements::Replies(replies) => replies.push(reply),
            Elements::Encoded { bytes, resp3 } => reply.encode(*resp3, bytes),
        }
    }
}

impl<'c> Listing<'c> {
    /// An array with one element for each item.
    pub fn new(
        collection: &'c Collection<'c>,
        tree: Tree,
        ranks: Range<usize>,
        direction: Direction,
    ) -> Self {
        Listing {
            collection,
            tree,
            ranks,
            direction,
            aggregate: Aggregate::Array,
            elements_per_item: 1,
        }
    }

    /// Returns the reply, or the part of it that `KeyAccess::reply_window` selects. `add_item`
    /// receives the key and the value of each item.
    pub fn reply(
        self,
        request: &mut Request<'_>,
        mut add_item: impl FnMut(&mut Elements, &[u8], &[u8]),
    ) -> RedisResult {
        let window = request.keys.reply_window();
        let mut elements = self.begin(window, request.resp3);
        let mut next_item = window.map_or(0, |window| window.first_item);
        let ranks = self.direction.skip(self.ranks.clone(), next_item);
        let mut is_full = false;
        self.collection
            .visit(request, self.tree, ranks, self.direction, |key, value| {
                add_item(&mut elements, key, value);
                next_item += 1;
                if let (Elements::Encoded { bytes, .. }, Some(window)) = (&elements, window) {
                    is_full = bytes.len() >= window.bytes;
                }
                !is_full
            })?;
        let next_item = Some(next_item).filter(|next| *next < self.ranks.len());
        match elements {
            Elements::Replies(replies) => Ok(self.aggregate.of(replies)),
            // The tree ended before the item count in the collection's header was reached.
            Elements::Encoded { .. } if next_item.is_some() && !is_full => Err(super::MALFORMED),
            Elements::Encoded { bytes, .. } => Ok(Reply::Part {
                bytes,
                next_item: next_item.map(|next| next as u32),
            }),
        }
    }

    fn begin(&self, window: Option<ReplyWindow>, resp3: bool) -> Elements {
        let Some(window) = window else {
            return Elements::Replies(Vec::new());
        };
        let item_bytes =
            self.collection.bytes() / self.collection.len(self.tree).max(1) + ITEM_FRAMING_BYTES;
        let expected_bytes = item_bytes.saturating_mul(self.ranks.len() + 1);
        let mut bytes = Vec::with_capacity(expected_bytes.min(window.bytes));
        if window.first_item == 0 {
            let count = self.ranks.len() * self.elements_per_item;
            self.aggregate.write_header(count, resp3, &mut bytes);
        }
        Elements::Encoded { bytes, resp3 }
    }
}

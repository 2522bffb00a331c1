//! Removes most of a large collection by writing the rest anew. The cost then depends only on what
//! remains, so a collection of any size can be trimmed to a small one.

use std::ops::Range;

use super::{Collection, Direction, ITEM_COST, Item, Tree, node};
use crate::{RedisResult, Request};

/// Estimates of the cost for each byte that is removed leaf by leaf, and for each that is rebuilt.
const REMOVAL_COST_PER_BYTE: usize = 3;
const REBUILD_COST_PER_BYTE: usize = 8;
/// A cheaper removal is always done in place.
const REMOVAL_COST_MIN: usize = 1024 * 1024;
const REBUILT_BYTES_MAX: usize = 8 * 1024 * 1024;

impl Collection<'_> {
    /// Removes the items of the primary tree that are outside `ranks`.
    pub fn trim(&mut self, request: &mut Request<'_>, ranks: Range<usize>) -> RedisResult<()> {
        let length = self.len(Tree::Primary);
        let kept = [
            (Tree::Primary, ranks.clone()),
            (Tree::Secondary, 0..self.len(Tree::Secondary)),
        ];
        let removed_count = length - ranks.len();
        if let Some(items) =
            self.read_for_rebuild(request, &kept, removed_count, /* cost_per_removal */ 0)?
        {
            return self.rebuild(request, items);
        }
        self.remove_range(request, Tree::Primary, ranks.end..length)?;
        self.remove_range(request, Tree::Primary, 0..ranks.start)
    }

    /// Returns the `kept` items of each tree, unless removing the others is probably cheaper.
    pub fn read_for_rebuild(
        &self,
        request: &mut Request<'_>,
        kept: &[(Tree, Range<usize>)],
        removed_count: usize,
        cost_per_removal: usize,
    ) -> RedisResult<Option<[Vec<Item>; 2]>> {
        let item_count = self.len(Tree::Primary) + self.len(Tree::Secondary);
        let item_bytes = (self.bytes() / item_count.max(1)).min(REBUILT_BYTES_MAX);
        let removal_cost = removed_count * (cost_per_removal + REMOVAL_COST_PER_BYTE * item_bytes);
        let bytes_max = REBUILT_BYTES_MAX.min(removal_cost / REBUILD_COST_PER_BYTE);
        let kept_count: usize = kept.iter().map(|(_, ranks)| ranks.len()).sum();
        if removal_cost < REMOVAL_COST_MIN || kept_count * (ITEM_COST + item_bytes) > bytes_max {
            return Ok(None);
        }
        let (mut items, mut bytes) = ([Vec::new(), Vec::new()], 0);
        for (tree, ranks) in kept {
            self.visit(
                request,
                *tree,
                ranks.clone(),
                Direction::Forward,
                |key, value| {
                    items[*tree as usize].push(Item {
                        key: key.into(),
                        value: value.into(),
                    });
                    bytes += ITEM_COST + key.len() + value.len();
                    bytes <= bytes_max
                },
            )?;
            if bytes > bytes_max {
                return Ok(None);
            }
        }
        Ok(Some(items))
    }

    /// Replaces the items of both trees.
    pub fn rebuild(&mut self, request: &mut Request<'_>, items: [Vec<Item>; 2]) -> RedisResult<()> {
        self.clear(request)?;
        for (tree, items) in [Tree::Primary, Tree::Secondary].into_iter().zip(items) {
            request.keys.charge(items.len() * ITEM_COST)?;
            let mut writer = self.writer(request, tree)?;
            writer.root.item_count = items.len();
            for item in items {
                node::push_entry(&mut writer.root.node, &item.key, &item.value);
            }
            writer.grow_root(node::Growth::Middle)?;
        }
        Ok(())
    }
}

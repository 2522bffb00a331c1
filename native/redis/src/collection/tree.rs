//! A counted B+tree: a sequence of items that can be searched by rank, and also by key if it is
//! sorted. Each inner node has the number of items below each child, so both searches are
//! logarithmic. The root is stored in the collection's header, and every other node in a *page*.
//!
//! An operation first finds a `Path` from the root to a leaf. It then replaces some bytes of that
//! leaf, and repairs the path from the bottom up. Usually that changes only one count per level.

use std::ops::Range;

use super::node::{self, COUNT_BYTES, EMPTY_LEAF, Growth, HEADER_BYTES, NodeEntry};
use crate::{KeyAccess, RedisError, RedisResult, VALUE_BYTES_MAX};

/// A page that grows beyond this size is split. A larger item has a leaf to itself.
const PAGE_SPLIT_BYTES: usize = 1024;
/// A page that shrinks below this size is merged with a sibling, if both fit into one page.
const PAGE_MERGE_BYTES: usize = PAGE_SPLIT_BYTES / 3;
/// Holds a value of the maximum size, with 16 KiB for the item's key and encoding.
pub const PAGE_BYTES_MAX: usize = VALUE_BYTES_MAX + 16 * 1024;
/// Two separators of this size fit into a page, and an inner node with more can be split. A longer
/// separator is refused even where it fits. Otherwise the order of insertion would decide whether
/// a set of elements can be stored, and an import could fail.
const SEPARATOR_BYTES_MAX: usize = 500_000;
/// Every write copies the header, so a root that exceeds its limit moves into pages.
const LEAF_ROOT_BYTES_MAX: usize = 1024;
const INNER_ROOT_BYTES_MAX: usize = 128;
/// The cost of a search, in addition to that of its pages.
const SEARCH_COST: usize = 64;

pub const MALFORMED: RedisError = RedisError::Abort(
    "ERR the stored collection is malformed; nothing was changed. Run eraft doctor",
);
const ELEMENT_TOO_LARGE: RedisError = RedisError::Abort(
    "ERR an element of a collection exceeds maximum allowed size (1048576 bytes), or several elements begin with the same 500,000 bytes; nothing was changed",
);
const TOO_MANY_ELEMENTS: RedisError =
    RedisError::Abort("ERR a collection is limited to 4,294,967,295 elements; nothing was changed");

#[derive(Clone)]
pub(super) struct Root {
    pub item_count: usize,
    pub node: Vec<u8>,
}

impl Default for Root {
    fn default() -> Root {
        Root {
            item_count: 0,
            node: EMPTY_LEAF.into(),
        }
    }
}

impl Root {
    pub fn is_leaf(&self) -> bool {
        node::height(&self.node) == 0
    }
}

/// What a collection has allocated for all of its trees.
#[derive(Clone, Copy, Default)]
pub(super) struct PageUsage {
    pub next_page: u64,
    pub bytes: u64,
}

#[derive(Clone, Copy)]
pub(super) enum Target<'t> {
    /// The item with this rank, or the end of the tree.
    Rank(usize),
    /// The position of this key, or where it would be inserted. That may be the end of a leaf.
    Key(&'t [u8]),
}

/// One node of a path, and the entry at which the path continues or ends.
pub(super) struct Step {
    /// `None` for the root.
    page: Option<u64>,
    node_bytes: usize,
    /// Empty at the end of a leaf.
    pub entry: Range<usize>,
}

impl Step {
    fn new(page: Option<u64>, node: &[u8], entry: Range<usize>) -> Step {
        Step {
            page,
            node_bytes: node.len(),
            entry,
        }
    }
}

/// A step through an inner node.
struct Ancestor {
    step: Step,
    /// The number of items below the step's entry, and where the node stores that number.
    count: usize,
    count_offset: usize,
}

pub(super) struct Path {
    /// The inner nodes, starting with the root.
    ancestors: Vec<Ancestor>,
    pub leaf: Step,
    pub rank: usize,
}

/// A replacement of some bytes of a node.
pub(super) struct Edit {
    range: Range<usize>,
    bytes: Vec<u8>,
}

impl Edit {
    pub fn new(range: Range<usize>, bytes: Vec<u8>) -> Edit {
        Edit { range, bytes }
    }

    pub fn removal(range: Range<usize>) -> Edit {
        Edit::new(range, Vec::new())
    }
}

/// The pages of one collection.
pub(super) struct Pages<'p> {
    pub keys: &'p mut dyn KeyAccess,
    pub key: &'p [u8],
}

impl Pages<'_> {
    fn node<'n>(&'n mut self, root: &'n Root, page: Option<u64>) -> RedisResult<&'n [u8]> {
        page.map_or(Ok(&root.node), |page| self.keys.page(self.key, page))
    }

    /// Finds `target`, and passes its leaf and its offset in that leaf to `read`.
    pub fn search<T>(
        &mut self,
        root: &Root,
        target: Target<'_>,
        read: impl FnOnce(&[u8], usize) -> T,
    ) -> RedisResult<(Path, T)> {
        let key_bytes = match target {
            Target::Rank(_) => 0,
            Target::Key(key) => key.len(),
        };
        // On average, a search reads half of the root.
        self.keys
            .charge_time(SEARCH_COST + root.node.len() / 2 + key_bytes)?;
        let height = node::height(&root.node);
        let mut ancestors = Vec::with_capacity(height.into());
        let mut page = None;
        let mut rank = 0;
        for _ in 0..height {
            let node = self.node(root, page)?;
            let child = find_child(node, target, &mut rank).ok_or(MALFORMED)?;
            ancestors.push(Ancestor {
                step: Step::new(page, node, child.span.clone()),
                count: child.count(),
                count_offset: child.span.end - child.value.len(),
            });
            page = Some(child.child_page().ok_or(MALFORMED)?);
        }
        let node = self.node(root, page)?;
        let entry = find_item(node, target, &mut rank);
        // Unlike `node::height`, this also rejects an absent page, which is empty.
        let is_leaf = node.first() == Some(&0);
        if !is_leaf || rank > root.item_count {
            return Err(MALFORMED);
        }
        let result = read(node, entry.start);
        let leaf = Step::new(page, node, entry);
        let path = Path {
            ancestors,
            leaf,
            rank,
        };
        Ok((path, result))
    }
}

/// Returns the child that leads to `target`, and adds the number of items before it to `rank`.
fn find_child<'n>(node: &'n [u8], target: Target<'_>, rank: &mut usize) -> Option<NodeEntry<'n>> {
    let mut children = node::entries(node);
    let mut child = children.next()?;
    for next in children {
        let is_before_next = match target {
            Target::Rank(wanted) => wanted < *rank + child.count(),
            Target::Key(key) => node::is_less(key, next.key),
        };
        if is_before_next {
            break;
        }
        *rank += child.count();
        child = next;
    }
    Some(child)
}

/// Returns the position of `target` in a leaf, and adds the number of items before it to `rank`.
fn find_item(leaf: &[u8], target: Target<'_>, rank: &mut usize) -> Range<usize> {
    for item in node::entries(leaf) {
        match target {
            Target::Rank(wanted) if *rank >= wanted => return item.span,
            Target::Key(key) if !node::is_less(item.key, key) => return item.span,
            _ => *rank += 1,
        }
    }
    leaf.len()..leaf.len()
}

/// Changes one tree.
pub(super) struct TreeWriter<'w> {
    pub pages: Pages<'w>,
    pub root: &'w mut Root,
    pub usage: &'w mut PageUsage,
}

impl TreeWriter<'_> {
    /// Applies `edit` to the leaf of `path`, which changes the number of items by `count_change`.
    pub fn edit_leaf(
        &mut self,
        path: Path,
        mut edit: Edit,
        count_change: isize,
    ) -> RedisResult<()> {
        let growth = match path.rank {
            _ if count_change <= 0 => Growth::Middle,
            0 => Growth::Front,
            rank if rank == self.root.item_count => Growth::Back,
            _ => Growth::Middle,
        };
        self.root.item_count = self.root.item_count.saturating_add_signed(count_change);
        u32::try_from(self.root.item_count).or(Err(TOO_MANY_ELEMENTS))?;
        let mut step = &path.leaf;
        for parent in path.ancestors.iter().rev() {
            match self.edit_page(step, &parent.step, &edit, growth)? {
                Some(parent_edit) => edit = parent_edit,
                None if count_change == 0 => return Ok(()),
                None => {
                    // The parent keeps its children, so its edit only replaces one child's count.
                    let count = parent.count.saturating_add_signed(count_change) as u32;
                    edit.range = parent.count_offset..parent.count_offset + COUNT_BYTES;
                    count.to_le_bytes()[..].clone_into(&mut edit.bytes);
                }
            }
            step = &parent.step;
        }
        self.root.node = edited(&self.root.node, &edit)?;
        self.grow_root(growth)?;
        match count_change < 0 {
            true => self.shrink_root(),
            false => Ok(()),
        }
    }

    /// Edits the page of `step`. If that splits, merges or removes it, returns the parent's edit.
    fn edit_page(
        &mut self,
        step: &Step,
        parent: &Step,
        edit: &Edit,
        growth: Growth,
    ) -> RedisResult<Option<Edit>> {
        let page = step.page.expect("a node with a parent is in a page");
        let old_bytes = step.node_bytes;
        let new_bytes = step.node_bytes - edit.range.len() + edit.bytes.len();
        if new_bytes == HEADER_BYTES {
            self.delete(page, old_bytes)?;
            return Ok(Some(Edit::removal(parent.entry.clone())));
        }
        if new_bytes > PAGE_SPLIT_BYTES.max(old_bytes) {
            let old_node = self.read(page)?;
            let siblings = self.pages.node(self.root, parent.page)?;
            let entry = node::entries_from(siblings, parent.entry.start).next();
            let separator = entry.ok_or(MALFORMED)?.key.to_vec();
            let node = edited(&old_node, edit)?;
            let entries = self.write_parts(&node, &separator, Some((page, &old_node)), growth)?;
            return Ok(Some(Edit::new(parent.entry.clone(), entries)));
        }
        let Pages { keys, key } = &mut self.pages;
        keys.splice_page(key, page, edit.range.clone(), &edit.bytes)?;
        self.update_usage(old_bytes, new_bytes);
        // A merge reads the siblings, so it is tried only when the page crosses the threshold.
        match new_bytes < PAGE_MERGE_BYTES && old_bytes >= PAGE_MERGE_BYTES {
            true => self.merge_with_sibling(parent),
            false => Ok(None),
        }
    }

    /// Writes a node as one or more pages, and returns their entries for the parent. `stored` has
    /// the node's page and its bytes before the edit, unless it was the root.
    fn write_parts(
        &mut self,
        node: &[u8],
        first_separator: &[u8],
        stored: Option<(u64, &[u8])>,
        growth: Growth,
    ) -> RedisResult<Vec<u8>> {
        let mut entries = Vec::new();
        let parts = node::split(node, PAGE_SPLIT_BYTES, growth);
        // A push beside a full page or a large item leaves that page as it is.
        let unchanged = stored.and_then(|(_, old)| parts.iter().position(|(_, part)| part == old));
        for (index, (separator, part)) in parts.iter().enumerate() {
            // The unchanged part keeps the node's page. If all parts differ, the first takes it.
            let reused = stored.filter(|_| index == unchanged.unwrap_or(0));
            let (page, old) = reused.unwrap_or_else(|| (self.allocate(), &[]));
            if unchanged != Some(index) {
                self.update_usage(old.len(), 0);
                self.write(page, part)?;
            }
            let separator = if index == 0 {
                first_separator
            } else {
                separator
            };
            if separator.len() > SEPARATOR_BYTES_MAX {
                return Err(ELEMENT_TOO_LARGE);
            }
            node::push_child(&mut entries, separator, part, page);
        }
        Ok(entries)
    }

    fn merge_with_sibling(&mut self, parent: &Step) -> RedisResult<Option<Edit>> {
        let siblings = self.pages.node(self.root, parent.page)?.to_vec();
        for (left, right) in node::entries(&siblings).zip(node::entries(&siblings).skip(1)) {
            if left.span != parent.entry && right.span != parent.entry {
                continue;
            }
            let (left_page, right_page) =
                left.child_page().zip(right.child_page()).ok_or(MALFORMED)?;
            let (left_node, right_node) = (self.read(left_page)?, self.read(right_page)?);
            let left_bytes = left_node.len();
            let merged = node::merge(left_node, right.key, &right_node);
            if merged.len() <= PAGE_SPLIT_BYTES {
                self.update_usage(left_bytes, 0);
                self.write(left_page, &merged)?;
                self.delete(right_page, right_node.len())?;
                let mut entry = Vec::new();
                node::push_child(&mut entry, left.key, &merged, left_page);
                return Ok(Some(Edit::new(left.span.start..right.span.end, entry)));
            }
        }
        Ok(None)
    }

    /// Moves the root's entries into pages until it is small enough for the header.
    pub fn grow_root(&mut self, growth: Growth) -> RedisResult<()> {
        while self.root.node.len() > root_bytes_max(&self.root.node) {
            let old_root = std::mem::take(&mut self.root.node);
            let height = node::height(&old_root).checked_add(1).ok_or(MALFORMED)?;
            self.root.node = [
                vec![height],
                self.write_parts(&old_root, &[], None, growth)?,
            ]
            .concat();
        }
        Ok(())
    }

    /// Replaces a root by its only child, if the child has room to grow in the header.
    fn shrink_root(&mut self) -> RedisResult<()> {
        while !self.root.is_leaf() && node::entries(&self.root.node).nth(1).is_none() {
            let Some(page) = node::entries(&self.root.node)
                .next()
                .and_then(|entry| entry.child_page())
            else {
                *self.root = Root::default();
                break;
            };
            let child = self.pages.keys.page(self.pages.key, page)?;
            if child.len() > root_bytes_max(child) / 2 {
                break;
            }
            self.root.node = child.to_vec();
            self.delete(page, self.root.node.len())?;
        }
        Ok(())
    }

    /// Gives the tree its own pages. Until now, its root refers to those of the collection
    /// `source`.
    pub fn copy_pages_from(&mut self, source: &[u8]) -> RedisResult<()> {
        self.root.node = self.copy_children(source, self.root.node.clone())?;
        Ok(())
    }

    /// Copies the nodes below `parent`, and returns `parent` with their new page numbers.
    fn copy_children(&mut self, source: &[u8], parent: Vec<u8>) -> RedisResult<Vec<u8>> {
        let height @ 1.. = node::height(&parent) else {
            return Ok(parent);
        };
        let mut copy = vec![height];
        for entry in node::entries(&parent) {
            let child = self
                .pages
                .keys
                .page(source, entry.child_page().ok_or(MALFORMED)?)?
                .to_vec();
            if child.first() != Some(&(height - 1)) {
                return Err(MALFORMED);
            }
            let child = self.copy_children(source, child)?;
            let page = self.allocate();
            self.write(page, &child)?;
            node::push_child(&mut copy, entry.key, &child, page);
        }
        Ok(copy)
    }

    fn allocate(&mut self) -> u64 {
        let page = self.usage.next_page;
        self.usage.next_page = page.saturating_add(1);
        page
    }

    fn read(&mut self, page: u64) -> RedisResult<Vec<u8>> {
        Ok(self.pages.keys.page(self.pages.key, page)?.to_vec())
    }

    fn write(&mut self, page: u64, node: &[u8]) -> RedisResult<()> {
        if node.len() > PAGE_BYTES_MAX {
            return Err(ELEMENT_TOO_LARGE);
        }
        self.update_usage(0, node.len());
        self.pages.keys.put_page(self.pages.key, page, node)
    }

    fn delete(&mut self, page: u64, bytes: usize) -> RedisResult<()> {
        self.update_usage(bytes, 0);
        self.pages.keys.delete_page(self.pages.key, page)
    }

    fn update_usage(&mut self, removed: usize, added: usize) {
        self.usage.bytes = self
            .usage
            .bytes
            .saturating_add_signed(added as i64 - removed as i64);
    }
}

fn root_bytes_max(node: &[u8]) -> usize {
    match node::height(node) {
        0 => LEAF_ROOT_BYTES_MAX,
        _ => INNER_ROOT_BYTES_MAX,
    }
}

fn edited(node: &[u8], Edit { range, bytes }: &Edit) -> RedisResult<Vec<u8>> {
    let (before, after) = node
        .get(..range.start)
        .zip(node.get(range.end..))
        .ok_or(MALFORMED)?;
    Ok([before, bytes, after].concat())
}

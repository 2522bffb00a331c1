//! The encoding of one node of a counted B+tree. Nodes are searched and edited in this form.
//!
//! ```text
//! node   | height u8 (0 for a leaf) | entry …
//! entry  | key length varint | value length varint | key | value
//! ```
//! A leaf's entries are the tree's items. An inner node has an entry for each child, whose value is
//! `| item count u32 LE | page number varint |`. In a sorted tree, that entry's key is a
//! *separator*: a lower bound of the child's keys. The separator of a node's first child is ignored.

use std::ops::Range;

pub(super) const EMPTY_LEAF: [u8; 1] = [0];
pub(super) const HEADER_BYTES: usize = 1;
pub(super) const COUNT_BYTES: usize = 4;

#[derive(Clone)]
pub(super) struct NodeEntry<'n> {
    pub key: &'n [u8],
    pub value: &'n [u8],
    /// The position of the whole entry in its node.
    pub span: Range<usize>,
}

impl NodeEntry<'_> {
    /// Returns the number of items below this entry of an inner node.
    #[inline]
    pub fn count(&self) -> usize {
        self.value
            .first_chunk()
            .map_or(0, |count| u32::from_le_bytes(*count) as usize)
    }

    pub fn child_page(&self) -> Option<u64> {
        read_varint(self.value.get(COUNT_BYTES..)?, &mut 0)
    }
}

pub(super) fn height(node: &[u8]) -> u8 {
    node.first().copied().unwrap_or_default()
}

/// Iterates over the entries of a node, and stops at a malformed one.
#[inline]
pub(super) fn entries(node: &[u8]) -> impl Iterator<Item = NodeEntry<'_>> {
    entries_from(node, HEADER_BYTES)
}

#[inline]
pub(super) fn entries_from(node: &[u8], mut offset: usize) -> impl Iterator<Item = NodeEntry<'_>> {
    std::iter::from_fn(move || {
        let start = offset;
        let (key_length, value_length) = match *node.get(offset..)? {
            // The common case: each length is a single byte.
            [key_length @ ..0x80, value_length @ ..0x80, ..] => {
                offset += 2;
                (key_length.into(), value_length.into())
            }
            _ => (
                read_varint(node, &mut offset)? as usize,
                read_varint(node, &mut offset)? as usize,
            ),
        };
        let (key, rest) = node[offset..].split_at_checked(key_length)?;
        let value = rest.get(..value_length)?;
        offset += key_length + value_length;
        Some(NodeEntry {
            key,
            value,
            span: start..offset,
        })
    })
}

pub(super) fn push_entry(node: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    // A length below 2 MiB takes at most three bytes.
    node.reserve(key.len() + value.len() + 6);
    push_varint(node, key.len() as u64);
    push_varint(node, value.len() as u64);
    node.extend_from_slice(key);
    node.extend_from_slice(value);
}

/// Appends the entry that refers to `child`, which is stored in `page`.
pub(super) fn push_child(node: &mut Vec<u8>, separator: &[u8], child: &[u8], page: u64) {
    let count = match height(child) {
        0 => entries(child).count(),
        _ => entries(child).map(|entry| entry.count()).sum(),
    };
    let mut value = (count as u32).to_le_bytes().to_vec();
    push_varint(&mut value, page);
    push_entry(node, separator, &value);
}

/// Joins two adjacent nodes. `separator` is that of `right` in their parent.
pub(super) fn merge(mut left: Vec<u8>, separator: &[u8], right: &[u8]) -> Vec<u8> {
    for (index, entry) in entries(right).enumerate() {
        // The first child of `right` is no longer first, so it needs a valid separator.
        let is_ignored_key = index == 0 && height(right) > 0;
        push_entry(
            &mut left,
            if is_ignored_key { separator } else { entry.key },
            entry.value,
        );
    }
    left
}

/// Where in its tree an item was added. After an insertion at the front or back, a node is split at
/// that end instead of in the middle, so that repeated pushes leave full nodes behind.
#[derive(Clone, Copy)]
pub(super) enum Growth {
    Front,
    Middle,
    Back,
}

/// Divides a node into nodes of at most `bytes_max`, as far as the sizes of its entries allow.
/// Returns them with their separators, of which the first is empty.
pub(super) fn split(node: &[u8], bytes_max: usize, growth: Growth) -> Vec<(&[u8], Vec<u8>)> {
    let all = entries(node).collect::<Vec<_>>();
    let is_leaf = height(node) == 0;
    // With two children in each part, the height of a tree stays logarithmic.
    let entries_min = if is_leaf { 1 } else { 2 };
    let mut parts = Vec::new();
    let mut previous_key = None;
    // A stack of the parts that may still be too large, with the leftmost on top.
    let mut pending = vec![(&all[..], growth)];
    while let Some((part @ [first, ..], growth)) = pending.pop() {
        let last = &part[part.len() - 1];
        let span = first.span.start..last.span.end;
        if HEADER_BYTES + span.len() > bytes_max && part.len() >= 2 * entries_min {
            let index = match growth {
                Growth::Front => 0,
                Growth::Middle => {
                    part.partition_point(|entry| entry.span.end <= span.start + span.len() / 2)
                }
                Growth::Back => part.len(),
            };
            let (left, right) = part.split_at(index.clamp(entries_min, part.len() - entries_min));
            pending.extend([(right, Growth::Middle), (left, Growth::Middle)]);
            continue;
        }
        let separator = match previous_key.replace(last.key) {
            None => &[][..],
            Some(previous_key) if is_leaf => shortest_separator(previous_key, first.key),
            Some(_) => first.key,
        };
        // The first key of an inner node moves up into the parent, as its separator.
        let mut bytes = vec![height(node)];
        push_entry(
            &mut bytes,
            if is_leaf { first.key } else { &[] },
            first.value,
        );
        bytes.extend_from_slice(&node[first.span.end..span.end]);
        parts.push((separator, bytes));
    }
    parts
}

/// Returns the shortest prefix of `upper` that sorts after `lower`.
fn shortest_separator<'k>(lower: &[u8], upper: &'k [u8]) -> &'k [u8] {
    let common = lower.iter().zip(upper).take_while(|(a, b)| a == b).count();
    &upper[..upper.len().min(common + 1)]
}

/// Like `a < b`. Most keys differ in their first bytes, which are compared without `memcmp`.
#[inline(always)]
pub(super) fn is_less(a: &[u8], b: &[u8]) -> bool {
    if let (Some(a), Some(b)) = (a.first_chunk(), b.first_chunk())
        && a != b
    {
        return u64::from_be_bytes(*a) < u64::from_be_bytes(*b);
    }
    for (a, b) in a.iter().zip(b).take(8) {
        if a != b {
            return a < b;
        }
    }
    a < b
}

/// Reads a LEB128 number of at most 9 bytes (63 bits), and advances `offset`.
fn read_varint(bytes: &[u8], offset: &mut usize) -> Option<u64> {
    let mut number = 0;
    for group in 0..9 {
        let byte = *bytes.get(*offset)?;
        *offset += 1;
        number |= u64::from(byte & 0x7f) << (7 * group);
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn push_varint(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

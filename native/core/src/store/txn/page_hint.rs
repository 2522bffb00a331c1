//! A *page hint* tells a participant which pages of a collection to put into a read set. It is a
//! list of *walks* through the collection's trees, the most important first. Hints can be
//! concatenated. They come from clients and may be outdated or arbitrary, which can only cause
//! pages to be missing (see `discovery.rs`).
//!
//! ```text
//! walk  | page u64 | leaf bytes u32 | kind u8 | failures u16 | zero u8 |
//! ```

use crate::command::limits::PAGE_WALK_BYTES;

pub(super) const HINT_WALKS_MAX: usize = 16 * 1024;

pub(super) mod walk {
    /// Only `page` itself.
    pub const SINGLE: u8 = 0;
    /// The subtree of `page`, depth first from its first or last leaf, until it has `leaf_bytes`.
    pub const FORWARD: u8 = 1;
    pub const BACKWARD: u8 = 2;
    /// Both ends of each tree: `FORWARD` and `BACKWARD` from each root.
    pub const EDGES: u8 = 3;
    /// `FORWARD` from each root, if the collection has at most `leaf_bytes` in pages.
    pub const WHOLE: u8 = 4;
    /// A subtree in which the preceding walk continues, if it has bytes left.
    pub const NEXT: u8 = 5;
    /// Only in a fetch: a page that an earlier payload has delivered, and that is not sent again.
    pub const SENT: u8 = 6;
}

#[derive(Clone, Copy)]
pub struct Walk {
    pub kind: u8,
    pub page: u64,
    pub leaf_bytes: usize,
    /// For `EDGES`, the number of executions that have lacked pages.
    pub failures: u16,
}

impl Walk {
    pub fn new(kind: u8, page: u64, leaf_bytes: usize) -> Walk {
        Walk {
            kind,
            page,
            leaf_bytes,
            failures: 0,
        }
    }

    pub fn encode(self) -> [u8; PAGE_WALK_BYTES] {
        let leaf_bytes = self.leaf_bytes.min(u32::MAX as usize) as u128;
        let tail = u128::from(self.kind) | u128::from(self.failures) << 8;
        (u128::from(self.page) | leaf_bytes << 64 | tail << 96).to_le_bytes()
    }
}

pub fn decode_walks(hint: &[u8]) -> impl Iterator<Item = Walk> {
    hint.chunks_exact(PAGE_WALK_BYTES).map(|bytes| {
        let bits = u128::from_le_bytes(bytes.try_into().expect("the chunks are exact"));
        Walk {
            kind: (bits >> 96) as u8,
            page: bits as u64,
            leaf_bytes: (bits >> 64) as u32 as usize,
            failures: (bits >> 104) as u16,
        }
    })
}

/// Returns the walks that name no page, and so stay useful while other clients change the
/// collection. They grow with `failures`, the number of executions that have lacked pages, and with
/// `read_bytes`, the size of the pages that the last execution has read.
pub(super) fn general_walks(failures: u16, read_bytes: usize) -> [Walk; 2] {
    let failures = failures.min(256);
    // At first about two leaves, because a pop may merge the outermost leaf with its sibling.
    let edge_bytes = 1_200 + 8 * 1024 * failures as usize + 2 * read_bytes;
    [
        Walk {
            failures,
            ..Walk::new(walk::EDGES, 0, edge_bytes)
        },
        Walk::new(walk::WHOLE, 0, (16 * 1024) << failures.min(10)),
    ]
}

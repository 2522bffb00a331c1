//! A *page hint* tells a participant which pages of a collection to put into a read set. It is a
//! list of *walks* through the collection's trees, the most important first. Hints can be
//! concatenated. They come from clients and may be outdated or arbitrary, which can only cause
//! pages to be missing (see `discovery.rs`).
//!
//! ```text
//! walk  | page u64 | leaf bytes u32 | kind u8 | failures u16 | zero u8 |
//! ```
//! Fields that a kind does not use are zero.

use crate::bytes::{put_u32, put_u64, u32_at, u64_at};
use crate::command::limits::PAGE_WALK_BYTES;

pub(super) const HINT_WALKS_MAX: usize = 16 * 1024;

const KIND_SINGLE: u8 = 0;
const KIND_FORWARD: u8 = 1;
const KIND_BACKWARD: u8 = 2;
const KIND_EDGES: u8 = 3;
const KIND_WHOLE: u8 = 4;
const KIND_NEXT: u8 = 5;
const KIND_SENT: u8 = 6;

/// `Walk::Edges` starts with about two leaves, because a pop may merge the outermost leaf with its
/// sibling. It grows linearly with the failures, up to `FAILURES_MAX` of them.
const EDGE_BASE_BYTES: usize = 1_200;
const EDGE_BYTES_PER_FAILURE: usize = 8 * 1024;
const FAILURES_MAX: u16 = 256;
/// `Walk::Whole` starts with this limit, and doubles it with each failure.
const WHOLE_BASE_BYTES: usize = 16 * 1024;
const WHOLE_DOUBLINGS_MAX: u16 = 10;
/// The largest collection that `Walk::Whole` sends. That walk replaces all others, so all of its
/// pages must fit into the coordinator's read set.
pub(super) const WHOLE_BYTES_MAX: usize = WHOLE_BASE_BYTES << WHOLE_DOUBLINGS_MAX;

#[derive(Clone, Copy)]
pub enum Walk {
    FromPage(PageWalk),
    /// Both ends of each tree: `Forward` and `Backward` from each root. `failures` is the number of
    /// executions that have lacked pages.
    Edges {
        leaf_bytes: usize,
        failures: u16,
    },
    /// `Forward` from each root, if the collection has at most `leaf_bytes` in pages.
    Whole {
        leaf_bytes: usize,
    },
    /// A page that an earlier payload has delivered, and that is not sent again. It occurs only in
    /// the state with which a `PageReader` resumes.
    Sent {
        page: u64,
    },
}

#[derive(Clone, Copy)]
pub struct PageWalk {
    pub kind: WalkKind,
    pub page: u64,
    pub leaf_bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum WalkKind {
    /// Only `page` itself.
    Single = KIND_SINGLE,
    /// The subtree of `page`, depth first from its first or last leaf, until it has `leaf_bytes`.
    Forward = KIND_FORWARD,
    Backward = KIND_BACKWARD,
    /// A subtree in which the preceding walk continues, if it has bytes left.
    Next = KIND_NEXT,
}

impl PageWalk {
    pub fn new(kind: WalkKind, page: u64, leaf_bytes: usize) -> PageWalk {
        PageWalk {
            kind,
            page,
            leaf_bytes,
        }
    }
}

impl Walk {
    pub fn encode(self) -> [u8; PAGE_WALK_BYTES] {
        let (kind, page, leaf_bytes, failures) = match self {
            Walk::FromPage(walk) => (walk.kind as u8, walk.page, walk.leaf_bytes, 0),
            Walk::Edges {
                leaf_bytes,
                failures,
            } => (KIND_EDGES, 0, leaf_bytes, failures),
            Walk::Whole { leaf_bytes } => (KIND_WHOLE, 0, leaf_bytes, 0),
            Walk::Sent { page } => (KIND_SENT, page, 0, 0),
        };
        let mut bytes = [0; PAGE_WALK_BYTES];
        put_u64(&mut bytes, 0, page);
        put_u32(&mut bytes, 8, leaf_bytes.try_into().unwrap_or(u32::MAX));
        bytes[12] = kind;
        bytes[13..15].copy_from_slice(&failures.to_le_bytes());
        bytes
    }
}

/// Skips walks of an unknown kind.
pub fn decode_walks(hint: &[u8]) -> impl Iterator<Item = Walk> {
    let (walks, _) = hint.as_chunks::<PAGE_WALK_BYTES>();
    walks.iter().filter_map(|bytes| {
        let page = u64_at(bytes, 0);
        let leaf_bytes = u32_at(bytes, 8) as usize;
        let from_page = |kind| Walk::FromPage(PageWalk::new(kind, page, leaf_bytes));
        Some(match bytes[12] {
            KIND_SINGLE => from_page(WalkKind::Single),
            KIND_FORWARD => from_page(WalkKind::Forward),
            KIND_BACKWARD => from_page(WalkKind::Backward),
            KIND_EDGES => Walk::Edges {
                leaf_bytes,
                failures: u16::from_le_bytes([bytes[13], bytes[14]]),
            },
            KIND_WHOLE => Walk::Whole { leaf_bytes },
            KIND_NEXT => from_page(WalkKind::Next),
            KIND_SENT => Walk::Sent { page },
            _ => return None,
        })
    })
}

/// Returns the walks that name no page, and so stay useful while other clients change the
/// collection. They grow with `failures`, the number of executions that have lacked pages, and with
/// `read_bytes`, the size of the pages that the last execution has read.
pub(super) fn general_walks(failures: u16, read_bytes: usize) -> [Walk; 2] {
    let failures = failures.min(FAILURES_MAX);
    let edge_bytes = EDGE_BASE_BYTES + EDGE_BYTES_PER_FAILURE * failures as usize + 2 * read_bytes;
    [
        Walk::Edges {
            leaf_bytes: edge_bytes,
            failures,
        },
        Walk::Whole {
            leaf_bytes: WHOLE_BASE_BYTES << failures.min(WHOLE_DOUBLINGS_MAX),
        },
    ]
}

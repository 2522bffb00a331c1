//! On a participant, copies the pages that a hint selects (see `page_hint.rs`) into a read set. If
//! they exceed one payload, the remaining walks become the request for a fetch, a step
//! that reads under the existing lock.

use std::collections::BTreeSet;

use eraft_redis::{child_pages, next_page, page_bytes, root_children};

use super::page_hint::{
    HINT_WALKS_MAX, PageWalk, WHOLE_BYTES_MAX, Walk, WalkKind, decode_walks, general_walks,
};
use crate::store::StoreError;
use crate::store::apply::staged_data::StagedData;
use crate::store::txn::payload::{Content, ITEMS_BYTES_MAX, TxnItem};

/// The fixed cost of looking up a page, in addition to the lengths of its key and contents.
const VISIT_COST: usize = 256;
/// One step may look up this many pages, and more for each page that was sent.
const FREE_VISITS: usize = 1024;
const VISITS_PER_SENT_PAGE: usize = 8;
/// The limit on pending walks plus sent pages, so that a fetch request fits into a command.
const STATE_WALKS_MAX: usize = 3 * HINT_WALKS_MAX;
/// The limit on the walks that a hint expands to. It leaves space in the state for sent pages.
const INITIAL_WALKS_MAX: usize = 2 * HINT_WALKS_MAX;

pub(in crate::store) struct PageReader<'k> {
    key: &'k [u8],
    /// The next walk is last.
    pending: Vec<PageWalk>,
    sent: BTreeSet<u64>,
}

impl<'k> PageReader<'k> {
    /// Turns `hint` into walks from pages of the collection that has this `header`.
    pub fn start(key: &'k [u8], header: &[u8], hint: &[u8]) -> PageReader<'k> {
        let roots = root_children(header);
        let mut pending = Vec::new();
        for hinted in decode_walks(hint).chain(general_walks(
            /* failures */ 0, /* read_bytes */ 0,
        )) {
            let from_roots = |kind, leaf_bytes| {
                roots
                    .iter()
                    .flat_map(move |children| walk_below(children, kind, leaf_bytes))
            };
            match hinted {
                _ if pending.len() > INITIAL_WALKS_MAX => break,
                Walk::Edges { leaf_bytes, .. } => {
                    pending.extend(from_roots(WalkKind::Forward, leaf_bytes));
                    pending.extend(from_roots(WalkKind::Backward, leaf_bytes));
                }
                Walk::Whole { leaf_bytes }
                    if page_bytes(header) <= leaf_bytes.min(WHOLE_BYTES_MAX) as u64 =>
                {
                    pending = from_roots(WalkKind::Forward, leaf_bytes).collect();
                    break;
                }
                // A page from `next_page` on is left over from an earlier collection.
                Walk::FromPage(walk)
                    if walk.kind != WalkKind::Next && walk.page < next_page(header) =>
                {
                    pending.push(walk)
                }
                _ => {}
            }
        }
        pending.reverse();
        PageReader {
            key,
            pending,
            sent: BTreeSet::new(),
        }
    }

    /// Continues with the `state` that `read_into` returned.
    pub fn resume(key: &'k [u8], state: &[u8]) -> PageReader<'k> {
        let (mut sent, mut pending) = (BTreeSet::new(), Vec::new());
        for walk in decode_walks(state) {
            match walk {
                Walk::FromPage(walk) => pending.push(walk),
                Walk::Sent { page } => _ = sent.insert(page),
                Walk::Edges { .. } | Walk::Whole { .. } => {}
            }
        }
        PageReader { key, pending, sent }
    }

    /// Appends pages to `items`. Returns the state for a fetch if they do not all fit.
    pub fn read_into(
        mut self,
        data: &mut StagedData<'_>,
        items: &mut Vec<u8>,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        // The walk in progress, which a `Next` continues. The initial one has no bytes left.
        let mut current = PageWalk::new(WalkKind::Single, 0, 0);
        let mut visits = 0;
        while let Some(next) = self.pending.pop() {
            match next.kind {
                WalkKind::Next if current.leaf_bytes == 0 => continue,
                WalkKind::Next => current.page = next.page,
                _ => current = next,
            }
            visits += 1;
            if self.is_over_limit(visits) || data.budget.rejection().is_some() {
                break;
            }
            let slot = data.pages.slot(data.keyspace, self.key, current.page);
            data.pages.load(slot, data.stored)?;
            let page = data.pages.bytes(slot).unwrap_or_default();
            data.budget
                .charge(VISIT_COST + 2 * self.key.len() + page.len());
            data.budget.check_call_limit()?;
            if !page.is_empty() && !self.sent.contains(&current.page) {
                let content = Content::Page {
                    number: current.page,
                    bytes: page,
                    is_written: false,
                };
                let item = TxnItem::new(self.key, content);
                if items.len() + item.encoded_len() > ITEMS_BYTES_MAX {
                    self.pending.push(current);
                    return Ok(Some(self.into_state()));
                }
                item.encode_into(items);
                self.sent.insert(current.page);
            }
            self.descend(&mut current, page);
        }
        Ok(None)
    }

    /// Queues the children of an inner page, or deducts a leaf from the walk's remaining bytes.
    fn descend(&mut self, current: &mut PageWalk, page: &[u8]) {
        let children = child_pages(page)
            .into_iter()
            .map(|child| PageWalk::new(WalkKind::Next, child, 0));
        match current.kind {
            _ if children.len() == 0 => {
                current.leaf_bytes = current.leaf_bytes.saturating_sub(page.len())
            }
            WalkKind::Forward => self.pending.extend(children.rev()),
            WalkKind::Backward => self.pending.extend(children),
            _ => {}
        }
    }

    /// Walks may overlap, but the work must stay proportional to the read set, which is limited.
    fn is_over_limit(&self, visits: usize) -> bool {
        visits > FREE_VISITS + VISITS_PER_SENT_PAGE * self.sent.len()
            || self.pending.len() + self.sent.len() > STATE_WALKS_MAX
    }

    fn into_state(self) -> Vec<u8> {
        let sent = self.sent.into_iter().map(|page| Walk::Sent { page });
        let pending = self.pending.into_iter().map(Walk::FromPage);
        sent.chain(pending).flat_map(Walk::encode).collect()
    }
}

/// Returns one walk through the `children` of a root, which is in the header and has no page.
fn walk_below(children: &[u64], kind: WalkKind, leaf_bytes: usize) -> Vec<PageWalk> {
    let mut walks: Vec<_> = children
        .iter()
        .map(|&page| PageWalk::new(WalkKind::Next, page, leaf_bytes))
        .collect();
    if kind == WalkKind::Backward {
        walks.reverse();
    }
    if let Some(first) = walks.first_mut() {
        first.kind = kind;
    }
    walks
}

//! Paged range scans, in ascending or descending order.

use super::encode::{PageHead, PageWriter};
use super::keys::{PREFIX_BYTES, Stored, USERS, range_rows};
use super::users::users_page;
use super::view::ReadView;
use super::{Store, StoreError};
use crate::command::limits::{REPLY_BYTES_MAX, SCAN_PAGE_BYTES_MAX};
use crate::command::{ScanPlan, parse_scan};

/// The value of `ScanRequest.snapshot` that reads the current state without pinning it.
const PRESENT: u64 = 0;
/// The value of `ScanRequest.snapshot` that pins a new read snapshot.
const PIN: u64 = 1;

impl Store {
    /// Handles a `ScanRequest` and appends a `ScanPage` to `out`, without padding. May read from
    /// disk.
    ///
    /// `now_ms` comes from any monotonic clock, and is used to expire idle snapshots. A pinned
    /// snapshot is released after its last page.
    ///
    /// Fails with `SnapshotLost` if the snapshot was released or belongs to another group, and with
    /// `TooManySnapshots` if no more can be pinned. Fails with `WrongShard` if the group does not
    /// serve the whole range, or has no state on this node.
    pub fn scan(
        &self,
        group: u32,
        request: &[u8],
        now_ms: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), StoreError> {
        let plan = parse_scan(request)?;
        let (view, id) = match plan.snapshot {
            PRESENT => (self.view(group).ok_or(StoreError::NotHere)?, 0),
            PIN => {
                let view = self.view(group).ok_or(StoreError::NotHere)?;
                let id = self.views().lock().pin(view.clone(), now_ms)?;
                (view, id)
            }
            id => match self.cut_at(id, plan.first) {
                Some(view) => (view, id),
                None => (self.views().lock().get(id, group, now_ms)?, id),
            },
        };
        let page = page(&view, &plan);
        let more = matches!(page, Ok((_, true)));
        // Release the snapshot after its last page. Also release it if its first page failed,
        // because the client never learns the id.
        if id != 0 && !more && (page.is_ok() || plan.snapshot == PIN) {
            self.views().lock().release(id);
        }
        let (page, more) = page?;
        page.finish(
            out,
            PageHead {
                revision: view.revision(),
                more,
                snapshot: if more { id } else { 0 },
            },
        );
        Ok(())
    }

    /// Releases a pinned read snapshot. Unknown ids are ignored.
    pub fn close_view(&self, id: u64) {
        self.views().lock().release(id);
    }

    /// Releases the pinned read snapshots that have been idle for too long. `scan` does this too.
    pub fn expire_views(&self, now_ms: u64) {
        self.views().lock().expire(now_ms);
    }
}

/// Reads one page. Also returns whether more entries follow.
fn page(view: &ReadView, plan: &ScanPlan<'_>) -> Result<(PageWriter, bool), StoreError> {
    if plan.system && plan.first == USERS {
        return Ok((users_page(view, plan.keys_only)?, false));
    }
    let place = view.place();
    if plan.system != place.scope.system || !place.scope.covers(plan.first, plan.end) {
        return Err(StoreError::NotHere);
    }
    let mut page = PageWriter::default();
    if !plan.end.is_empty() && plan.first >= plan.end {
        return Ok((page, false));
    }
    // An unpinned page checks for locks only among the keys that it covers. A new pinned snapshot
    // checks the whole range, because it must be a consistent point in time even if it is stale.
    let demand_home = |first: &[u8], end: &[u8]| match plan.snapshot {
        PRESENT if place.loans.may_change_in(first, end, plan.needs) => Err(StoreError::Lent),
        PIN if place.loans.may_change_in(plan.first, plan.end, u64::MAX) => Err(StoreError::Lent),
        _ => Ok(()),
    };
    let page_bytes = plan
        .page_bytes
        .min(SCAN_PAGE_BYTES_MAX)
        .min(REPLY_BYTES_MAX);
    let mut entries = view.rows(range_rows(place.data.number(), plan.first, plan.end));
    if plan.reverse {
        entries.seek_to_last()
    } else {
        entries.seek_to_first()
    }
    while let Some((key, row)) = entries.item() {
        if let Some(stored) = Stored::open_at(row, view.applied().time)? {
            let key = &key[PREFIX_BYTES..];
            let value = if plan.keys_only { &[] } else { stored.bytes };
            let fits = page.bytes_with(key.len() + value.len()) <= page_bytes || page.count() == 0;
            if page.count() == plan.limit || !fits {
                match plan.reverse {
                    true => demand_home(key, plan.end)?,
                    false => demand_home(plan.first, key)?,
                }
                return Ok((page, true));
            }
            page.push(key, stored.revision, value);
        }
        if plan.reverse {
            entries.prev()
        } else {
            entries.next()
        }
    }
    entries.status()?;
    demand_home(plan.first, plan.end)?;
    Ok((page, false))
}

//! Finds expired keys, a bounded number at a time, so that the leader can propose their deletion.
//! The search scans only the spans of the `ExpiryIndex` that may be due.

use super::expiry_index::{Key, SpanUpdate, TimerSpan};
use crate::command::kind;
use crate::store::apply::apply_state::SharedGroupState;
use crate::store::batch_writer::CommandBatchWriter;
use crate::store::db::keys::{PREFIX_BYTES, timer_row_range_between};
use crate::store::expiry::timer::{NEVER, Timer};
use crate::store::shard::published::PublishedGroups;
use crate::store::{ReadSnapshot, StoreError};

/// The target number of timers in a span. Larger spans make the search slower, because finding one
/// due timer scans its whole span. Smaller spans need more memory, about a hundred bytes each.
const TIMERS_PER_SPAN: usize = 64;
/// A span with fewer timers is merged into its predecessor, unless one of them is due.
const TIMERS_PER_SPAN_MIN: usize = TIMERS_PER_SPAN / 4;
/// The limits of one search: timers read, keys found, and bytes of those keys.
const TIMERS_SCANNED_MAX: usize = 32 * 1024;
const KEYS_MAX: usize = 8 * 1024;
const BYTES_MAX: usize = 256 * 1024;

/// Implements `Store::find_expired_keys`.
pub(in crate::store) fn find_expired_keys(
    published: &PublishedGroups,
    apply_state: &SharedGroupState,
    group: u32,
    keys_wanted: usize,
    out: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let _search_guard = apply_state.expiry_search_lock.lock();
    let arrival_rate = apply_state.expiry_index.lock().take_arrival_rate();
    let mut search = ExpirySearch {
        // Deleting twice as many timers as writers set keeps up with any sustained load.
        keys_max: KEYS_MAX.min(keys_wanted + 2 * arrival_rate),
        time: published.applied(group).clock().ttl_time(),
        ..ExpirySearch::default()
    };
    apply_state.expiry_index.lock().start_sweep(search.time);
    let mut scanned_spans = Vec::new();
    let mut outcome = Ok(());
    while !search.is_at_limit() && outcome.is_ok() {
        let Some(span) = apply_state.expiry_index.lock().check_out() else {
            break;
        };
        // Until the span is checked in again, the index tracks new timers in it. Take the
        // snapshot only now, so that each timer is either in the snapshot or tracked.
        let snapshot = published.snapshot(group);
        let scan_result = snapshot.and_then(|snapshot| search.scan_span(&snapshot, &span));
        let update = scan_result.unwrap_or_else(|error| {
            outcome = Err(error);
            // The scan failed. Merge the span into its predecessor with its old due time, so
            // that a later search scans it again.
            SpanUpdate::MergeIntoPredecessor { due: span.due }
        });
        scanned_spans.push((span.first, update));
    }
    // The spans are in key order, so none is merged into a span that is still checked out.
    let mut index = apply_state.expiry_index.lock();
    for (first, update) in scanned_spans {
        index.check_in(&first, update);
    }
    if let Some(first) = search.unscanned_from.take() {
        index.extend_sweep(first);
    }
    // After a full batch, the caller searches again without waiting until the batch is applied. The
    // sweep then stays open, because a new sweep would find the same keys again.
    if search.commands.len() < keys_wanted {
        index.end_sweep_if_complete();
    }
    drop(index);
    search.commands.finish(out);
    outcome
}

#[derive(Default)]
struct ExpirySearch {
    time: u64,
    keys_max: usize,
    timers_scanned: usize,
    /// Set if the search reached a limit in the middle of a span.
    unscanned_from: Option<Key>,
    commands: CommandBatchWriter,
}

impl ExpirySearch {
    fn is_at_limit(&self) -> bool {
        self.timers_scanned >= TIMERS_SCANNED_MAX
            || self.commands.len() >= self.keys_max
            || self.commands.data_bytes() >= BYTES_MAX
    }

    /// Collects the due keys of a span. A span with a collected key stays due, because the proposal
    /// that deletes the key may be lost. A large span is subdivided, and a small one is merged.
    fn scan_span(
        &mut self,
        snapshot: &ReadSnapshot,
        span: &TimerSpan,
    ) -> Result<SpanUpdate, StoreError> {
        let key_range = &snapshot.descriptor().key_range;
        let keyspace = snapshot.descriptor().data_keyspace.id();
        let (group_start, group_end) =
            timer_row_range_between(keyspace, &key_range.start, &key_range.end);
        let (span_start, span_end) = timer_row_range_between(keyspace, &span.first, &span.end);
        // Scan the intersection of the two ranges. After a split it may be empty, so keep `start`
        // from exceeding `end`.
        let end = group_end.min(span_end);
        let start = group_start.max(span_start).min(end.clone());
        let mut timers = snapshot.iterator((start, end));
        // A seek is expensive, so it counts towards `TIMERS_SCANNED_MAX` like one full span.
        self.timers_scanned += TIMERS_PER_SPAN;
        let mut new_spans: Vec<(Key, u64)> = vec![(span.first.clone(), NEVER)];
        let mut count = 0;
        while let Some((key, row)) = timers.next_row()? {
            let (key, due) = (&key[PREFIX_BYTES..], Timer::parse(row)?.due);
            if count > 0 && count % TIMERS_PER_SPAN == 0 {
                if self.is_at_limit() {
                    // The unscanned rest keeps the old due time.
                    new_spans.push((key.into(), span.due));
                    self.unscanned_from = Some(key.into());
                    break;
                }
                new_spans.push((key.into(), NEVER));
            }
            let (_, span_due) = new_spans.last_mut().expect("the list starts with one span");
            *span_due = due.min(*span_due);
            if due <= self.time {
                self.commands.push(kind::EXPIRE, key, &[]);
            }
            count += 1;
            self.timers_scanned += 1;
        }
        // Merge a span with few timers, none of them due. Such a span was not subdivided above.
        let (_, due) = new_spans[0];
        Ok(if count < TIMERS_PER_SPAN_MIN && due > self.time {
            SpanUpdate::MergeIntoPredecessor { due }
        } else {
            SpanUpdate::Replace(new_spans)
        })
    }
}

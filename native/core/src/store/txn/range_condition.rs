//! The `countIs` condition, which holds if a key range has exactly the given number of live keys.
//!
//! The coordinator scans the part of the range in its own shard. Its leader divides the rest into
//! the keys that the batches name, and the *gaps* between them (ts/kv/txn/lock-plan.ts). A
//! participant locks a gap like a key, and returns the number of keys in it instead of a value.
//!
//! SAFETY: range conditions are strictly serializable, also across shards.
//! Claim:   the count is that of the whole range at the command's position in this group's log.
//! Why:     a batch runs only if no lock overlaps the local part, and imported items cover the rest
//!          exactly (`blocks_batch`). A gap is prepared only if no lock overlaps it, so no write
//!          set is pending there. Until its resolve, the participant treats every key in it as
//!          locked, whether it exists or not, so no client changes one or sees one expire. The
//!          coordinator cannot write into a gap either. It can write an imported key, so such a
//!          key is counted by its latest item.
//! Assumes: a split inside a gap leaves both halves locked (`TxnLocks::split`).
//! Tested:  test/sim/scenarios/shards/range-conditions.test.ts

use super::lock_table::TxnLocks;
use super::payload::ItemState;
use crate::command::Command;
use crate::store::StoreError;
use crate::store::apply::delete_range::RangeScanner;
use crate::store::apply::results::{OVER_LIMIT, Outcome, RETRY_LATER};
use crate::store::apply::staged_data::StagedData;

/// Takes the place of the failed operation's index if a range condition rejects a transaction.
const NO_OPERATION: i64 = -1;

/// Returns whether the condition holds, or a rejection if finding out would exceed a limit.
pub(in crate::store) fn count_holds(
    data: &mut StagedData<'_>,
    ranges: &RangeScanner<'_>,
    txn_locks: &TxnLocks,
    term: u64,
    condition: &Command<'_>,
) -> Result<Result<bool, Outcome>, StoreError> {
    let expected = condition.number as u64;
    let (mut count, mut rejection) = count_imported(data, txn_locks, term, condition);
    if count <= expected
        && !data.key_range.system
        && let Some((first, end)) = data.key_range.clip(condition.key, condition.value)
    {
        let (local, is_exact) = ranges.count_keys(data, first, end, expected - count)?;
        count += local;
        rejection = rejection.or((!is_exact).then_some(Outcome::rejected(OVER_LIMIT)));
    }
    Ok(match rejection {
        Some(rejection) if count <= expected => Err(Outcome {
            number: NO_OPERATION,
            ..rejection
        }),
        _ => Ok(count == expected),
    })
}

/// Counts the range's keys in other shards. With a rejection, the count is only a lower bound.
fn count_imported(
    data: &mut StagedData<'_>,
    txn_locks: &TxnLocks,
    term: u64,
    condition: &Command<'_>,
) -> (u64, Option<Outcome>) {
    let (mut count, mut status) = (0u64, None);
    txn_locks.visit_imported_range(condition, data.key_range, term, |lock, item| {
        data.budget.charge_range_key(item.key);
        if item.state == ItemState::PartlyCountedGap {
            status = Some(OVER_LIMIT);
        } else if item.exists().is_none() {
            // The key was locked without a lookup, so it may or may not exist.
            status = status.or(Some(RETRY_LATER));
        }
        count = count.saturating_add(match item.state {
            ItemState::ReadPage | ItemState::WrittenPage => 0,
            ItemState::Unread | ItemState::Absent => u64::from(item.exists() == Some(true)),
            ItemState::Gap | ItemState::PartlyCountedGap => item.gap_count(),
            ItemState::Present | ItemState::Touched => {
                let item = item.rebase_expiry(lock.participant_time, data.clock.ttl_time());
                u64::from(!data.clock.has_passed(item.stored.expires_at))
            }
        });
    });
    (count, status.map(Outcome::rejected))
}

//! Remembers where the latest terms of a group's log began. Raft snapshots include these rows, so
//! their receiver can compare its committed entries with a log that the leader has compacted.
//!
//! ```text
//! key   | "term" | new term modulo 256, u8 |
//! value | index u64 LE and term u64 LE of the last entry before the new term | new term u64 LE |
//! ```

use super::overlay::Overlay;
use crate::bytes::split_u64;
use crate::store::AppliedPosition;
use crate::store::db::keys::KIND_GROUP;

const ROW_TAG: &[u8] = b"term";

/// Called for each entry, with its `term` and the position before it.
pub(super) fn record_term(rows: &mut Overlay, previous: &AppliedPosition, term: u64) {
    if term > previous.term && previous.index > 0 {
        let fields = [previous.index, previous.term, term].map(u64::to_le_bytes);
        rows.put_row(&[ROW_TAG, &[term as u8]].concat(), [fields.as_flattened()]);
    }
}

/// Returns the three numbers of the row's value, or `None` if it is not a valid term row.
pub(in crate::store) fn term_row_fields(suffix: &[u8], value: &[u8]) -> Option<[u64; 3]> {
    let slot = suffix.strip_prefix(ROW_TAG)?;
    let (last_index, rest) = split_u64(value)?;
    let (last_term, rest) = split_u64(rest)?;
    let (new_term, rest) = split_u64(rest)?;
    (slot == [new_term as u8] && rest.is_empty()).then_some([last_index, last_term, new_term])
}

/// Returns true if a snapshot with this row comes from a log that lacks the entry (`index`,
/// `term`). That follows from the order of terms, which never decrease along a log.
pub fn row_contradicts_entry(key: &[u8], value: &[u8], (index, term): (u64, u64)) -> bool {
    match key
        .strip_prefix(&[KIND_GROUP])
        .and_then(|suffix| term_row_fields(suffix, value))
    {
        Some([last_index, last_term, _]) if index <= last_index => term > last_term,
        Some([.., new_term]) => term < new_term,
        None => false,
    }
}

//! Keeps Redis requests from overtaking a postponed one. The requests that a connection has in
//! flight form a *run* with a random id. Once one of them gets `RETRY_LATER`, the run is *halted*,
//! and its later requests get that status too. `ts/client/redis/sequence.ts` then submits them all
//! again in a new run. Each client session has a row with its own halted runs:
//!
//! ```text
//! suffix               bytes
//! "p" session u64 BE   n × (run id, sequence u64 LE of the last batch that postponed a request)
//! ```
//!
//! SAFETY: a halted run is remembered while its requests are in flight.
//! Why:     an entry is dropped only when the client has acknowledged its batch, or together with
//!          its session, which then applies nothing more. A run that finds the row full is recorded
//!          as `ALL_RUNS`. That postpones more requests than necessary, but never the first request
//!          of a run, so every connection still makes progress.
//! Assumes: the client adds no request to a batch once it knows that the run is halted.
//! Tested:  test/integration/redis/halted-runs.test.ts

use std::collections::BTreeMap;

use super::overlay::Overlay;
use super::redis_payload::RunId;
use super::staged_data::StagedData;
use crate::bytes::u64_at;
use crate::command::BatchView;
use crate::store::StoreError;
use crate::store::db::keys::HALTED_RUNS_TAG;

/// The limit on the runs that a row lists individually. Further runs share one additional entry,
/// `ALL_RUNS`, which marks every run of the session as halted.
const RUNS_MAX: usize = 256;
const ALL_RUNS: RunId = [0; 8];
const ENTRY_BYTES: usize = 16;

/// A session's halted runs, cached while one client batch is applied, so that the row is read and
/// written at most once per batch.
pub(super) struct HaltedRuns {
    group_keyspace: u32,
    session: u64,
    sequence: u64,
    acknowledged: u64,
    /// `None` until the row is needed.
    entries: Option<BTreeMap<RunId, u64>>,
    has_changed: bool,
}

impl HaltedRuns {
    pub fn new(group_keyspace: u32, batch: &BatchView<'_>) -> HaltedRuns {
        HaltedRuns {
            group_keyspace,
            session: batch.session,
            sequence: batch.sequence,
            acknowledged: batch.acknowledged,
            entries: None,
            has_changed: false,
        }
    }

    pub fn contains(
        &mut self,
        data: &mut StagedData<'_>,
        rows: &mut Overlay,
        run: RunId,
    ) -> Result<bool, StoreError> {
        let entries = self.load(data, rows)?;
        Ok(entries.contains_key(&run) || entries.contains_key(&ALL_RUNS))
    }

    /// Marks `run` as halted until the client acknowledges the current batch. Called for every
    /// postponed request, because the client may have given up on an earlier batch, and
    /// acknowledged it without learning that the run is halted.
    pub fn insert(
        &mut self,
        data: &mut StagedData<'_>,
        rows: &mut Overlay,
        run: RunId,
    ) -> Result<(), StoreError> {
        let sequence = self.sequence;
        let entries = self.load(data, rows)?;
        let fits = entries.len() < RUNS_MAX || entries.contains_key(&run);
        entries.insert(if fits { run } else { ALL_RUNS }, sequence);
        self.has_changed = true;
        Ok(())
    }

    pub fn save(self, rows: &mut Overlay) {
        let (Some(entries), true) = (self.entries, self.has_changed) else {
            return;
        };
        let fields: Vec<[u8; 8]> = entries
            .into_iter()
            .flat_map(|(run, sequence)| [run, sequence.to_le_bytes()])
            .collect();
        match fields.as_flattened() {
            [] => remove_halted_runs(rows, self.session),
            bytes => rows.put_row(&row_key(self.session), [bytes]),
        }
    }

    /// Returns the entries whose batches the client has not acknowledged.
    fn load(
        &mut self,
        data: &mut StagedData<'_>,
        rows: &mut Overlay,
    ) -> Result<&mut BTreeMap<RunId, u64>, StoreError> {
        if self.entries.is_none() {
            let row = data.group_row(rows, self.group_keyspace, &row_key(self.session))?;
            let bytes = row.unwrap_or_default();
            data.budget.charge_call(2 * bytes.len());
            let entries: BTreeMap<_, _> = bytes
                .chunks_exact(ENTRY_BYTES)
                .map(|entry| (u64_at(entry, 0).to_le_bytes(), u64_at(entry, 8)))
                .filter(|&(_, sequence)| sequence > self.acknowledged)
                .collect();
            self.has_changed = entries.len() * ENTRY_BYTES < bytes.len();
            self.entries = Some(entries);
        }
        Ok(self.entries.get_or_insert_default())
    }
}

pub(super) fn remove_halted_runs(rows: &mut Overlay, session: u64) {
    rows.delete_row(&row_key(session));
}

fn row_key(session: u64) -> [u8; 9] {
    let mut key = [HALTED_RUNS_TAG; 9];
    key[1..].copy_from_slice(&session.to_be_bytes());
    key
}

pub(in crate::store) fn is_valid_halted_runs_row(suffix: &[u8], bytes: &[u8]) -> bool {
    matches!(suffix, [HALTED_RUNS_TAG, session @ ..] if session.len() == 8)
        && bytes.len() <= (RUNS_MAX + 1) * ENTRY_BYTES
}

//! Keeps Redis requests from overtaking a postponed one. The requests that a connection has in
//! flight form a *run* with a random id. Once one of them gets `RETRY_LATER`, the run is *halted*,
//! and its later requests get that status too. `ts/client/redis/sequence.ts` then submits them all
//! again in a new run. The requests of other connections are not affected.
//!
//! ```text
//! suffix                        bytes
//! "sh" first byte of the id     the ids of the latest halted runs, newest first
//! ```
//!
//! SAFETY: a halted run is remembered while its requests are in flight.
//! Assumes: meanwhile, fewer than `ROW_RUNS_MAX` other runs with the same first byte halt. That
//!          takes about 16,000 halts, because ids are random and secret. A hostile native client can
//!          cause that many (docs/explanation/limitations.md).
//! Tested:  test/redis/requests.test.ts

use super::overlay::Overlay;
use super::redis_payload::RunId;
use super::staged_data::StagedData;
use crate::store::StoreError;
use crate::store::db::keys::group_prefix;

const ROW_RUNS_MAX: usize = 64;
const ROW_BYTES_MAX: usize = ROW_RUNS_MAX * size_of::<RunId>();

/// Accesses the rows for one client batch. The work is small and constant, and is not charged.
pub(super) struct HaltedRuns {
    group_keyspace: u32,
    /// The run that was checked last, and whether it is halted.
    last: Option<(RunId, bool)>,
}

impl HaltedRuns {
    pub fn new(group_keyspace: u32) -> HaltedRuns {
        HaltedRuns {
            group_keyspace,
            last: None,
        }
    }

    /// `is_follower` is false if no earlier request of the run was in flight, which saves the read.
    pub fn contains(
        &mut self,
        data: &mut StagedData<'_>,
        rows: &mut Overlay,
        run: RunId,
        is_follower: bool,
    ) -> Result<bool, StoreError> {
        let is_halted = match self.last {
            Some((last, is_halted)) if last == run => is_halted,
            _ if !is_follower => false,
            _ => self
                .read(data, rows, run)?
                .chunks(run.len())
                .any(|id| id == run),
        };
        self.last = Some((run, is_halted));
        Ok(is_halted)
    }

    pub fn insert(
        &mut self,
        data: &mut StagedData<'_>,
        rows: &mut Overlay,
        run: RunId,
    ) -> Result<(), StoreError> {
        let mut ids = [&run[..], &self.read(data, rows, run)?].concat();
        ids.truncate(ROW_BYTES_MAX);
        rows.put(&row_key(run), /* revision */ 0, &ids);
        self.last = Some((run, true));
        Ok(())
    }

    fn read(
        &self,
        data: &mut StagedData<'_>,
        rows: &mut Overlay,
        run: RunId,
    ) -> Result<Vec<u8>, StoreError> {
        let key = row_key(run);
        let current = data.fetch(rows.find(&key), group_prefix(self.group_keyspace), &key)?;
        Ok(current
            .stored(rows)
            .map_or(Vec::new(), |row| row.bytes.to_vec()))
    }
}

fn row_key(run: RunId) -> [u8; 3] {
    [b's', b'h', run[0]]
}

pub(in crate::store) fn is_valid_halted_runs_row(suffix: &[u8], bytes: &[u8]) -> bool {
    matches!(suffix, [b's', b'h', _]) && bytes.len() <= ROW_BYTES_MAX
}

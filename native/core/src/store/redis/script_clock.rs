//! The clock that scripts read with TIME. Scripts use its readings as unique names, but requests of
//! different nodes can have the same arrival time. So each shard stores its last reading, in the
//! row "time" as a u64, and makes the next one greater. All times are Unix times in microseconds.

use crate::bytes::split_u64;
use crate::store::StoreError;
use crate::store::apply::staged_data::StagedData;

const ROW_KEY: &[u8] = b"time";
/// A reading is congruent to the group's id modulo this step, so up to this many shards with
/// consecutive ids return different readings. `ts/redis/listener/arrival-clock.ts` must use the
/// same step.
const STEP_US: u64 = 16;
/// Once the readings are this far ahead of the execution time, they advance by single microseconds,
/// so that a loop of calls cannot drive them far into the future.
const STEPPED_LEAD_US_MAX: u64 = 50_000;
/// A stored reading that is this far ahead is dropped, because a wall clock has been set back.
const LEAD_US_MAX: u64 = 5_000_000;

/// The clock as one request sees it.
pub(in crate::store) struct ScriptClock {
    group: u32,
    pub received_at_us: u64,
    /// Later than `received_at_us` if the request has waited.
    executed_at_us: u64,
    last_reading: Option<u64>,
}

impl ScriptClock {
    /// `unix_time_ms` is an upper bound of the Unix time at the record.
    pub fn new(group: u32, received_at_us: Option<u64>, unix_time_ms: u64) -> ScriptClock {
        let received_at_us = received_at_us.unwrap_or(unix_time_ms * 1000);
        ScriptClock {
            group,
            received_at_us,
            executed_at_us: received_at_us.max(unix_time_ms * 1000),
            last_reading: None,
        }
    }

    /// Returns the arrival time of the request, or a later time if that is needed to be unique.
    pub fn read(&mut self, data: &mut StagedData<'_>) -> Result<u64, StoreError> {
        let last = match self.last_reading {
            Some(last) => Some(last),
            None => data
                .group_row(ROW_KEY)?
                .and_then(|row| Some(split_u64(&row)?.0))
                .filter(|stored| *stored <= self.executed_at_us + LEAD_US_MAX),
        };
        let mut time = last.map_or(self.received_at_us, |last| {
            self.received_at_us.max(last + 1)
        });
        if time <= self.executed_at_us + STEPPED_LEAD_US_MAX {
            // Round up to the next time that is congruent to the group's id.
            time += u64::from(self.group).wrapping_sub(time) % STEP_US;
        }
        Ok(*self.last_reading.insert(time))
    }

    pub fn save(&self, data: &mut StagedData<'_>) {
        if let Some(last) = self.last_reading {
            data.group_rows.put_row(ROW_KEY, [&last.to_le_bytes()]);
        }
    }
}

pub(in crate::store) fn is_valid_clock_row(suffix: &[u8], value: &[u8]) -> bool {
    suffix == ROW_KEY && value.len() == 8
}

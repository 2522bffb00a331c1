//! A *log base* is the point at which a group's Raft log must begin, when the group's state came
//! from a snapshot or a shard split rather than from that log. The store saves the log base
//! atomically with the state. The Raft logs are in a separate WAL, so the store keeps the log base
//! until the WAL has durably recorded it too.
//!
//! ```text
//! 0             1       9      17     25              33           41
//! | version = 1 | index | term | time | next revision | conf index | conf … |
//! ```
//! Numbers are little-endian.

use crate::bytes::u64_at;
use crate::store::AppliedPosition;

const FORMAT_VERSION: u8 = 1;
/// The size of all fields before `conf`.
const FIXED_BYTES: usize = 41;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogBase {
    /// The index of the last entry that the state includes. The log continues after it.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The log time of that entry, in ms.
    pub time: u64,
    /// The revision of the first command after that entry.
    pub next_revision: u64,
    /// The log index and the encoding of the group's Raft configuration, if it has one.
    pub conf: Option<(u64, Vec<u8>)>,
}

impl LogBase {
    /// Returns the base of a log that begins directly after `applied`.
    pub fn after(applied: &AppliedPosition, conf: Option<(u64, Vec<u8>)>) -> LogBase {
        LogBase {
            index: applied.index,
            term: applied.term,
            time: applied.time,
            next_revision: applied.revision + 1,
            conf,
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let conf = self.conf.clone().filter(|(_, conf)| !conf.is_empty());
        let (conf_index, conf) = conf.unwrap_or_default();
        let numbers = [
            self.index,
            self.term,
            self.time,
            self.next_revision,
            conf_index,
        ];
        let numbers = numbers.map(u64::to_le_bytes);
        [&[FORMAT_VERSION], numbers.as_flattened(), &conf].concat()
    }

    /// Returns `None` if `bytes` is malformed or has an unknown version.
    pub fn decode(bytes: &[u8]) -> Option<LogBase> {
        let (fixed, conf) = bytes.split_at_checked(FIXED_BYTES)?;
        let conf_index = u64_at(fixed, 33);
        let is_valid = fixed[0] == FORMAT_VERSION && (conf_index == 0 || !conf.is_empty());
        is_valid.then(|| LogBase {
            index: u64_at(fixed, 1),
            term: u64_at(fixed, 9),
            time: u64_at(fixed, 17),
            next_revision: u64_at(fixed, 25),
            conf: (!conf.is_empty()).then(|| (conf_index, conf.to_vec())),
        })
    }
}

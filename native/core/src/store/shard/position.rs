//! A group's position in its Raft log, with the clocks and the revision at that point.

use crate::store::RealTime;
use crate::store::expiry::clock::ExpiryClock;

/// A log index, and the encoded Raft configuration that starts there.
pub type IndexedConf = (u64, Vec<u8>);

/// How far a group has applied its log. `index`, `term` and `time` are those of the last record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppliedPosition {
    pub index: u64,
    pub term: u64,
    /// Log time, in ms.
    pub time: u64,
    pub real_time: RealTime,
    pub revision: u64,
    /// `None` until the log's first no-op entry, which carries the id, is applied.
    pub cluster_id: Option<[u8; 16]>,
}

impl AppliedPosition {
    #[inline]
    pub(in crate::store) fn clock(&self) -> ExpiryClock {
        ExpiryClock {
            log_time: self.time,
            downtime: self.real_time.downtime,
        }
    }

    /// Returns the field-wise maximum of two positions. A log that continues from it reuses no
    /// index, term or revision of either. The cluster id is that of `self`.
    pub fn max_with(self, other: AppliedPosition) -> AppliedPosition {
        AppliedPosition {
            index: self.index.max(other.index),
            term: self.term.max(other.term),
            time: self.time.max(other.time),
            real_time: RealTime {
                downtime: self.real_time.downtime.max(other.real_time.downtime),
                unix_time: self.real_time.unix_time.max(other.real_time.unix_time),
            },
            revision: self.revision.max(other.revision),
            cluster_id: self.cluster_id,
        }
    }
}

//! Accounts for the memory of the tail. A submission's buffer can hold records of many groups, so
//! the tail is evicted by whole buffers, oldest first.

use std::collections::VecDeque;
use std::sync::Arc;

/// The records of one submission, cached in memory. `last_serial` is the serial number of its last
/// record, and `groups` lists the groups that have records in it.
pub struct CachedBatch {
    pub wal_seq: u64,
    pub bytes: Arc<Vec<u8>>,
    pub last_serial: u64,
    pub groups: Vec<u32>,
}

impl CachedBatch {
    /// Returns the approximate memory of the batch. For a single small write, the bookkeeping is
    /// larger than the record.
    fn memory_bytes(&self) -> usize {
        /// This struct, its `Arc`, its list of groups, and the allocator's headers.
        const OVERHEAD_BYTES: usize = 144;
        self.bytes.capacity() + OVERHEAD_BYTES
    }
}

/// The buffers that the groups' cached records point into, oldest first, and their total memory.
#[derive(Default)]
pub struct BatchCache {
    batches: VecDeque<CachedBatch>,
    bytes: usize,
}

impl BatchCache {
    pub fn push(&mut self, batch: CachedBatch) {
        self.bytes += batch.memory_bytes();
        self.batches.push_back(batch);
    }

    /// Removes the oldest batch if it is durable and the cache is larger than `bytes_max`.
    pub fn pop_excess(&mut self, bytes_max: usize, durable_seq: u64) -> Option<CachedBatch> {
        if self.bytes <= bytes_max || self.batches.front()?.wal_seq > durable_seq {
            return None;
        }
        self.bytes -= self.batches[0].memory_bytes();
        self.batches.pop_front()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

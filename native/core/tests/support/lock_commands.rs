//! Commands on one distributed lock, which is stored under `LOCK_KEY`. Clients are identified by
//! name.

use eraft_core::command::{LockRequestId, kind};

use super::batches::{Batch, Command, GROUP};
use super::shards::{ShardedStore, StoreHelpers};

pub const LOCK_KEY: &[u8] = b"lock";
const LOCK_REQUEST_ID_BYTES: usize = size_of::<LockRequestId>();

impl ShardedStore {
    /// Returns the fencing token, or `None` if the client has to wait in the lock's queue.
    pub fn lock_with_ttl(&mut self, client: &str, ttl_ms: i64) -> Option<i64> {
        self.apply_lock_command(Command::new(kind::LOCK).operand(ttl_ms), client)
    }

    /// Returns the fencing token, or `None` if the client does not hold the lock.
    pub fn renew_with_ttl(&mut self, client: &str, ttl_ms: i64) -> Option<i64> {
        self.apply_lock_command(Command::new(kind::RENEW).operand(ttl_ms), client)
    }

    /// Returns true if the client held the lock.
    pub fn unlock(&mut self, client: &str) -> bool {
        self.apply_lock_command(Command::new(kind::UNLOCK), client)
            .is_some()
    }

    /// Returns the command's numeric result, or `None` if the client does not hold the lock.
    fn apply_lock_command(&mut self, command: Command, client: &str) -> Option<i64> {
        // The command must go to the Raft group (shard) that owns the key. In these tests, a shard
        // split always moves the key to the new group, which has the highest id. `groups` returns
        // the ids in ascending order, and is empty until the first log entry is applied.
        let newest_group = *self.store().groups().last().unwrap_or(&GROUP);
        // The store knows a holder or waiter by the fixed-size id of its lock request. Here each
        // client always uses the same id: its name, padded with spaces.
        let request_id = format!("{client:LOCK_REQUEST_ID_BYTES$}");
        let batch = Batch::new().command(command.key(LOCK_KEY).value(request_id.as_bytes()));
        let result = self.apply(newest_group, batch).results.remove(0);
        // A client that must wait is told from where to watch the change log for its turn.
        let must_wait = result.change_log_position.is_some();
        (!result.is_no_match && !must_wait).then_some(result.number)
    }
}

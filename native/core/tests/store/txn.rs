//! Tests the steps of a cross-shard transaction in the store: prepare, import, decide, resolve and
//! forget. Each step has its own kind of command. Times are in milliseconds.

use eraft_core::command::{flag, kind};
use eraft_core::store::{Deadlines, StoreError, is_valid_row};

use crate::support::batches::batch_status::{APPLIED, KEY_LOCKED};
use crate::support::batches::command_status::{self, OK};
use crate::support::batches::{Batch, Command, GROUP as PARTICIPANT, ScanRequest};
use crate::support::shards::{ShardedStore, StoreHelpers};

const COORDINATOR: u32 = 2;
/// A shard that some tests split off from the participant, at the key "b".
const CHILD: u32 = 3;

/// Identifies the keys that one prepare has locked. A read set starts with it.
struct LockId(Vec<u8>);
/// The coordinator's Raft term at the time of the prepare. All test logs start in term 1.
struct Term(i64);
/// The index of one chunk of a write set.
struct Chunk(i64);

/// The participant owns the keys below "m", including "a" and "c". The coordinator owns the rest.
fn two_shards() -> ShardedStore {
    let mut shards = ShardedStore::new();
    shards.apply(PARTICIPANT, Batch::new().put(b"a", b"1").put(b"c", b"1"));
    shards.split(PARTICIPANT, COORDINATOR, b"m");
    shards
}

fn increment(key: &[u8]) -> Batch {
    Batch::new().increment(key, 1)
}

impl ShardedStore {
    /// Returns the output of a step, or the `command_status` with which it was rejected.
    fn apply_step(&mut self, group: u32, command: Command) -> Result<Vec<u8>, u8> {
        let result = self
            .apply(group, Batch::new().command(command))
            .results
            .remove(0);
        (result.status == OK)
            .then_some(result.output)
            .ok_or(result.status)
    }

    /// Returns the read set.
    fn prepare(&mut self, keys: &[&str]) -> Result<Vec<u8>, u8> {
        const INCLUDE_VALUE_IN_READ_SET: u8 = 1;
        let mut requests = Vec::new();
        for key in keys {
            requests.push(INCLUDE_VALUE_IN_READ_SET);
            requests.extend((key.len() as u16).to_le_bytes());
            requests.extend(key.as_bytes());
        }
        // The command's key only selects the shard. Its value lists the keys to lock, and its
        // operand names the coordinator.
        let command = Command::new(kind::PREPARE)
            .key(keys[0].as_bytes())
            .value(&requests);
        self.apply_step(PARTICIPANT, command.operand(COORDINATOR.into()))
    }

    fn import(&mut self, read_set: &[u8], Term(term): Term) -> Result<(), u8> {
        let command = Command::new(kind::IMPORT).value(read_set).operand(term);
        self.apply_step(COORDINATOR, command).map(drop)
    }

    fn prepare_and_import(&mut self, keys: &[&str]) -> LockId {
        const LOCK_ID_BYTES: usize = 16;
        let read_set = self.prepare(keys).unwrap();
        self.raise_revision_to_highest(COORDINATOR);
        self.import(&read_set, Term(1)).unwrap();
        LockId(read_set[..LOCK_ID_BYTES].to_vec())
    }

    /// Executes `batch` on the coordinator's copies of the imported keys, and returns its status.
    fn execute_on_copies(&mut self, mut batch: Batch) -> u8 {
        for command_header in &mut batch.headers {
            command_header.set_flags(flag::CROSS_SHARD);
        }
        self.apply(COORDINATOR, batch).status
    }

    /// Fetches one chunk from the coordinator, and applies it to `group`. Unless a step was
    /// rejected, returns the end of `group`'s key range, which tells the caller
    /// where to continue if a split has moved some of the locked keys.
    fn decide_and_resolve(
        &mut self,
        lock: &LockId,
        Chunk(chunk): Chunk,
        group: u32,
    ) -> Result<Vec<u8>, u8> {
        let decide = Command::new(kind::DECIDE).value(&lock.0).operand(chunk);
        let writes = self.apply_step(COORDINATOR, decide)?;
        self.raise_revision_to_highest(group);
        let any_key_of_group = if group == CHILD { b"b" } else { b"a" };
        self.apply_step(
            group,
            Command::new(kind::RESOLVE)
                .key(any_key_of_group)
                .value(&writes),
        )
    }

    fn forget(&mut self, lock: &LockId) {
        self.apply_step(COORDINATOR, Command::new(kind::FORGET).value(&lock.0))
            .unwrap();
    }

    /// Makes `group` skip ahead to the highest revision of any shard. A leader does this before it
    /// writes keys that another shard wrote last, so that the revision of a key never falls.
    fn raise_revision_to_highest(&mut self, group: u32) {
        let revisions = self.logs.values().map(|log| log.builder.next_revision);
        self.log(group).builder.next_revision = revisions.max().unwrap();
    }

    /// Checks the encoding of all RocksDB rows, and makes the store reload its state from them.
    fn validate_and_restart(&mut self) {
        for group in self.store().groups() {
            for (key, value) in self.rows_of(group) {
                assert!(is_valid_row(&key, &value));
            }
        }
        self.flush();
        self.crash_and_replay(); // After the flush, no log entry is left to replay.
    }
}

#[test]
fn the_coordinator_cannot_write_a_key_that_it_has_not_imported() {
    // `KEY_LOCKED` means that the batch may not use the key. Either a transaction has locked the
    // key or, as here, a cross-shard batch lacks the lock.
    assert_eq!(two_shards().execute_on_copies(increment(b"a")), KEY_LOCKED);
}

#[test]
fn a_lock_blocks_other_access_to_its_keys_after_a_restart() {
    let mut shards = two_shards();
    shards.prepare_and_import(&["a", "c"]);
    shards.validate_and_restart();

    assert_eq!(shards.prepare(&["b", "c"]), Err(command_status::KEY_LOCKED));
    for batch in [
        Batch::new().put(b"a", b"x"),
        Batch::new().delete_range(b"b", b"d"),
    ] {
        assert_eq!(shards.apply(PARTICIPANT, batch).status, KEY_LOCKED);
    }
    let scan_error = |first: &str, end: &str| {
        let scan = ScanRequest {
            first: first.into(),
            end: end.into(),
            ..ScanRequest::default()
        };
        shards.scan_group(PARTICIPANT, &scan).err()
    };
    assert_eq!(scan_error("b", "c"), None, "the end is exclusive");
    assert_eq!(scan_error("b", "d"), Some(StoreError::KeyLocked));
}

#[test]
fn a_transaction_completes_across_restarts_and_a_split_of_the_participant() {
    let mut shards = two_shards();
    let lock = &shards.prepare_and_import(&["a", "c"]);
    shards.validate_and_restart();
    for key in [b"a", b"c", b"c"] {
        assert_eq!(shards.execute_on_copies(increment(key)), APPLIED);
        shards.validate_and_restart();
    }

    shards.split(PARTICIPANT, CHILD, b"b");
    let end_of_participant_range = shards.decide_and_resolve(lock, Chunk(0), PARTICIPANT);
    assert_eq!(end_of_participant_range.unwrap(), b"b");
    shards.validate_and_restart();
    // The coordinator has decided, but the child has not resolved yet, so neither may use "c".
    assert_eq!(shards.execute_on_copies(increment(b"c")), KEY_LOCKED);
    assert_eq!(shards.read(CHILD, &[b"c"]), Err(StoreError::KeyLocked));

    shards.decide_and_resolve(lock, Chunk(0), CHILD).unwrap();
    shards.forget(lock);
    shards.validate_and_restart();
    assert_eq!(shards.value(PARTICIPANT, b"a").unwrap(), b"2");
    assert_eq!(shards.value(CHILD, b"c").unwrap(), b"3");
    for group in [PARTICIPANT, COORDINATOR, CHILD] {
        assert!(shards.store().txn_locks(group).is_empty());
    }
}

#[test]
fn an_import_requires_the_current_term_and_a_later_revision() {
    let mut shards = two_shards();
    // The prepare takes a revision of the participant, which puts it ahead of the coordinator.
    let read_set = &shards.prepare(&["a"]).unwrap();
    assert_eq!(
        shards.import(read_set, Term(1)),
        Err(command_status::REVISION_BEHIND)
    );

    shards.raise_revision_to_highest(COORDINATOR);
    shards.log(COORDINATOR).builder.term = 2;
    assert_eq!(
        shards.import(read_set, Term(1)),
        Err(command_status::STALE_TERM)
    );
    assert_eq!(shards.import(read_set, Term(2)), Ok(()));
    assert_eq!(
        shards.import(read_set, Term(2)),
        Err(command_status::WRONG_LOCK)
    );
}

/// A watcher reads the stream of changes to a shard's keys.
#[test]
fn watchers_see_each_change_once_despite_repeated_or_reordered_resolves() {
    let mut shards = two_shards();
    let mut watcher = shards.watch_from_now(PARTICIPANT);
    let lock = &shards.prepare_and_import(&["a"]);
    // A chunk holds about 1 MiB, so each of the two writes needs its own chunk.
    let value = "x".repeat(600_000);
    shards.execute_on_copies(Batch::new().put(b"a", value.as_bytes()));
    shards.execute_on_copies(Batch::new().append_to_value(b"a", b"y"));

    let mut resolve = |chunk| shards.decide_and_resolve(lock, chunk, PARTICIPANT);
    assert_eq!(resolve(Chunk(1)), Err(command_status::CHUNK_OUT_OF_ORDER));
    // A repeated chunk is accepted, but has no effect.
    for chunk in [Chunk(0), Chunk(0), Chunk(1), Chunk(0)] {
        resolve(chunk).unwrap();
    }
    let changes = watcher.next_changes(&shards).unwrap();
    // `assert_eq!` would print megabytes on failure.
    assert!(changes == [format!("put a={value}"), format!("put a={value}y")]);
}

#[test]
fn keys_expire_by_the_participants_clock_and_not_while_locked() {
    let mut shards = two_shards();
    shards.advance_time(COORDINATOR, 1_000); // Each shard has its own clock.
    let puts = Batch::new()
        .put_with_ttl(b"a", b"1", 100)
        .put_with_ttl(b"b", b"1", 10);
    shards.apply(PARTICIPANT, puts);
    let mut watcher = shards.watch_from_now(PARTICIPANT);
    let lock = &shards.prepare_and_import(&["a", "b", "c"]);
    shards.execute_on_copies(increment(b"a"));
    shards.execute_on_copies(Batch::new().put_with_ttl(b"c", b"new", 200));
    // By the participant's clock, "b" expires at time 10, "a" at 100 (an increment keeps the TTL),
    // and "c" at 200.
    //
    // At time 50, "b" has expired but is locked, so the store postpones its deletion by 250 ms.
    let mut now = 50;
    shards.advance_time(PARTICIPANT, now);
    shards.delete_expired_keys(PARTICIPANT);
    shards
        .decide_and_resolve(lock, Chunk(0), PARTICIPANT)
        .unwrap();

    let mut changes_until = |time| {
        shards.advance_time(PARTICIPANT, time - now);
        now = time;
        shards.delete_expired_keys(PARTICIPANT);
        watcher.next_changes(&shards).unwrap()
    };
    assert_eq!(changes_until(80), ["put a=2", "put c=new"]);
    assert_eq!(changes_until(110), ["delete a"]);
    assert_eq!(changes_until(210), ["delete c"]);
    assert_eq!(changes_until(310), ["delete b"]);
}

/// Merges shards into the participant, as the restore of a backup does. Each source names a shard,
/// and the store to take it from. Keys with a TTL keep their expiry times.
fn merge(sources: &[(u32, &ShardedStore)]) -> ShardedStore {
    ShardedStore::merge(sources, Deadlines::Absolute)
}

#[test]
fn merging_shards_keeps_unresolved_transaction_writes() {
    let mut shards = two_shards();
    shards.prepare_and_import(&["a"]);
    shards.execute_on_copies(increment(b"a"));
    let merged = merge(&[(PARTICIPANT, &shards), (COORDINATOR, &shards)]);
    assert_eq!(merged.value(PARTICIPANT, b"a").unwrap(), b"2");
}

/// An unsafe recovery may take each shard from a different node. Here the participant comes from a
/// node that has not applied the split, and so still has a lock on the child's key "c".
#[test]
fn merging_a_lagging_shard_does_not_overwrite_keys_of_its_split_child() {
    let start_transaction = |shards: &mut ShardedStore| {
        let lock = shards.prepare_and_import(&["a", "c"]);
        shards.execute_on_copies(increment(b"a"));
        shards.execute_on_copies(increment(b"c"));
        lock
    };
    let (mut lagging, mut ahead) = (two_shards(), two_shards());
    start_transaction(&mut lagging);
    let lock = &start_transaction(&mut ahead);
    ahead.split(PARTICIPANT, CHILD, b"b");
    ahead
        .decide_and_resolve(lock, Chunk(0), PARTICIPANT)
        .unwrap();
    ahead.decide_and_resolve(lock, Chunk(0), CHILD).unwrap();
    ahead.apply(
        CHILD,
        Batch::new()
            .put(b"c", b"newer")
            .put_with_ttl(b"d", b"1", 100),
    );
    // "d" expires by the child's clock. The lagging shard's older clock must not bring it back.
    ahead.advance_time(CHILD, 200);

    let merged = merge(&[
        (PARTICIPANT, &lagging),
        (CHILD, &ahead),
        (COORDINATOR, &lagging),
    ]);
    assert_eq!(merged.value(PARTICIPANT, b"a").unwrap(), b"2");
    assert_eq!(merged.value(PARTICIPANT, b"c").unwrap(), b"newer");
    assert_eq!(merged.value(PARTICIPANT, b"d"), None);
}

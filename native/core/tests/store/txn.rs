//! The steps of a cross-shard transaction in the store:
//!
//! 1. Prepare: the *participant* shard locks its keys and returns their values, the read set.
//! 2. Import: the *coordinator* shard copies the read set, and executes commands on the copies.
//! 3. Decide: the coordinator returns the resulting write set, in chunks.
//! 4. Resolve: the participant applies the write set and unlocks the keys.
//! 5. Forget: the coordinator deletes its record of the transaction.

use eraft_core::command::flag::CROSS_SHARD;
use eraft_core::command::kind::{APPEND, DECIDE, FORGET, IMPORT, INCREMENT, PREPARE, PUT, RESOLVE};
use eraft_core::store::Deadlines;
use eraft_core::store::{Store, StoreError};

use crate::support::batches::{Batch, GROUP as PARTICIPANT, ScanRequest};
use crate::support::shards::ShardedStore;
use crate::support::time_and_watch::Watcher;

const COORDINATOR: u32 = 2;
/// The status of a batch that must wait for a transaction's lock. Status 0 means success.
const STATUS_BLOCKED: u8 = 6;

fn two_shards() -> ShardedStore {
    let mut shards = ShardedStore::new();
    shards.apply_one(PARTICIPANT, Batch::new().put(b"a", b"1").put(b"c", b"1"));
    shards.split(PARTICIPANT, COORDINATOR, b"m");
    shards
}

impl ShardedStore {
    /// Applies one transaction step and returns its payload, or `None` if the step was rejected.
    /// `number` is the coordinator's group id for a prepare, its Raft term for an import, and a
    /// chunk index for a decide. The other steps take 0.
    fn txn_step(
        &mut self,
        group: u32,
        kind: u8,
        key: &[u8],
        value: &[u8],
        number: i64,
    ) -> Option<Vec<u8>> {
        self.apply_one(
            group,
            Batch::new().command(
                kind, /* flags */ 0, /* subcommands */ 0, key, value, number,
            ),
        )
        .results
        .remove(0)
        .entry?
        .value
    }

    /// Raises the group's next revision to the highest of all groups, as a leader does before an
    /// import or a resolve. Each command takes the next revision of its group, and a key's revision
    /// must keep growing when another group writes it.
    fn raise_revision(&mut self, group: u32) {
        let highest = self
            .logs
            .values()
            .map(|group_log| group_log.builder.next_revision)
            .max()
            .unwrap();
        self.logs.get_mut(&group).unwrap().builder.next_revision = highest;
    }

    /// Locks keys on the participant and returns the read set. Each byte of `keys` is one key.
    fn prepare(&mut self, keys: &[u8]) -> Option<Vec<u8>> {
        // One request per key: a flag that asks for its value (1), its length (u16), and the key.
        let lock_requests: Vec<u8> = keys.iter().flat_map(|key| [1, 1, 0, *key]).collect();
        self.txn_step(
            PARTICIPANT,
            PREPARE,
            &keys[..1],
            &lock_requests,
            COORDINATOR.into(),
        )
    }

    /// Prepares the keys and imports them on the coordinator. Returns the lock id.
    fn prepare_and_import(&mut self, keys: &[u8]) -> Vec<u8> {
        let payload = self.prepare(keys).unwrap();
        self.raise_revision(COORDINATOR);
        self.txn_step(COORDINATOR, IMPORT, b"", &payload, /* term */ 1)
            .unwrap();
        // A read set starts with the 16-byte lock id.
        payload[..16].to_vec()
    }

    /// Executes a command on the coordinator's copy of `key`, and returns the batch status.
    /// `number` is the amount of an increment, or the TTL of a put in ms.
    fn cross_shard_command(&mut self, kind: u8, key: &[u8], value: &[u8], number: i64) -> u8 {
        self.apply_one(
            COORDINATOR,
            Batch::new().command(
                kind,
                CROSS_SHARD,
                /* subcommands */ 0,
                key,
                value,
                number,
            ),
        )
        .status
    }

    /// Fetches chunk `chunk_index` of the write set from the coordinator, and resolves it on
    /// `group`. `key` must be in that group's range. Returns the payload of the resolve step, or
    /// `None` if a step was rejected.
    fn decide_and_resolve(
        &mut self,
        lock_id: &[u8],
        chunk_index: i64,
        group: u32,
        key: &[u8],
    ) -> Option<Vec<u8>> {
        let payload = self.txn_step(COORDINATOR, DECIDE, b"", lock_id, chunk_index)?;
        self.raise_revision(group);
        self.txn_step(group, RESOLVE, key, &payload, 0)
    }

    /// Checks that every RocksDB row would be accepted in a Raft snapshot. Then flushes and
    /// restarts, so that the state is reloaded from the rows.
    fn reopen(&mut self) {
        for group in self.store().groups() {
            let mut export = self.store().export(group).unwrap();
            // The callback answers "stop here?", so it stops at the first invalid row. `visit_rows`
            // answers "reached the end?", which is true only if every row is valid.
            assert!(
                export
                    .visit_rows(&mut |key, value| !Store::is_valid_row(key, value))
                    .unwrap()
            );
        }
        self.store().flush().unwrap();
        self.crash();
    }
}

#[test]
fn a_locked_key_is_writable_only_on_the_coordinator_across_restarts_and_splits() {
    let shards = &mut two_shards();
    assert_eq!(
        shards.cross_shard_command(INCREMENT, b"a", b"", 1),
        STATUS_BLOCKED
    );
    let lock_id = &shards.prepare_and_import(b"ac");
    shards.reopen();
    assert_eq!(shards.prepare(b"bc"), None);
    for batch in [
        Batch::new().put(b"a", b"x"),
        Batch::new().delete_range(
            b"b", b"d", /* no limit */ -1, /* from_end */ false,
        ),
    ] {
        assert_eq!(shards.apply_one(PARTICIPANT, batch).status, STATUS_BLOCKED);
    }
    let scan = |end: &[u8]| ScanRequest {
        first: b"b".into(),
        end: end.into(),
        ..ScanRequest::default()
    };
    assert_eq!(
        [b"c", b"d"].map(|end| shards.scan(PARTICIPANT, &scan(end)).err()),
        [None, Some(StoreError::KeyLocked)]
    );
    for key in [b"a", b"c", b"c"] {
        assert_eq!(shards.cross_shard_command(INCREMENT, key, b"", 1), 0);
        shards.reopen();
    }
    // One lock covers "a" and "c". The split at "b" moves "c" to group 3. The participant resolves
    // its own part and returns "b", where the next group's range starts.
    shards.split(PARTICIPANT, 3, b"b");
    assert_eq!(
        shards
            .decide_and_resolve(lock_id, /* chunk_index */ 0, PARTICIPANT, b"a")
            .unwrap(),
        b"b"
    );
    shards.reopen();
    assert_eq!(
        shards.cross_shard_command(INCREMENT, b"c", b"", 1),
        STATUS_BLOCKED
    );
    assert_eq!(shards.read(3, &[b"c"]), Err(StoreError::KeyLocked));
    shards.decide_and_resolve(lock_id, /* chunk_index */ 0, 3, b"b");
    shards.txn_step(COORDINATOR, FORGET, b"", lock_id, 0);
    shards.reopen();
    assert_eq!(
        [
            shards.value(PARTICIPANT, b"a").unwrap(),
            shards.value(3, b"c").unwrap()
        ],
        [b"2", b"3"]
    );
    assert!((1..=3).all(|group| shards.store().txn_locks(group).is_empty()));
}

#[test]
fn an_import_requires_the_current_term_and_a_later_revision() {
    let shards = &mut two_shards();
    let payload = &shards.prepare(b"a").unwrap();
    // Rejected, because the coordinator's revision is not yet above that of the prepare. Even a
    // rejected command takes a revision, which is enough for the next attempts.
    assert_eq!(
        shards.txn_step(COORDINATOR, IMPORT, b"", payload, /* term */ 1),
        None
    );
    shards.logs.get_mut(&COORDINATOR).unwrap().builder.term = 2;
    assert_eq!(
        [1, 2].map(|term| shards
            .txn_step(COORDINATOR, IMPORT, b"", payload, term)
            .is_some()),
        [false, true]
    );
}

#[test]
fn watchers_see_each_change_once_despite_repeated_or_reordered_resolves() {
    let shards = &mut two_shards();
    // `retain_changes` turns on the group's change log and returns its current end, where the
    // watcher starts. The log covers all keys: a command needs a key, but any of the group's will
    // do.
    let mut watcher = Watcher {
        position: shards.retain_changes(PARTICIPANT, b"a"),
        ..Watcher::default()
    };
    let lock_id = &shards.prepare_and_import(b"a");
    shards.cross_shard_command(PUT, b"a", &[b'x'; 600_000], 0);
    shards.cross_shard_command(APPEND, b"a", b"y", 0);
    assert_eq!(
        // The write set has two chunks. Chunk 1 is rejected before chunk 0, and repeats are
        // harmless.
        [1, 0, 0, 1, 0].map(|chunk_index| shards
            .decide_and_resolve(lock_id, chunk_index, PARTICIPANT, b"a")
            .is_some()),
        [false, true, true, true, true]
    );
    let changes = watcher
        .next_page(shards.store(), PARTICIPANT, /* page_bytes */ 3_000_000)
        .unwrap();
    assert_eq!(
        // Each change is "put a=" followed by the value.
        changes.iter().map(String::len).collect::<Vec<_>>(),
        [600_006, 600_007]
    );
}

/// Log time is a clock that each group stores in its own Raft log.
#[test]
fn keys_expire_by_the_participants_log_time_and_not_while_locked() {
    let shards = &mut two_shards();
    shards.advance_time(COORDINATOR, 1_000);
    shards.apply_one(
        PARTICIPANT,
        Batch::new()
            .put_with_ttl(b"a", b"1", 100)
            .put_with_ttl(b"b", b"1", 10),
    );
    // Watches all of the participant's keys from now on.
    let mut watcher = Watcher {
        position: shards.retain_changes(PARTICIPANT, b"a"),
        ..Watcher::default()
    };
    let lock_id = &shards.prepare_and_import(b"abc");
    shards.cross_shard_command(INCREMENT, b"a", b"", 1);
    shards.cross_shard_command(PUT, b"c", b"new", 200);
    shards.advance_time(PARTICIPANT, 50);
    shards.expire_due_keys(PARTICIPANT);
    shards.decide_and_resolve(lock_id, /* chunk_index */ 0, PARTICIPANT, b"a");
    // "b" was due while it was locked. The store retries such an expiry after 250 ms, so "b" is
    // deleted last.
    let changes_after = |ms| {
        shards.advance_time(PARTICIPANT, ms);
        shards.expire_due_keys(PARTICIPANT);
        watcher
            .next_page(shards.store(), PARTICIPANT, /* page_bytes */ 1_000)
            .unwrap()
            .join(", ")
    };
    assert_eq!(
        // Each number is a further step in ms.
        [30, 30, 100, 100].map(changes_after),
        ["put a=2, put c=new", "delete a=", "delete c=", "delete b="]
    );
}

/// Merges groups into one, as the restore of a backup does. Each element of `groups` is a group id
/// and the store from which to take that group. They must be in key order.
pub fn merge(groups: &[(u32, &ShardedStore)], deadlines: Deadlines) -> ShardedStore {
    let merged = ShardedStore::new();
    // A staged state is a set of RocksDB key prefixes whose rows readers cannot see yet. `target`
    // will become the state of the merged group.
    let (store, target) = (merged.store(), merged.store().create_staged_state());
    for &(group, shards) in groups {
        let mut export = shards.store().export(group).unwrap();
        // The merged group inherits the client sessions, which deduplicate retries, of one group
        // only.
        let keeps_sessions = group == PARTICIPANT;
        // `staged` receives this group's rows. It has the same prefix for client keys as `target`,
        // so those land in `target` too. The sessions do so only with `keeps_sessions`.
        let staged = store
            .stage_shard_for_merge(&target, export.key_range(), keeps_sessions)
            .unwrap();
        // Copies every row. The callback answers "stop here?", so only an error stops the copy.
        export
            .visit_rows(&mut |key, value| {
                store
                    .add_rows(&staged, &mut [(key, value)].into_iter())
                    .is_err()
            })
            .unwrap();
        // Restores the group by itself first, so that `merge_shards` can find its transactions.
        store
            .install_state(
                group,
                &staged,
                export.key_range().clone(),
                export.applied(),
                /* Raft log metadata, unused here */ &[],
            )
            .unwrap();
    }
    store.merge_shards(PARTICIPANT, &target, deadlines).unwrap();
    merged
}

#[test]
fn merging_groups_keeps_unresolved_transaction_writes() {
    let shards = &mut two_shards();
    shards.prepare_and_import(b"a");
    shards.cross_shard_command(INCREMENT, b"a", b"", 1);
    let merged = merge(
        &[(PARTICIPANT, shards), (COORDINATOR, shards)],
        Deadlines::Absolute,
    );
    assert_eq!(merged.value(PARTICIPANT, b"a").unwrap(), b"2");
}

#[test]
fn merging_a_lagging_group_does_not_overwrite_keys_of_its_split_child() {
    // Two copies of the same state. Only `ahead` goes on to split and to resolve the transaction.
    let [(lagging, _), (mut ahead, lock_id)] = [two_shards(), two_shards()].map(|mut shards| {
        let lock_id = shards.prepare_and_import(b"ac");
        shards.cross_shard_command(INCREMENT, b"a", b"", 1);
        shards.cross_shard_command(INCREMENT, b"c", b"", 1);
        (shards, lock_id)
    });
    ahead.split(PARTICIPANT, 3, b"b");
    ahead.decide_and_resolve(&lock_id, /* chunk_index */ 0, PARTICIPANT, b"a");
    ahead.decide_and_resolve(&lock_id, /* chunk_index */ 0, 3, b"b");
    ahead.apply_one(
        3,
        Batch::new()
            .put(b"c", b"newer")
            .put_with_ttl(b"d", b"1", 100),
    );
    ahead.advance_time(3, 200);
    let merged = merge(
        &[
            (PARTICIPANT, &lagging),
            (3, &ahead),
            (COORDINATOR, &lagging),
        ],
        Deadlines::Absolute,
    );
    assert_eq!(merged.value(PARTICIPANT, b"a").unwrap(), b"2");
    assert_eq!(merged.value(PARTICIPANT, b"c").unwrap(), b"newer");
    assert_eq!(merged.value(PARTICIPANT, b"d"), None);
}

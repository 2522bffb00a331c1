//! Cross-shard transactions, by two-phase commit. Each step is a command in the log of the
//! coordinator or of a participant:
//!
//! ```text
//! participant   prepare ─┐                                          ┌─ resolve ─┐
//! coordinator            └─ import ── cross-shard batches ── decide ┘           └─ forget
//!
//! prepare   locks the keys and returns their values, the read set
//! fetch     returns more pages of a locked collection, if they did not fit into the read set
//! import    stores the lock with its read set, so that commands can use the keys as if local
//! decide    stops commands from using the keys, and returns their writes, the write set
//! resolve   applies one chunk of the write set; the last chunk unlocks the keys
//! forget    deletes the coordinator's copy of the lock
//! ```
//! A *cross-shard batch* is a batch of client commands that may use the imported keys. Participants
//! do not vote on the outcome: an aborted transaction just has an empty write set.
//!
//! `participant` and `coordinator` implement these steps, `cross_shard` executes the batches of
//! client commands, `lock_table` holds a group's locks, and `payload` encodes read sets and write
//! sets. `range_condition` extends the protocol to key ranges. `ts/kv/txn` proposes each step to
//! the right group.
//!
//! SAFETY: only one group controls a key at a time.
//! Claim:   at any moment at most one group reads or writes a key, and that group has its latest
//!          value.
//! Why:     from prepare until the last resolve, the participant rejects every command on the key.
//!          The coordinator uses the key from import until decide, and reveals the write set only
//!          after that. A cross-shard batch therefore takes effect at its position in the
//!          coordinator's log, like any other batch.
//! Assumes: a lock is never imported after its decide. (Deciding a lock that was not imported
//!          aborts the transaction and releases the keys.) A lock is forgotten only after all its
//!          keys are resolved. See ts/kv/txn/protocol.ts.
//! Tested:  tests/store/txn.rs; test/unit/scenarios/shards/transactions.test.ts

pub(super) mod coordinator;
pub(super) mod cross_shard;
pub(super) mod lock_table;
pub(super) mod participant;
pub(super) mod payload;
pub(super) mod pinned;
pub(super) mod range_condition;

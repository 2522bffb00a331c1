//! Proptest strategies for scans and for batches of key-value commands.

use proptest::prelude::*;

use super::batches::{Batch, ScanRequest};

type Key = Vec<u8>;
type Value = Vec<u8>;

/// Describes a batch in relative terms, because session ids and sequence numbers are known only
/// when the test runs.
#[derive(Clone, Debug)]
pub enum BatchSpec {
    OpenSession,
    Commands {
        /// Selects a session: 0 is the newest, 1 the one before it, and so on. `None` uses none.
        session: Option<usize>,
        /// Added to the session's next sequence number: negative for a retry, positive for a gap.
        sequence_offset: i64,
        /// How many of the session's preceding batches the client still awaits a reply to.
        unacknowledged: u64,
        commands: Vec<CommandSpec>,
    },
}

/// One command of a batch.
#[derive(Clone, Debug)]
pub enum CommandSpec {
    Put(Key, Value),
    PutReturningPrevious(Key, Value),
    AppendToValue(Key, Value),
    Delete(Key),
    DeleteReturningPrevious(Key),
    Increment(Key, i64),
    /// Deletes the keys in `first..end`.
    DeleteRange {
        first: Key,
        end: Key,
        /// The most keys to delete.
        limit: Option<i64>,
        /// Starts at the end of the range. This matters only with a limit.
        highest_first: bool,
    },
    /// Runs the commands if all conditions hold.
    Transaction(Vec<Condition>, Vec<CommandSpec>),
}

#[derive(Clone, Debug)]
pub enum Condition {
    /// Holds if the key was last written at this revision. Revisions count commands from 1, and an
    /// absent key has revision 0.
    RevisionIs(Key, u64),
    ValueIs(Key, Value),
    Exists(Key),
    Absent(Key),
}

/// Includes the highest byte, to produce keys at the upper end of the key space.
const KEY_ALPHABET: &[u8] = b"ab\xff";

/// Keys come from a small set, so that commands often touch the same key.
pub fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(KEY_ALPHABET), 1..3)
}

/// One end of a key range. Empty means unbounded.
pub fn range_bound() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(KEY_ALPHABET), 0..3)
}

pub fn value() -> impl Strategy<Value = Vec<u8>> {
    // `Increment` rejects "", "01" and "text" as non-numbers. The long number is one below the
    // largest result that it allows.
    const VALUES: &[&str] = &["", "0", "7", "-3", "9007199254740990", "01", "text"];
    prop_oneof![
        12 => prop::sample::select(VALUES).prop_map(|text| text.as_bytes().to_vec()),
        // The store keeps a value of this size apart from its key.
        1 => Just(vec![b'L'; 16 * 1024]),
    ]
}

/// A command that may also appear inside a transaction.
pub fn single_key_write() -> impl Strategy<Value = CommandSpec> {
    prop_oneof![
        4 => (key(), value()).prop_map(|(key, value)| CommandSpec::Put(key, value)),
        2 => (key(), value()).prop_map(|(key, value)| CommandSpec::AppendToValue(key, value)),
        2 => key().prop_map(CommandSpec::Delete),
        2 => (key(), -5i64..5).prop_map(|(key, by)| CommandSpec::Increment(key, by)),
    ]
}

pub fn condition() -> impl Strategy<Value = Condition> {
    // Low revisions have a chance to match in a short test.
    prop_oneof![
        (key(), 0u64..40).prop_map(|(key, revision)| Condition::RevisionIs(key, revision)),
        (key(), value()).prop_map(|(key, value)| Condition::ValueIs(key, value)),
        key().prop_map(Condition::Exists),
        key().prop_map(Condition::Absent),
    ]
}

fn range_deletion() -> impl Strategy<Value = CommandSpec> {
    let limit = prop::option::weighted(0.8, 0i64..4);
    (range_bound(), range_bound(), limit, any::<bool>()).prop_map(
        |(first, end, limit, highest_first)| CommandSpec::DeleteRange {
            first,
            end,
            limit,
            highest_first,
        },
    )
}

fn transaction() -> impl Strategy<Value = CommandSpec> {
    let conditions = prop::collection::vec(condition(), 0..2);
    let writes = prop::collection::vec(single_key_write(), 1..4);
    (conditions, writes)
        .prop_map(|(conditions, writes)| CommandSpec::Transaction(conditions, writes))
}

fn any_command() -> impl Strategy<Value = CommandSpec> {
    prop_oneof![
        8 => single_key_write(),
        1 => (key(), value())
            .prop_map(|(key, value)| CommandSpec::PutReturningPrevious(key, value)),
        1 => key().prop_map(CommandSpec::DeleteReturningPrevious),
        1 => range_deletion(),
        3 => transaction(),
    ]
}

pub fn batch_spec() -> impl Strategy<Value = BatchSpec> {
    let session = prop::option::weighted(0.7, 0usize..5);
    let sequence_offset = prop_oneof![8 => Just(0i64), 3 => -3i64..0, 1 => Just(1i64)];
    let unacknowledged = 0u64..4;
    let commands = prop::collection::vec(any_command(), 1..6);
    let with_commands = (session, sequence_offset, unacknowledged, commands).prop_map(
        |(session, sequence_offset, unacknowledged, commands)| BatchSpec::Commands {
            session,
            sequence_offset,
            unacknowledged,
            commands,
        },
    );
    prop_oneof![1 => Just(BatchSpec::OpenSession), 6 => with_commands]
}

pub fn scan() -> impl Strategy<Value = ScanRequest> {
    let (reverse, keys_only, limit) = (any::<bool>(), any::<bool>(), 1u32..5);
    (range_bound(), range_bound(), reverse, keys_only, limit).prop_map(
        |(first, end, reverse, keys_only, limit)| ScanRequest {
            first,
            end,
            reverse,
            keys_only,
            limit,
            ..ScanRequest::default()
        },
    )
}

pub fn add_command(batch: Batch, command_spec: &CommandSpec) -> Batch {
    match command_spec {
        CommandSpec::Put(key, value) => batch.put(key, value),
        CommandSpec::PutReturningPrevious(key, value) => batch.put_returning_previous(key, value),
        CommandSpec::AppendToValue(key, value) => batch.append_to_value(key, value),
        CommandSpec::Delete(key) => batch.delete(key),
        CommandSpec::DeleteReturningPrevious(key) => batch.delete_returning_previous(key),
        CommandSpec::Increment(key, by) => batch.increment(key, *by),
        CommandSpec::DeleteRange {
            first,
            end,
            limit,
            highest_first,
        } => {
            let batch = batch.delete_range(first, end);
            // `Batch::limit` and `Batch::highest_first` modify the command that was just added.
            match *limit {
                Some(limit) if *highest_first => batch.limit(limit).highest_first(),
                Some(limit) => batch.limit(limit),
                None => batch,
            }
        }
        CommandSpec::Transaction(conditions, writes) => batch.transaction(|body: Batch| {
            let body = conditions.iter().fold(body, add_condition);
            writes.iter().fold(body, add_command)
        }),
    }
}

fn add_condition(batch: Batch, condition: &Condition) -> Batch {
    match condition {
        Condition::RevisionIs(key, revision) => batch.if_revision_is(key, *revision),
        Condition::ValueIs(key, value) => batch.if_value_is(key, value),
        Condition::Exists(key) => batch.if_exists(key),
        Condition::Absent(key) => batch.if_absent(key),
    }
}

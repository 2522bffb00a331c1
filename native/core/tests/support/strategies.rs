//! Proptest strategies for scans and for batches with every kind of command.

use proptest::prelude::*;

use super::batches::{Batch, ScanRequest};

#[derive(Clone, Debug)]
pub enum BatchSpec {
    /// Registers a client session, which numbers its batches so that a retry is applied only once.
    Register,
    Commands {
        /// Selects one of the registered sessions.
        session: Option<usize>,
        /// Added to the session's next sequence number: negative for a retry, positive for a gap.
        sequence_offset: i64,
        /// The number of preceding batches whose replies the client has not acknowledged yet.
        unacknowledged: u64,
        commands: Vec<CommandSpec>,
    },
}

/// One command of a batch.
#[derive(Clone, Debug)]
pub enum CommandSpec {
    /// Key, value, and whether to return the previous value.
    Put(Vec<u8>, Vec<u8>, bool),
    Append(Vec<u8>, Vec<u8>),
    /// Key, and whether to return the previous value.
    Delete(Vec<u8>, bool),
    Increment(Vec<u8>, i64),
    /// First key, exclusive end, maximum number of keys (-1 for no limit), and whether to delete
    /// from the end of the range.
    DeleteRange(Vec<u8>, Vec<u8>, i64, bool),
    /// Runs the commands if all conditions hold.
    Transact(Vec<Condition>, Vec<CommandSpec>),
}

#[derive(Clone, Debug)]
pub enum Condition {
    /// The key was last written by the command with this revision (sequential number).
    RevisionIs(Vec<u8>, u64),
    ValueIs(Vec<u8>, Vec<u8>),
    Exists(Vec<u8>),
    Absent(Vec<u8>),
}

/// Keys come from a small set, so that commands often touch the same key.
pub fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(&[b'a', b'b', 0xff][..]), 1..3)
}

/// One end of a key range. Empty means unbounded.
pub fn range_bound() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(&[b'a', b'b', 0xff][..]), 0..3)
}

pub fn value() -> impl Strategy<Value = Vec<u8>> {
    prop::sample::select(VALUES).prop_map(|text| text.as_bytes().to_vec())
}

/// A command that may also appear inside a transaction.
pub fn simple_command() -> impl Strategy<Value = CommandSpec> {
    prop_oneof![
        4 => (key(), value()).prop_map(|(key, value)| CommandSpec::Put(key, value, /* return previous value */ false)),
        2 => (key(), value()).prop_map(|(key, value)| CommandSpec::Append(key, value)),
        2 => key().prop_map(|key| CommandSpec::Delete(key, false)),
        2 => (key(), -5i64..5).prop_map(|(key, by)| CommandSpec::Increment(key, by)),
    ]
}

pub fn condition() -> impl Strategy<Value = Condition> {
    prop_oneof![
        (key(), 0u64..40).prop_map(|(key, revision)| Condition::RevisionIs(key, revision)),
        (key(), value()).prop_map(|(key, value)| Condition::ValueIs(key, value)),
        key().prop_map(Condition::Exists),
        key().prop_map(Condition::Absent),
    ]
}

/// Any command.
pub fn command_spec() -> impl Strategy<Value = CommandSpec> {
    let transaction_parts = (
        prop::collection::vec(condition(), 0..2),
        prop::collection::vec(simple_command(), 1..4),
    );
    prop_oneof![
        8 => simple_command(),
        1 => (key(), value()).prop_map(|(key, value)| CommandSpec::Put(key, value, true)),
        1 => key().prop_map(|key| CommandSpec::Delete(key, true)),
        1 => (range_bound(), range_bound(), -1i64..4, any::<bool>()).prop_map(|(first, end, limit, from_end)| {
            // The direction matters only if there is a limit.
            CommandSpec::DeleteRange(first, end, limit, from_end && limit >= 0)
        }),
        3 => transaction_parts.prop_map(|(conditions, operations)| CommandSpec::Transact(conditions, operations)),
    ]
}

pub fn batch_spec() -> impl Strategy<Value = BatchSpec> {
    let commands = prop::collection::vec(command_spec(), 1..6);
    let fields = (
        prop::option::weighted(0.7, 0usize..5),
        prop_oneof![8 => Just(0i64), 3 => -3i64..0, 1 => Just(1i64)],
        0u64..4,
        commands,
    );
    prop_oneof![
        1 => Just(BatchSpec::Register),
        6 => fields.prop_map(|(session, sequence_offset, unacknowledged, commands)| BatchSpec::Commands { session, sequence_offset, unacknowledged, commands }),
    ]
}

pub fn scan() -> impl Strategy<Value = ScanRequest> {
    (
        range_bound(),
        range_bound(),
        any::<bool>(),
        any::<bool>(),
        1u32..5,
    )
        .prop_map(|(first, end, reverse, keys_only, limit)| ScanRequest {
            first,
            end,
            reverse,
            keys_only,
            limit,
            ..ScanRequest::default()
        })
}

pub fn add_command(batch: Batch, command_spec: &CommandSpec) -> Batch {
    match command_spec {
        CommandSpec::Put(key, value, false) => batch.put(key, value),
        CommandSpec::Put(key, value, true) => batch.put_previous(key, value),
        CommandSpec::Append(key, value) => batch.append(key, value),
        CommandSpec::Delete(key, false) => batch.delete(key),
        CommandSpec::Delete(key, true) => batch.delete_previous(key),
        CommandSpec::Increment(key, by) => batch.increment(key, *by),
        CommandSpec::DeleteRange(first, end, limit, from_end) => {
            batch.delete_range(first, end, *limit, *from_end)
        }
        CommandSpec::Transact(conditions, operations) => {
            // A transaction starts with the number of its parts, which are added after it.
            let batch = batch.transact((conditions.len() + operations.len()) as u16);
            let batch =
                conditions
                    .iter()
                    .fold(batch, |batch, condition_spec| match condition_spec {
                        Condition::RevisionIs(key, revision) => batch.revision_is(key, *revision),
                        Condition::ValueIs(key, value) => batch.value_is(key, value),
                        Condition::Exists(key) => batch.exists(key),
                        Condition::Absent(key) => batch.absent(key),
                    });
            operations.iter().fold(batch, add_command)
        }
    }
}

/// Values that `Increment` accepts as integers (including one close to the limit of 2^53 - 1), and
/// values that it rejects.
const VALUES: &[&str] = &["", "0", "7", "-3", "9007199254740990", "01", "text"];

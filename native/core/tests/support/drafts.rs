//! Proptest strategies for scans and for batches with every kind of command.

use proptest::prelude::*;

use super::batches::{Batch, Scan};

#[derive(Clone, Debug)]
pub enum Draft {
    Register,
    /// A batch of commands. `session` selects one of the registered sessions. `sequence_offset` is
    /// 0 for the session's next batch, negative for a duplicate and positive for a gap.
    Of {
        session: Option<usize>,
        ahead: i64,
        unacknowledged: u64,
        commands: Vec<Piece>,
    },
}

/// One command of a batch.
#[derive(Clone, Debug)]
pub enum Piece {
    Put(Vec<u8>, Vec<u8>, bool),
    Append(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>, bool),
    Increment(Vec<u8>, i64),
    Range(Vec<u8>, Vec<u8>, i64, bool),
    Transact(Vec<Test>, Vec<Piece>),
}

#[derive(Clone, Debug)]
pub enum Test {
    RevisionIs(Vec<u8>, u64),
    ValueIs(Vec<u8>, Vec<u8>),
    Exists(Vec<u8>),
    Absent(Vec<u8>),
}

pub fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(&[b'a', b'b', 0xff][..]), 1..3)
}

pub fn bound() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(&[b'a', b'b', 0xff][..]), 0..3)
}

pub fn value() -> impl Strategy<Value = Vec<u8>> {
    prop::sample::select(VALUES).prop_map(|text| text.as_bytes().to_vec())
}

pub fn operation() -> impl Strategy<Value = Piece> {
    prop_oneof![
        4 => (key(), value()).prop_map(|(key, value)| Piece::Put(key, value, false)),
        2 => (key(), value()).prop_map(|(key, value)| Piece::Append(key, value)),
        2 => key().prop_map(|key| Piece::Delete(key, false)),
        2 => (key(), -5i64..5).prop_map(|(key, by)| Piece::Increment(key, by)),
    ]
}

pub fn condition() -> impl Strategy<Value = Test> {
    prop_oneof![
        (key(), 0u64..40).prop_map(|(key, revision)| Test::RevisionIs(key, revision)),
        (key(), value()).prop_map(|(key, value)| Test::ValueIs(key, value)),
        key().prop_map(Test::Exists),
        key().prop_map(Test::Absent),
    ]
}

pub fn piece() -> impl Strategy<Value = Piece> {
    let parts = (
        prop::collection::vec(condition(), 0..2),
        prop::collection::vec(operation(), 1..4),
    );
    prop_oneof![
        8 => operation(),
        1 => (key(), value()).prop_map(|(key, value)| Piece::Put(key, value, true)),
        1 => key().prop_map(|key| Piece::Delete(key, true)),
        1 => (bound(), bound(), -1i64..4, any::<bool>()).prop_map(|(first, end, limit, from_end)| {
            Piece::Range(first, end, limit, from_end && limit >= 0)
        }),
        3 => parts.prop_map(|(conditions, operations)| Piece::Transact(conditions, operations)),
    ]
}

pub fn draft() -> impl Strategy<Value = Draft> {
    let commands = prop::collection::vec(piece(), 1..6);
    let of = (
        prop::option::weighted(0.7, 0usize..5),
        prop_oneof![8 => Just(0i64), 3 => -3i64..0, 1 => Just(1i64)],
        0u64..4,
        commands,
    );
    prop_oneof![
        1 => Just(Draft::Register),
        6 => of.prop_map(|(session, ahead, unacknowledged, commands)| Draft::Of { session, ahead, unacknowledged, commands }),
    ]
}

pub fn scan() -> impl Strategy<Value = Scan> {
    (bound(), bound(), any::<bool>(), any::<bool>(), 1u32..5).prop_map(
        |(first, end, reverse, keys_only, limit)| Scan {
            first,
            end,
            reverse,
            keys_only,
            limit,
            ..Scan::default()
        },
    )
}

pub fn add(batch: Batch, piece: &Piece) -> Batch {
    match piece {
        Piece::Put(key, value, false) => batch.put(key, value),
        Piece::Put(key, value, true) => batch.put_previous(key, value),
        Piece::Append(key, value) => batch.append(key, value),
        Piece::Delete(key, false) => batch.delete(key),
        Piece::Delete(key, true) => batch.delete_previous(key),
        Piece::Increment(key, by) => batch.increment(key, *by),
        Piece::Range(first, end, limit, from_end) => {
            batch.delete_range(first, end, *limit, *from_end)
        }
        Piece::Transact(conditions, operations) => {
            let batch = batch.transact((conditions.len() + operations.len()) as u16);
            let batch = conditions.iter().fold(batch, |batch, test| match test {
                Test::RevisionIs(key, revision) => batch.revision_is(key, *revision),
                Test::ValueIs(key, value) => batch.value_is(key, value),
                Test::Exists(key) => batch.exists(key),
                Test::Absent(key) => batch.absent(key),
            });
            operations.iter().fold(batch, add)
        }
    }
}

/// Values that are valid integers, and values that are not.
const VALUES: &[&str] = &["", "0", "7", "-3", "9007199254740990", "01", "text"];

//! Fuzzers for client requests, and for the records that carry them.
//!
//! test/unit/fuzz/complete.test.ts requires this file to name every decoder that it covers. These
//! are reached indirectly: `parse_session`, `Header::decode`, and the parsers in batch.rs,
//! header.rs, bytes.rs, requests.rs, split.rs and record.rs.

use eraft_core::command::limits::{KEY_BYTES_MAX, SCAN_PAGE_ENTRIES_MAX};
use eraft_core::command::*;
use eraft_core::generated::command::eraft::command as fbs;
use eraft_core::record::{self, Header, KIND_COMMANDS, KIND_NOOP};
use eraft_redis::parse_number;
use flatbuffers::{FlatBufferBuilder, WIPOffset};

use crate::decoder::{Decoder, Samples, Target, fix_leading_checksum, length_at, text_samples};

pub(crate) const REQUESTS: Target = &[
    Decoder::new("batch", sample_batches, fuzz_batch),
    Decoder::new(
        "read",
        || vec![sample_read(), sample_redis_read()],
        |bytes| {
            let is_key = |key: &&[u8]| (1..=KEY_BYTES_MAX).contains(&key.len());
            parse_read(bytes)
                .map(|read| assert_eq!(read.keys().filter(is_key).count(), read.count()))
                .is_ok()
        },
    ),
    Decoder::new(
        "scan",
        || vec![sample_scan()],
        |bytes| {
            parse_scan(bytes)
                .map(|request| assert!((1..=SCAN_PAGE_ENTRIES_MAX).contains(&request.limit)))
                .is_ok()
        },
    ),
    Decoder::new(
        "changes",
        || vec![sample_changes()],
        |bytes| {
            // A watch requests the changes to the keys in `[first, end)`. It may begin with a scan
            // of the current values, which continues at `next_unsent_key`.
            parse_changes(bytes)
                .map(|request| {
                    assert!(
                        request
                            .next_unsent_key
                            .is_none_or(|key| request.first <= key)
                    )
                })
                .is_ok()
        },
    ),
    Decoder::new(
        "number",
        || text_samples(&["0", "42", "-9223372036854775808"]),
        |text| {
            parse_number(text)
                .map(|number| assert_eq!(number.to_string().as_bytes(), text))
                .is_some()
        },
    ),
];

pub(crate) const RECORDS: Target = &[
    Decoder::new(
        "records",
        || {
            vec![
                [
                    sample_record(KIND_NOOP, 1, b""),
                    sample_record(KIND_COMMANDS, 2, b"payload"),
                ]
                .concat(),
            ]
        },
        fuzz_records,
    ),
    Decoder::new(
        "payload",
        || vec![build_payload(&["one", "", "and a third"])],
        |bytes| {
            let mut payload = Vec::new();
            batches(bytes)
                .try_for_each(|batch| {
                    batch.map(|(batch, budgets)| push_batch(&mut payload, batch, budgets))
                })
                .map(|()| assert_eq!(payload, bytes))
                .is_ok()
        },
    ),
    Decoder::new(
        "split",
        || {
            vec![
                Split {
                    group: 2,
                    key: "key".into(),
                    conf: "members".into(),
                }
                .encode(),
            ]
        },
        |bytes| {
            Split::decode(bytes)
                .map(|split| assert_eq!(split.encode(), bytes))
                .is_some()
        },
    ),
];

/// Checks the invariants of a parsed batch that execution relies on.
fn fuzz_batch(bytes: &mut [u8]) -> bool {
    let Ok(batch) = parse_batch(bytes) else {
        return false;
    };
    let mut count = 0;
    for (command, sub_commands) in batch.top_level_commands() {
        let has_key = |part: &Command<'_>| !part.key.is_empty() || part.range_end().is_some();
        assert_eq!(
            sub_commands.filter(has_key).count(),
            usize::from(command.sub_command_count)
        );
        assert!(!matches!(command.action, Action::Condition(_)));
        // These two commands take no revision.
        count += u32::from(!matches!(
            command.action,
            Action::Events { .. } | Action::BackupRecord { .. }
        ));
    }
    assert_eq!(batch.count, count);
    true
}

fn fuzz_records(bytes: &mut [u8]) -> bool {
    // The iterator is lazy: draining it performs the repairs.
    repair_record_checksums(bytes).for_each(drop);
    let trusted = record::parse_trusted(bytes);
    for view in record::records(bytes).flatten() {
        // The loop yields only records that pass the full checks. If there is one, `parse_trusted`,
        // which skips the checksum, must have accepted the first record.
        assert!(trusted.is_ok());
        assert_eq!(record::build(view.payload(), &view.header()), view.bytes());
    }
    record::parse(bytes).is_ok()
}

/// Fixes the checksum of each record in `bytes`, and yields the checksums.
pub(crate) fn repair_record_checksums(mut bytes: &mut [u8]) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        // A record starts with a 4-byte checksum, followed by its length.
        let length = record::padded_size(length_at(bytes, /* offset */ 4)?);
        fix_leading_checksum(bytes.split_off_mut(..length)?)
    })
}

/// Builds a record with room for 100 commands. They are numbered with revisions from `100 * index`
/// on.
pub(crate) fn sample_record(kind: u8, index: u64, payload: &[u8]) -> Vec<u8> {
    let header = Header {
        kind,
        group: 1,
        index,
        term: 1,
        time: 1_000 * index,
        first_revision: 100 * index,
        count: 100,
    };
    record::build(payload, &header)
}

pub(crate) fn build_payload(encoded_batches: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut payload = Vec::new();
    let budgets = CostBudgets {
        unrestricted_mib: 64,
        restricted_mib: 16,
    };
    encoded_batches
        .iter()
        .for_each(|batch| push_batch(&mut payload, batch.as_ref(), budgets));
    payload
}

/// Returns batches that cover every kind of command. Each command, not counting sub-commands, takes
/// one revision, except `EVENTS` and `BACKUP_RECORD`. In a `sample_record` with index 1, revisions
/// start at 100. A session's id is the revision of its `REGISTER` command, so the first batch
/// creates session 100, which a later batch uses.
pub(crate) fn sample_batches() -> Samples {
    [
        key_batches(),
        lock_batches(),
        vec![redis_batch()],
        txn_step_batches(),
    ]
    .concat()
}

fn key_batches() -> Samples {
    use kind::*;
    // An id and a request hash, then a table size of 16 MiB.
    let idempotency = "i".repeat(48) + "\0\0\0\x01\0\0\0\0";
    vec![
        // The arguments are the session and the commands. Each command is (kind, sub-command count,
        // key, value, operand).
        build_batch(0, &[(REGISTER, 0, "", "", 0)]),
        build_batch(0, &[(USERS, 0, "", "{}", 0)]),
        build_batch(0, &[(BACKUP_RECORD, 0, "", "{}", 0)]),
        build_batch(0, &[(EVENTS, 0, "", "000000000001000000000001a{}", 0)]),
        build_batch(
            0,
            &[
                (RETAIN_CHANGES, 0, "a", "", 0),
                (PUT, 0, "a", "value", 0),
                (PUT, 0, "b", "brief", 500),
            ],
        ),
        build_batch(
            100,
            &[(APPEND, 0, "a", "more", 0), (INCREMENT, 0, "n", "", -3)],
        ),
        build_batch(
            0,
            &[
                (TOUCH, 0, "a", "", 9_000),
                (EXPIRE, 0, "b", "", 0),
                (RECLAIM_PAGES, 0, "b", "\0\0\0\0\0\0\0\0", 0),
                (JOURNAL, 0, "j", "entry", 0),
            ],
        ),
        build_batch(
            0,
            // The range deletion removes at most 2 keys from ["c", "k").
            &[(DELETE, 0, "c", "", 0), (DELETE_RANGE, 0, "c", "k", 2)],
        ),
        build_batch(
            0,
            &[
                (TRANSACT, 3, "", "", 0),
                (EXISTS, 0, "a", "", 0),
                (ABSENT, 0, "z", "", 0),
                (PUT, 0, "t", "1", 0),
            ],
        ),
        // A transaction with an idempotency key.
        build_batch(
            0,
            &[
                (TRANSACT, 1, "", &idempotency, 1_000),
                (PUT, 0, "t", "1", 0),
            ],
        ),
        build_batch(
            0,
            &[
                (TRANSACT, 3, "", "", 0),
                (COUNT_IS, 0, "", "u", 1),
                (REVISION_IS, 0, "a", "", 7),
                (VALUE_IS, 0, "t", "1", 0),
            ],
        ),
    ]
}

fn lock_batches() -> Samples {
    use kind::*;
    // The 16-byte ids of two attempts to acquire a lock.
    let (request_id, other_request_id) = ("0123456789abcdef", "fedcba9876543210");
    vec![
        build_batch(
            0,
            &[
                (RENEW, 0, "l", request_id, 5_000),
                (UNLOCK, 0, "l", request_id, 0),
            ],
        ),
        build_batch(
            0,
            &[
                (LOCK, 0, "l", request_id, 5_000),
                (LOCK, 0, "l", other_request_id, 5_000),
            ],
        ),
    ]
}

fn redis_batch() -> Vec<u8> {
    use kind::*;
    // Encodes each item as `| length u32 LE | item |`.
    let list = |items: &[&str]| -> String {
        items
            .iter()
            .map(|item| format!("{}\0\0\0{item}", item.len() as u8 as char))
            .collect()
    };
    // Three lists: the readable key prefixes, the writable ones, and the command `INCR n`.
    let redis_incr = &list(&[
        &list(&["a", "n", "t"]),
        &list(&["n"]),
        &list(&["incr", "n"]),
    ]);
    build_batch(
        0,
        &[
            // The final 1 is the time at which the request was received.
            (REDIS, 2, "n", redis_incr, 1),
            // Declares a further key that the Redis command accesses.
            (USES, 0, "a", "", 0),
            // Any 16 bytes serve as the version of the watched key.
            (UNCHANGED, 0, "t", "0123456789abcdef", 0),
        ],
    )
}

fn txn_step_batches() -> Samples {
    use kind::*;
    // The id of the transaction lock that `PREPARE` creates below: participant group 1, coordinator
    // group 1, and revision 121 (0x79), because 21 commands take one before it.
    let lock_id = "\x01\0\0\0\x01\0\0\0\x79\0\0\0\0\0\0\0";
    // Both a read set and a chunk of a write set (store/txn/payload.rs).
    let txn_payload = &[
        lock_id,
        // `IMPORT` reads this as a time, and `RESOLVE` as chunk 0 with 1 more to come
        "\0\0\0\0\x01\0\0\0",
        // an item: variant 2 (present), cause 0 (ordinary write), key and value lengths 1
        "\x02\0\x01\0\x01\0\0\0",
        "\x01\0\0\0\0\0\0\0", // revision 1
        // no expiry time; then key "w" and value "1"
        "\0\0\0\0\0\0\0\0w1",
    ]
    .concat();
    vec![
        // Locks "w" and "x", and requests only the value of "w". Each key is encoded as
        // `| wants value u8 | key length u16 | key |`. The coordinator is group 1.
        build_batch(0, &[(PREPARE, 0, "w", "\x01\x01\0w\0\x01\0x", 1)]),
        build_batch(0, &[(FETCH, 0, "w", lock_id, 0)]),
        // The final 1 is the current Raft term.
        build_batch(0, &[(IMPORT, 0, "", txn_payload, 1)]),
        build_batch(0, &[(DECIDE, 0, "", lock_id, 0)]),
        build_batch(0, &[(RESOLVE, 0, "w", txn_payload, 0)]),
        // Any 16 bytes serve as the id of an unknown lock.
        build_batch(0, &[(FORGET, 0, "", "0123456789abcdef", 0)]),
    ]
}

/// Builds a batch from tuples of (kind, sub-command count, key, value, operand). The operand
/// depends on the kind, and is for example a TTL. `session` is 0 for a batch without a session.
fn build_batch(session: u64, commands: &[(u8, u16, &str, &str, i64)]) -> Vec<u8> {
    let mut headers = Vec::new();
    let mut data = String::new();
    for &(kind, sub_command_count, key, value, operand) in commands {
        let flags = match kind {
            kind::REDIS => flag::ACL_SCOPED,
            kind::DELETE_RANGE => flag::LIMITED,
            _ => 0,
        };
        headers.push(fbs::CommandHeader::new(
            kind,
            /* reserved */ 0,
            sub_command_count,
            key.len() as u32,
            value.len() as u32,
            flags,
            operand,
        ));
        data.extend([key, value]);
    }
    build_table(|builder| {
        let fields = fbs::CommandBatchArgs {
            session,
            system: matches!(
                commands[0].0,
                kind::USERS | kind::EVENTS | kind::BACKUP_RECORD
            ),
            sequence: u64::from(session != 0),
            // A batch that uses or registers a session needs a nonzero secret; 1 will do.
            secret: (session != 0 || commands[0].0 == kind::REGISTER).into(),
            commands: Some(builder.create_vector(&headers)),
            data: Some(builder.create_vector(data.as_bytes())),
            ..Default::default()
        };
        fbs::CommandBatch::create(builder, &fields)
    })
}

/// Builds a read of the keys "a", "b" and "none".
pub(crate) fn sample_read() -> Vec<u8> {
    build_table(|builder| {
        let fields = fbs::ReadBatchArgs {
            key_lengths: Some(builder.create_vector(&[1u32, 1, 4])),
            data: Some(builder.create_vector(b"abnone")),
            ..Default::default()
        };
        fbs::ReadBatch::create(builder, &fields)
    })
}

/// Builds a read with a Redis command, which reaches `RedisReads::parse` in redis_reads.rs.
pub(crate) fn sample_redis_read() -> Vec<u8> {
    let mut header = [0; 38]; // redis_reads.rs shows the fields
    header[26] = 1; // a cost limit of 64 KiB
    let redis = [&header[..], b"*2\r\n$3\r\nget\r\n$1\r\na\r\n"].concat();
    build_table(|builder| {
        let fields = fbs::ReadBatchArgs {
            key_lengths: Some(builder.create_vector(&[1u32])),
            data: Some(builder.create_vector(b"a")),
            redis: Some(builder.create_vector(&redis)),
            ..Default::default()
        };
        fbs::ReadBatch::create(builder, &fields)
    })
}

pub(crate) fn sample_scan() -> Vec<u8> {
    build_table(|builder| {
        let [first, end] = [b"a", b"z"].map(|key| Some(builder.create_vector(key)));
        let fields = fbs::ScanRequestArgs {
            first,
            end,
            limit: 3,
            page_bytes: 100,
            ..Default::default()
        };
        fbs::ScanRequest::create(builder, &fields)
    })
}

pub(crate) fn sample_changes() -> Vec<u8> {
    build_table(|builder| {
        let [first, next_unsent_key, end] =
            [b"a", b"m", b"z"].map(|key| Some(builder.create_vector(key)));
        let fields = fbs::ChangeRequestArgs {
            first,
            end,
            next_unsent_key,
            kinds: 0xff, // every kind of change
            page_bytes: 1_000,
            ..Default::default()
        };
        fbs::ChangeRequest::create(builder, &fields)
    })
}

/// Builds a FlatBuffers table. Fields with default values are written too, so that the fuzzer can
/// mutate them.
fn build_table<T>(build: impl FnOnce(&mut FlatBufferBuilder<'static>) -> WIPOffset<T>) -> Vec<u8> {
    let mut builder = FlatBufferBuilder::new();
    builder.force_defaults(true);
    let root = build(&mut builder);
    builder.finish_minimal(root);
    builder.finished_data().to_vec()
}

//! Tests each validation rule for client requests, and that input which passes validation is safe
//! to apply.

use eraft_core::command::{
    BatchError, BatchSummary, flag, kind, limits, parse_batch, parse_read, parse_scan, verify_batch,
};
use proptest::prelude::*;

use crate::support::batches::{Batch, ScanRequest, encode_read_batch};
use crate::support::seeds;

/// Returns 0 for a valid batch, and otherwise the numeric error code: 20 = empty key, 21 = key too
/// large, 22 = value too large, 23 = batch too large, 25 = bad request.
fn error_code(batch: &Batch) -> u16 {
    verify_batch(&batch.encode()).map_or_else(BatchError::error_code, |_| 0)
}

#[test]
fn valid_batches_pass_and_report_their_command_count() {
    let long = vec![b'k'; limits::KEY_BYTES_MAX];
    // Pairs of a batch and its command count. `register` opens a session. In `in_session(session,
    // sequence, acknowledged)`, the client has the replies up to `acknowledged`, and `sequence` may
    // be at most 256 ahead. In `delete_range(first, end, limit or -1, from_end)`, a bound may be
    // one byte longer than a key. `transact(n)` makes the next n commands the *parts* of one
    // transaction.
    let valid = [
        (Batch::new().put(b"k", b""), 1),
        (
            Batch::new()
                .put(&long, &vec![0; limits::VALUE_BYTES_MAX])
                .delete(&long),
            2,
        ),
        (
            Batch::in_session(7, 1, 0)
                .increment(b"k", -5)
                .append(b"k", b"x"),
            2,
        ),
        (Batch::in_session(7, 256, 0).delete_previous(b"k"), 1),
        (
            Batch::new()
                .delete_range(b"", b"", -1, false)
                .delete_range(b"a", b"b", 3, true),
            2,
        ),
        (
            Batch::new().delete_range(&[b'k'; limits::KEY_BYTES_MAX + 1], b"", 0, false),
            1,
        ),
        (
            Batch::new()
                .transact(3)
                .revision_is(b"k", 0)
                .exists(b"k")
                .put(b"k", b"v")
                .put(b"l", b"w"),
            2,
        ),
        (Batch::new().transact(1).absent(b"k"), 1),
    ];
    for (batch, command_count) in valid {
        assert_eq!(
            verify_batch(&batch.encode()),
            Ok(BatchSummary {
                command_count,
                register: false
            })
        );
        assert_eq!(command_count, batch.command_count());
    }
    assert_eq!(
        verify_batch(&Batch::register().encode()),
        Ok(BatchSummary {
            command_count: 1,
            register: true
        })
    );
    let many = (0..limits::BATCH_COMMANDS_MAX).fold(Batch::new(), |batch, _| batch.put(b"k", b"v"));
    assert_eq!(error_code(&many), 0);
    assert_eq!(error_code(&many.put(b"k", b"v")), 23);
    let ranges = (0..limits::BATCH_RANGES_MAX).fold(Batch::new(), |batch, _| {
        batch.delete_range(b"a", b"b", -1, false)
    });
    assert_eq!(error_code(&ranges), 0);
    assert_eq!(error_code(&ranges.delete_range(b"a", b"b", -1, false)), 23);
}

#[test]
fn each_invalid_batch_is_rejected_with_its_error_code() {
    let long = vec![b'k'; limits::KEY_BYTES_MAX + 1];
    let longer = vec![b'k'; limits::KEY_BYTES_MAX + 2];
    // The arguments of `command` are kind, flags, number of parts, key, value and a numeric
    // operand, such as a TTL. Numbers must be below 2^53, to be exact in JavaScript.
    let put = |batch: Batch| batch.put(b"k", b"v");
    #[rustfmt::skip]
    let cases = [
        ("empty key", Batch::new().put(b"", b"v"), 20),
        ("empty key in a condition", Batch::new().transact(1).exists(b""), 20),
        ("key too long", Batch::new().put(&long, b"v"), 21),
        ("range start too long", Batch::new().delete_range(&longer, b"", -1, false), 21),
        ("range end too long", Batch::new().delete_range(b"", &longer, -1, false), 21),
        ("value too long", Batch::new().put(b"k", &vec![0; limits::VALUE_BYTES_MAX + 1]), 22),
        ("no commands", Batch::new(), 25),
        ("unknown kind", Batch::new().command(99, 0, 0, b"k", b"", 0), 25),
        ("kind 0", Batch::new().command(0, 0, 0, b"k", b"", 0), 25),
        ("condition outside a transaction", Batch::new().exists(b"k"), 25),
        // `USERS` replaces the user accounts, and is valid only in a system batch.
        ("USERS command in a data batch", Batch::new().command(kind::USERS, 0, 0, b"", b"{}", 0), 25),
        ("unknown flag", Batch::new().command(kind::PUT, 4, 0, b"k", b"", 0), 25),
        ("PREVIOUS flag on an append", Batch::new().command(kind::APPEND, flag::PREVIOUS, 0, b"k", b"", 0), 25),
        ("FROM_END flag without a limit", Batch::new().delete_range(b"", b"", -1, true), 25),
        ("negative limit", Batch::new().delete_range(b"", b"", -2, false), 25),
        ("limit too large", Batch::new().delete_range(b"", b"", 100_001, false), 25),
        ("put with parts", Batch::new().command(kind::PUT, 0, 1, b"k", b"", 0), 25),
        ("empty transaction", Batch::new().transact(0), 25),
        ("transaction with a key", put(Batch::new().command(kind::TRANSACT, 0, 1, b"k", b"", 0)), 25),
        ("too few parts", put(Batch::new().transact(2)), 25),
        ("condition after an operation", put(Batch::new().transact(2)).exists(b"k"), 25),
        ("range deletion in a transaction", Batch::new().transact(1).delete_range(b"", b"", -1, false), 25),
        ("nested transaction", put(Batch::new().transact(2).transact(1)), 25),
        ("PREVIOUS flag in a transaction", Batch::new().transact(1).put_previous(b"k", b"v"), 25),
        ("register in a transaction", Batch::new().transact(1).command(kind::REGISTER, 0, 0, b"k", b"", 0), 25),
        ("negative TTL", Batch::new().command(kind::PUT, 0, 0, b"k", b"v", -1), 25),
        ("truncated TTL in an increment", Batch::new().command(kind::INCREMENT, 0, 0, b"k", &[1; 4], 1), 25),
        ("truncated lock request id", Batch::new().command(kind::LOCK, 0, 0, b"k", &[1; 8], 1), 25),
        ("lock without a TTL", Batch::new().command(kind::LOCK, 0, 0, b"k", &[1; 16], 0), 25),
        ("delete with a value", Batch::new().command(kind::DELETE, 0, 0, b"k", b"v", 0), 25),
        ("increment too large", Batch::new().increment(b"k", 1 << 53), 25),
        ("increment too small", Batch::new().increment(b"k", i64::MIN), 25),
        ("negative revision", Batch::new().transact(1).command(kind::REVISION_IS, 0, 0, b"k", b"", -1), 25),
        ("revision too large", Batch::new().transact(1).revision_is(b"k", 1 << 53), 25),
        ("register with other commands", put(Batch::register()), 25),
        ("register with a session", Batch { session: 1, sequence: 1, ..Batch::register() }, 25),
        ("register with a key", Batch::register().command(kind::REGISTER, 0, 0, b"k", b"", 0), 25),
        // A client picks a secret when it registers, so that other clients cannot use its session.
        ("register without a secret", Batch::register().with_secret(0), 25),
        ("session without a secret", put(Batch::in_session(1, 1, 0).with_secret(0)), 25),
        ("secret without a session", put(Batch::new().with_secret(1)), 25),
        ("sequence without a session", put(Batch::in_session(0, 1, 0)), 25),
        ("acknowledged without a session", put(Batch::in_session(0, 0, 1)), 25),
        ("session without a sequence", put(Batch::in_session(1, 0, 0)), 25),
        ("batch acknowledges its own sequence number", put(Batch::in_session(1, 5, 5)), 25),
        ("sequence beyond the session window", put(Batch::in_session(1, 257, 0)), 25),
        ("session too large", put(Batch::in_session(1 << 53, 1, 0)), 25),
        ("sequence too large", put(Batch::in_session(1, 1 << 53, (1 << 53) - 1)), 25),
        ("more data than the headers describe", Batch { data: b"kvx".to_vec(), ..put(Batch::new()) }, 25),
        ("less data than the headers describe", Batch { data: b"k".to_vec(), ..put(Batch::new()) }, 25),
    ];
    for (name, batch, error) in cases {
        assert_eq!(error_code(&batch), error, "{name}");
    }
}

#[test]
fn reserved_fields_trailing_bytes_and_bad_sizes_are_rejected() {
    let mut batch = Batch::new().put(b"k", b"v");
    batch.headers[0].set_reserved(1);
    assert_eq!(error_code(&batch), 25);
    let mut bytes = Batch::new().put(b"k", b"v").encode();
    assert!(verify_batch(&bytes).is_ok());
    bytes.extend_from_slice(&[0; 128]);
    assert_eq!(
        verify_batch(&bytes).map_err(BatchError::error_code),
        Err(25)
    );
    assert_eq!(
        verify_batch(&vec![0; limits::BATCH_BYTES_MAX + 1]).map_err(BatchError::error_code),
        Err(23)
    );
    for length in 0..8 {
        assert_eq!(
            verify_batch(&vec![0; length]).map_err(BatchError::error_code),
            Err(25)
        );
    }
}

#[test]
fn invalid_reads_and_scans_are_rejected() {
    let error_code = |keys: &[&[u8]]| {
        parse_read(&encode_read_batch(keys, false)).map_or_else(BatchError::error_code, |_| 0)
    };
    assert_eq!(error_code(&[b"a", b"bc"]), 0);
    assert_eq!(error_code(&[]), 0);
    assert_eq!(error_code(&[b"a", b""]), 20);
    assert_eq!(error_code(&[&vec![b'k'; limits::KEY_BYTES_MAX + 1]]), 21);
    assert_eq!(error_code(&vec![&b"k"[..]; limits::READ_KEYS_MAX + 1]), 23);
    assert!(parse_read(b"garbage").is_err());

    let scan_error_code = |change: fn(&mut ScanRequest)| {
        let mut scan = ScanRequest::default();
        change(&mut scan);
        parse_scan(&scan.encode()).map_or_else(BatchError::error_code, |_| 0)
    };
    assert_eq!(scan_error_code(|_| {}), 0);
    assert_eq!(
        scan_error_code(|scan| scan.first = vec![b'k'; limits::KEY_BYTES_MAX + 1]),
        0
    );
    assert_eq!(
        scan_error_code(|scan| scan.end = vec![b'k'; limits::KEY_BYTES_MAX + 2]),
        21
    );
    assert_eq!(scan_error_code(|scan| scan.limit = 0), 25);
    // A page holds at most 16,384 entries.
    assert_eq!(scan_error_code(|scan| scan.limit = 16_385), 25);
    assert!(parse_scan(&encode_read_batch(&[b"x"], false)[..16]).is_err());
}

fn any_batch() -> impl Strategy<Value = Batch> {
    let key = prop::collection::vec(any::<u8>(), 0..4);
    let value = prop::collection::vec(any::<u8>(), 0..9);
    let command = (0u8..20, 0u8..3, 0u16..3, key, value, -2i64..3);
    (
        prop::collection::vec(command, 0..6),
        0u64..3,
        0u64..3,
        0u64..3,
    )
        .prop_map(|(commands, session, sequence, acknowledged)| {
            commands.into_iter().fold(
                Batch::in_session(session, sequence, acknowledged),
                |batch, (kind, flags, parts, key, value, number)| {
                    batch.command(kind, flags, parts, &key, &value, number)
                },
            )
        })
}

/// If `bytes` passes validation, iterates over its commands as apply does and checks the invariants
/// that apply relies on.
fn check_invariants(bytes: &[u8]) -> Result<(), TestCaseError> {
    let Ok(batch) = parse_batch(bytes) else {
        return Ok(());
    };
    let mut commands = batch.commands();
    let mut count = 0;
    while let Some(command) = commands.next() {
        count += 1;
        let mut seen_operation = false;
        for _ in 0..command.sub_command_count {
            // Conditions come first. Operations have kinds 1 to 4: put, append, delete, increment.
            let part = commands.next().expect("a part");
            prop_assert!(!(seen_operation && part.is_condition()));
            prop_assert!(
                !part.key.is_empty() && (part.is_condition() || (1..=4).contains(&part.kind))
            );
            seen_operation |= !part.is_condition();
        }
        // The kinds between `USERS` and `JOURNAL` occur only as parts.
        prop_assert!(matches!(command.kind, 1..=kind::USERS | kind::JOURNAL..=kind::FORGET));
        prop_assert!(
            command.key.len() <= limits::KEY_BYTES_MAX + 1
                && command.value.len() <= limits::VALUE_BYTES_MAX
        );
    }
    prop_assert_eq!(count, batch.count);
    let data_bytes: usize = batch
        .commands()
        .map(|command| command.key.len() + command.value.len())
        .sum();
    // Each command header has 24 bytes, and the encoding adds at most 128 bytes.
    prop_assert!(data_bytes + batch.header_count() * 24 <= bytes.len());
    prop_assert!(data_bytes + batch.header_count() * 24 + 128 >= bytes.len());
    Ok(())
}

proptest! {
    #![proptest_config(seeds::config(3000))]

    #[test]
    fn random_batches_that_pass_satisfy_the_invariants(batch in any_batch()) {
        check_invariants(&batch.encode())?;
    }

    #[test]
    fn mutated_batches_that_pass_satisfy_the_invariants(
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..5),
        truncate_at in any::<prop::sample::Index>(),
        truncate in any::<bool>(),
    ) {
        let mut bytes = Batch::in_session(9, 4, 2)
            .put(b"key", b"value").transact(3).revision_is(b"k", 3).value_is(b"v", b"w").append(b"x", b"yz")
            .delete_range(b"a", b"b", 5, true).increment(b"n", 7)
            .encode();
        for (position, byte) in changes {
            let position = position.index(bytes.len());
            bytes[position] = byte;
        }
        if truncate {
            bytes.truncate(truncate_at.index(bytes.len()));
        }
        check_invariants(&bytes)?;
        let _ = parse_read(&bytes).map(|read| read.keys().map(<[u8]>::len).sum::<usize>());
        let _ = parse_scan(&bytes);
    }

    #[test]
    fn mutated_reads_that_pass_satisfy_the_invariants(changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4)) {
        let mut bytes = encode_read_batch(&[b"a", b"bcd", b"ef"], false);
        for (position, byte) in changes {
            let position = position.index(bytes.len());
            bytes[position] = byte;
        }
        if let Ok(read) = parse_read(&bytes) {
            prop_assert_eq!(read.keys().count(), read.count());
            prop_assert!(read.keys().all(|key| !key.is_empty()));
        }
    }
}

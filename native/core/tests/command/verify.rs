//! Tests each validation rule for client requests, and that input which passes validation is safe
//! to apply.
//!
//! A client sends its commands in *batches*. It may register a *session* and number its batches
//! within it, so that a retried batch is applied only once.

use eraft_core::command::{
    BatchError, BatchSummary, flag, kind, limits, parse_batch, parse_read, parse_scan, verify_batch,
};
use proptest::prelude::*;

use crate::support::batches::{Batch, ScanRequest, encode_read_batch};
use crate::support::seeds;

const VALID: u16 = 0;
const EMPTY_KEY: u16 = 20;
const KEY_TOO_LARGE: u16 = 21;
const VALUE_TOO_LARGE: u16 = 22;
const BATCH_TOO_LARGE: u16 = 23;
const BAD_REQUEST: u16 = 25;

// Arguments of `delete_range`: how many keys to delete at most, and from which end of the range.
const NO_LIMIT: i64 = -1;
const FROM_START: bool = false;
const FROM_END: bool = true;

/// Returns the error code of `batch`, or `VALID`.
fn error_code(batch: &Batch) -> u16 {
    verify_batch(&batch.encode()).map_or_else(BatchError::error_code, |_| VALID)
}

#[test]
fn valid_batches_pass_and_report_their_command_count() {
    let long = vec![b'k'; limits::KEY_BYTES_MAX];
    // Pairs of a batch and its command count.
    let valid = [
        (Batch::new().put(b"k", b""), 1),
        (
            Batch::new()
                .put(&long, &vec![0; limits::VALUE_BYTES_MAX])
                .delete(&long),
            2,
        ),
        (
            Batch::in_session(
                /* session id */ 7, /* batch number */ 1,
                /* last reply received */ 0,
            )
            .increment(b"k", -5)
            .append(b"k", b"x"),
            2,
        ),
        // A batch's number may be at most 256 above that of the last reply received.
        // `delete_previous` is a delete with the `PREVIOUS` flag, which returns the old value.
        (Batch::in_session(7, 256, 0).delete_previous(b"k"), 1),
        (
            Batch::new()
                .delete_range(b"", b"", NO_LIMIT, FROM_START)
                .delete_range(b"a", b"b", /* limit */ 3, FROM_END),
            2,
        ),
        // A range bound may be one byte longer than a key.
        (
            Batch::new().delete_range(
                &[b'k'; limits::KEY_BYTES_MAX + 1],
                b"",
                /* limit */ 0,
                FROM_START,
            ),
            1,
        ),
        // A transaction counts as one command. `transact(3)` makes the next three commands its
        // *parts*, so only the last put is a second command.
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
    assert_eq!(error_code(&many), VALID);
    assert_eq!(error_code(&many.put(b"k", b"v")), BATCH_TOO_LARGE);
    let ranges = (0..limits::BATCH_RANGES_MAX).fold(Batch::new(), |batch, _| {
        batch.delete_range(b"a", b"b", NO_LIMIT, FROM_START)
    });
    assert_eq!(error_code(&ranges), VALID);
    assert_eq!(
        error_code(&ranges.delete_range(b"a", b"b", NO_LIMIT, FROM_START)),
        BATCH_TOO_LARGE
    );
}

#[test]
fn each_invalid_batch_is_rejected_with_its_error_code() {
    let long = vec![b'k'; limits::KEY_BYTES_MAX + 1];
    let longer = vec![b'k'; limits::KEY_BYTES_MAX + 2];
    let put = |batch: Batch| batch.put(b"k", b"v");
    // The arguments of `command` are kind, flags, number of parts (the commands nested in a
    // transaction), key, value and a numeric operand, such as the TTL of a put.
    #[rustfmt::skip]
    let cases = [
        ("empty key", Batch::new().put(b"", b"v"), EMPTY_KEY),
        ("empty key in a condition", Batch::new().transact(1).exists(b""), EMPTY_KEY),
        ("key too long", Batch::new().put(&long, b"v"), KEY_TOO_LARGE),
        ("range start too long", Batch::new().delete_range(&longer, b"", NO_LIMIT, FROM_START), KEY_TOO_LARGE),
        ("range end too long", Batch::new().delete_range(b"", &longer, NO_LIMIT, FROM_START), KEY_TOO_LARGE),
        ("value too long", Batch::new().put(b"k", &vec![0; limits::VALUE_BYTES_MAX + 1]), VALUE_TOO_LARGE),
        ("no commands", Batch::new(), BAD_REQUEST),
        ("unknown kind", Batch::new().command(99, 0, 0, b"k", b"", 0), BAD_REQUEST),
        ("kind 0", Batch::new().command(0, 0, 0, b"k", b"", 0), BAD_REQUEST),
        ("condition outside a transaction", Batch::new().exists(b"k"), BAD_REQUEST),
        // `USERS` replaces the user accounts, so its batch must have the `system` flag set.
        ("USERS command without the system flag", Batch::new().command(kind::USERS, 0, 0, b"", b"{}", 0), BAD_REQUEST),
        ("unknown flag", Batch::new().command(kind::PUT, 4, 0, b"k", b"", 0), BAD_REQUEST),
        ("PREVIOUS flag on an append", Batch::new().command(kind::APPEND, flag::PREVIOUS, 0, b"k", b"", 0), BAD_REQUEST),
        ("FROM_END flag without a limit", Batch::new().delete_range(b"", b"", NO_LIMIT, FROM_END), BAD_REQUEST),
        ("negative limit", Batch::new().delete_range(b"", b"", -2, FROM_START), BAD_REQUEST),
        ("limit too large", Batch::new().delete_range(b"", b"", 100_001, FROM_START), BAD_REQUEST),
        ("put with parts", Batch::new().command(kind::PUT, 0, 1, b"k", b"", 0), BAD_REQUEST),
        ("empty transaction", Batch::new().transact(0), BAD_REQUEST),
        ("transaction with a key", put(Batch::new().command(kind::TRANSACT, 0, 1, b"k", b"", 0)), BAD_REQUEST),
        ("too few parts", put(Batch::new().transact(2)), BAD_REQUEST),
        ("condition after an operation", put(Batch::new().transact(2)).exists(b"k"), BAD_REQUEST),
        ("range deletion in a transaction", Batch::new().transact(1).delete_range(b"", b"", NO_LIMIT, FROM_START), BAD_REQUEST),
        ("nested transaction", put(Batch::new().transact(2).transact(1)), BAD_REQUEST),
        ("PREVIOUS flag in a transaction", Batch::new().transact(1).put_previous(b"k", b"v"), BAD_REQUEST),
        ("register in a transaction", Batch::new().transact(1).command(kind::REGISTER, 0, 0, b"k", b"", 0), BAD_REQUEST),
        ("negative TTL", Batch::new().command(kind::PUT, 0, 0, b"k", b"v", -1), BAD_REQUEST),
        // The operand of an increment is its amount, so its TTL is in the value, as 8 bytes.
        ("truncated TTL in an increment", Batch::new().command(kind::INCREMENT, 0, 0, b"k", &[1; 4], 1), BAD_REQUEST),
        // The value of a lock command is a 16-byte request id.
        ("truncated lock request id", Batch::new().command(kind::LOCK, 0, 0, b"k", &[1; 8], 1), BAD_REQUEST),
        ("lock without a TTL", Batch::new().command(kind::LOCK, 0, 0, b"k", &[1; 16], 0), BAD_REQUEST),
        ("delete with a value", Batch::new().command(kind::DELETE, 0, 0, b"k", b"v", 0), BAD_REQUEST),
        // Numbers must be below 2^53, to be exact in JavaScript.
        ("increment too large", Batch::new().increment(b"k", 1 << 53), BAD_REQUEST),
        ("increment too small", Batch::new().increment(b"k", i64::MIN), BAD_REQUEST),
        ("negative revision", Batch::new().transact(1).command(kind::REVISION_IS, 0, 0, b"k", b"", -1), BAD_REQUEST),
        ("revision too large", Batch::new().transact(1).revision_is(b"k", 1 << 53), BAD_REQUEST),
        ("register with other commands", put(Batch::register()), BAD_REQUEST),
        ("register with a session", Batch { session: 1, sequence: 1, ..Batch::register() }, BAD_REQUEST),
        ("register with a key", Batch::register().command(kind::REGISTER, 0, 0, b"k", b"", 0), BAD_REQUEST),
        // A client picks a secret when it registers, so that other clients cannot use its session.
        ("register without a secret", Batch::register().with_secret(0), BAD_REQUEST),
        ("session without a secret", put(Batch::in_session(1, 1, 0).with_secret(0)), BAD_REQUEST),
        ("secret without a session", put(Batch::new().with_secret(1)), BAD_REQUEST),
        ("sequence without a session", put(Batch::in_session(0, 1, 0)), BAD_REQUEST),
        ("acknowledged without a session", put(Batch::in_session(0, 0, 1)), BAD_REQUEST),
        ("session without a sequence", put(Batch::in_session(1, 0, 0)), BAD_REQUEST),
        ("batch acknowledges its own sequence number", put(Batch::in_session(1, 5, 5)), BAD_REQUEST),
        ("sequence beyond the session window", put(Batch::in_session(1, 257, 0)), BAD_REQUEST),
        ("session too large", put(Batch::in_session(1 << 53, 1, 0)), BAD_REQUEST),
        ("sequence too large", put(Batch::in_session(1, 1 << 53, (1 << 53) - 1)), BAD_REQUEST),
        ("more data than the headers describe", Batch { data: b"kvx".to_vec(), ..put(Batch::new()) }, BAD_REQUEST),
        ("less data than the headers describe", Batch { data: b"k".to_vec(), ..put(Batch::new()) }, BAD_REQUEST),
    ];
    for (name, batch, error) in cases {
        assert_eq!(error_code(&batch), error, "{name}");
    }
}

#[test]
fn reserved_fields_trailing_bytes_and_bad_sizes_are_rejected() {
    let mut batch = Batch::new().put(b"k", b"v");
    // Each command has a fixed-size header, whose reserved field must be zero.
    batch.headers[0].set_reserved(1);
    assert_eq!(error_code(&batch), BAD_REQUEST);
    let mut bytes = Batch::new().put(b"k", b"v").encode();
    assert!(verify_batch(&bytes).is_ok());
    bytes.extend_from_slice(&[0; 128]);
    assert_eq!(
        verify_batch(&bytes).map_err(BatchError::error_code),
        Err(BAD_REQUEST)
    );
    assert_eq!(
        verify_batch(&vec![0; limits::BATCH_BYTES_MAX + 1]).map_err(BatchError::error_code),
        Err(BATCH_TOO_LARGE)
    );
    for length in 0..8 {
        assert_eq!(
            verify_batch(&vec![0; length]).map_err(BatchError::error_code),
            Err(BAD_REQUEST)
        );
    }
}

#[test]
fn invalid_reads_and_scans_are_rejected() {
    let error_code = |keys: &[&[u8]]| {
        parse_read(&encode_read_batch(keys, /* keys only */ false))
            .map_or_else(BatchError::error_code, |_| VALID)
    };
    assert_eq!(error_code(&[b"a", b"bc"]), VALID);
    assert_eq!(error_code(&[]), VALID);
    assert_eq!(error_code(&[b"a", b""]), EMPTY_KEY);
    assert_eq!(
        error_code(&[&vec![b'k'; limits::KEY_BYTES_MAX + 1]]),
        KEY_TOO_LARGE
    );
    assert_eq!(
        error_code(&vec![&b"k"[..]; limits::READ_KEYS_MAX + 1]),
        BATCH_TOO_LARGE
    );
    assert!(parse_read(b"garbage").is_err());

    let scan_error_code = |change: fn(&mut ScanRequest)| {
        let mut scan = ScanRequest::default();
        change(&mut scan);
        parse_scan(&scan.encode()).map_or_else(BatchError::error_code, |_| VALID)
    };
    assert_eq!(scan_error_code(|_| {}), VALID);
    assert_eq!(
        scan_error_code(|scan| scan.first = vec![b'k'; limits::KEY_BYTES_MAX + 1]),
        VALID
    );
    assert_eq!(
        scan_error_code(|scan| scan.end = vec![b'k'; limits::KEY_BYTES_MAX + 2]),
        KEY_TOO_LARGE
    );
    assert_eq!(scan_error_code(|scan| scan.limit = 0), BAD_REQUEST);
    // A page holds at most 16,384 entries.
    assert_eq!(scan_error_code(|scan| scan.limit = 16_385), BAD_REQUEST);
    // A truncated request of another type is not a valid scan.
    assert!(parse_scan(&encode_read_batch(&[b"x"], /* keys only */ false)[..16]).is_err());
}

fn any_batch() -> impl Strategy<Value = Batch> {
    let key = prop::collection::vec(any::<u8>(), 0..4);
    let value = prop::collection::vec(any::<u8>(), 0..9);
    // Kind, flags, number of parts, key, value and operand. The ranges include invalid values.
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

/// Returns false for unknown kinds, and for kinds that occur only as a part of another command.
/// The remaining kinds are numbered in two ranges.
fn can_be_top_level(command_kind: u8) -> bool {
    matches!(command_kind, kind::PUT..=kind::USERS | kind::JOURNAL..=kind::FORGET)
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
            // Conditions come before operations.
            let part = commands.next().expect("a part");
            prop_assert!(!(seen_operation && part.is_condition()));
            let operations = [kind::PUT, kind::APPEND, kind::DELETE, kind::INCREMENT];
            prop_assert!(
                !part.key.is_empty() && (part.is_condition() || operations.contains(&part.kind))
            );
            seen_operation |= !part.is_condition();
        }
        prop_assert!(can_be_top_level(command.kind));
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
            .delete_range(b"a", b"b", 5, FROM_END).increment(b"n", 7)
            .encode();
        for (position, byte) in changes {
            let position = position.index(bytes.len());
            bytes[position] = byte;
        }
        if truncate {
            bytes.truncate(truncate_at.index(bytes.len()));
        }
        check_invariants(&bytes)?;
        // The other parsers may reject these bytes, but must not panic.
        let _ = parse_read(&bytes).map(|read| read.keys().map(<[u8]>::len).sum::<usize>());
        let _ = parse_scan(&bytes);
    }

    #[test]
    fn mutated_reads_that_pass_satisfy_the_invariants(changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4)) {
        let mut bytes = encode_read_batch(&[b"a", b"bcd", b"ef"], /* keys only */ false);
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

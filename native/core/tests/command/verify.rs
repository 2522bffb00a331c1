//! Tests each validation rule for client requests, and that input which passes validation is safe
//! to apply.
//!
//! The `parse_...` functions validate their input and return its contents.

use eraft_core::command::{
    Action, BatchError, LockRequestId, flag, kind, limits, parse_batch, parse_read, parse_scan,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

use crate::support::batches::{Batch, Command, ScanRequest, UNBOUNDED, encode_read_request};
use crate::support::seeds;

// Error codes of the wire protocol.
const EMPTY_KEY: u16 = 20;
const KEY_TOO_LARGE: u16 = 21;
const VALUE_TOO_LARGE: u16 = 22;
const BATCH_TOO_LARGE: u16 = 23;
const BAD_REQUEST: u16 = 25;

/// Clients are written in JavaScript, so numbers must not exceed `Number.MAX_SAFE_INTEGER`.
const TOO_LARGE_FOR_JAVASCRIPT: u64 = 1 << 53;
const SESSION_ID: u64 = 7;
const OPEN_SESSION: u8 = kind::REGISTER;
const NO_SECRET: u64 = 0;
/// How far the sequence number of a batch may be ahead of the one that it acknowledges.
const UNACKNOWLEDGED_BATCHES_MAX: u64 = 256;
/// A range's end is exclusive. To include a key of the maximum length, the end is that key plus a
/// zero byte.
const RANGE_BOUND_BYTES_MAX: usize = limits::KEY_BYTES_MAX + 1;
/// What the encoding may add to the commands' headers, keys and values.
const ENCODING_OVERHEAD_BYTES_MAX: usize = 128;

fn bytes_of_length(length: usize) -> Vec<u8> {
    vec![b'k'; length]
}

fn error_of<T>(outcome: Result<T, BatchError>) -> Option<u16> {
    outcome.err().map(BatchError::error_code)
}

#[track_caller]
fn assert_valid_with_command_count(command_count: usize, batch: Batch) {
    let command_count = command_count as u32;
    assert_eq!(
        parse_batch(&batch.encode()).map(|batch| (batch.count, batch.new_session)),
        Ok((command_count, None))
    );
    assert_eq!(batch.command_count(), command_count);
}

#[track_caller]
fn assert_rejected(error_code: u16, batch: Batch) {
    assert_eq!(error_of(parse_batch(&batch.encode())), Some(error_code));
}

#[track_caller]
fn assert_bad_request(batch: Batch) {
    assert_rejected(BAD_REQUEST, batch);
}

#[track_caller]
fn assert_bad_command(command: Command) {
    assert_bad_request(Batch::new().command(command));
}

#[track_caller]
fn assert_bad_transaction(build: impl FnOnce(Batch) -> Batch) {
    assert_bad_request(Batch::new().transaction(build));
}

fn command_on_key(kind: u8) -> Command<'static> {
    Command::new(kind).key(b"k")
}

#[test]
fn valid_batches_pass_and_report_their_command_count() {
    assert_valid_with_command_count(1, Batch::new().put(b"k", b""));
    assert_valid_with_command_count(1, Batch::new().delete_returning_previous(b"k"));
    let first_in_session = Batch::in_session(SESSION_ID).sequence(1);
    assert_valid_with_command_count(
        2,
        first_in_session
            .increment(b"k", -5)
            .append_to_value(b"k", b"x"),
    );
    // `limit` and `highest_first` add no command. They make the preceding range deletion delete
    // only its 3 highest keys.
    assert_valid_with_command_count(
        2,
        Batch::new()
            .delete_all()
            .delete_range(b"a", b"b")
            .limit(3)
            .highest_first(),
    );
}

#[test]
fn a_transaction_counts_as_one_command() {
    assert_valid_with_command_count(1, Batch::new().transaction(|t| t.if_absent(b"k")));
    let transaction =
        Batch::new().transaction(|t| t.if_revision_is(b"k", 0).if_exists(b"k").put(b"k", b"v"));
    assert_valid_with_command_count(2, transaction.put(b"other", b"v"));
}

#[test]
fn keys_values_and_range_bounds_are_limited_in_length() {
    let (longest_key, longest_value) = (
        bytes_of_length(limits::KEY_BYTES_MAX),
        bytes_of_length(limits::VALUE_BYTES_MAX),
    );
    assert_valid_with_command_count(
        2,
        Batch::new()
            .put(&longest_key, &longest_value)
            .delete(&longest_key),
    );
    assert_rejected(
        KEY_TOO_LARGE,
        Batch::new().put(&bytes_of_length(limits::KEY_BYTES_MAX + 1), b"v"),
    );
    assert_rejected(
        VALUE_TOO_LARGE,
        Batch::new().put(b"k", &bytes_of_length(limits::VALUE_BYTES_MAX + 1)),
    );
    assert_rejected(EMPTY_KEY, Batch::new().put(b"", b"v"));
    assert_rejected(EMPTY_KEY, Batch::new().transaction(|t| t.if_exists(b"")));

    let (longest_bound, too_long) = (
        bytes_of_length(RANGE_BOUND_BYTES_MAX),
        bytes_of_length(RANGE_BOUND_BYTES_MAX + 1),
    );
    let from_longest_bound = Batch::new().delete_range(&longest_bound, UNBOUNDED);
    // Also shows that a limit of 0 keys is valid.
    assert_valid_with_command_count(1, from_longest_bound.limit(0));
    assert_rejected(
        KEY_TOO_LARGE,
        Batch::new().delete_range(&too_long, UNBOUNDED),
    );
    assert_rejected(
        KEY_TOO_LARGE,
        Batch::new().delete_range(UNBOUNDED, &too_long),
    );
}

#[test]
fn the_numbers_of_commands_and_of_range_deletions_are_limited() {
    let puts = |count| (0..count).fold(Batch::new(), |batch, _| batch.put(b"k", b"v"));
    assert_bad_request(puts(0));
    assert_valid_with_command_count(limits::BATCH_COMMANDS_MAX, puts(limits::BATCH_COMMANDS_MAX));
    assert_rejected(BATCH_TOO_LARGE, puts(limits::BATCH_COMMANDS_MAX + 1));

    let ranges = |count| (0..count).fold(Batch::new(), |batch, _| batch.delete_range(b"a", b"b"));
    assert_valid_with_command_count(limits::BATCH_RANGES_MAX, ranges(limits::BATCH_RANGES_MAX));
    assert_rejected(BATCH_TOO_LARGE, ranges(limits::BATCH_RANGES_MAX + 1));
}

#[test]
fn unknown_kinds_and_inapplicable_fields_are_rejected() {
    for unknown_kind in [0, 99] {
        assert_bad_command(command_on_key(unknown_kind));
    }
    let flag_only_for_redis_commands = flag::RESP3;
    assert_bad_command(command_on_key(kind::PUT).flags(flag_only_for_redis_commands));
    // Only a put or a delete can return the previous value.
    let return_previous_value = flag::PREVIOUS;
    assert_bad_command(command_on_key(kind::APPEND).flags(return_previous_value));
    assert_bad_command(command_on_key(kind::DELETE).flags(flag::KEEP_TTL));
    assert_bad_command(command_on_key(kind::DELETE).flags(flag::RETURN_RESULT));
    // Unlike a transaction, a put has no nested commands.
    assert_bad_command(command_on_key(kind::PUT).sub_commands(1));
    assert_bad_command(command_on_key(kind::DELETE).value(b"v"));
}

#[test]
fn a_flag_is_accepted_only_by_the_kinds_that_it_applies_to() {
    use flag::*;
    let commands = [
        (
            command_on_key(kind::PUT),
            PREVIOUS | KEEP_TTL | CROSS_SHARD | REFUSED,
        ),
        (command_on_key(kind::APPEND), CROSS_SHARD | REFUSED),
        (command_on_key(kind::DELETE), PREVIOUS | CROSS_SHARD),
        (command_on_key(kind::TOUCH), CROSS_SHARD),
        (command_on_key(kind::DELETE_RANGE), LIMITED),
        (command_on_key(kind::PREPARE), 0),
        (
            command_on_key(kind::REDIS),
            RESP3
                | IF_UNCHANGED
                | ACL_SCOPED
                | CROSS_SHARD
                | HAS_PREDECESSOR
                | PREAMBLE
                | RESTRICTED
                | REFUSED
                | NO_GROWTH,
        ),
    ];
    for (command, allowed) in commands {
        for bit in (0..u32::BITS).map(|shift| 1 << shift) {
            let bytes = Batch::new().command(command.flags(bit)).encode();
            assert_eq!(parse_batch(&bytes).is_ok(), allowed & bit != 0, "{bit}");
        }
    }
}

#[test]
fn a_batch_for_client_keys_cannot_replace_the_user_accounts() {
    // A batch addresses either client keys (the default) or the cluster's metadata, which includes
    // the accounts.
    let replace_user_accounts = Command::new(kind::USERS).value(b"{}");
    assert_bad_command(replace_user_accounts);
}

#[test]
fn a_range_deletion_with_an_invalid_limit_is_rejected() {
    // The limit is the most keys to delete: 0 to `DELETE_RANGE_KEYS_MAX`.
    assert_bad_request(Batch::new().delete_all().limit(-1));
    assert_bad_request(
        Batch::new()
            .delete_all()
            .limit(limits::DELETE_RANGE_KEYS_MAX as i64 + 1),
    );
    // A direction makes sense only together with a limit.
    assert_bad_request(Batch::new().delete_all().highest_first());
}

#[test]
fn invalid_ttls_and_lock_requests_are_rejected() {
    // A command has one numeric argument, `operand`. For a put, it is the TTL.
    let put_with_ttl = |ttl_ms| command_on_key(kind::PUT).value(b"v").operand(ttl_ms);
    assert_bad_command(put_with_ttl(-1));

    // The operand of an increment is the amount, so its TTL is a u64 in the value.
    let increment_with_ttl = |encoded_ttl| {
        command_on_key(kind::INCREMENT)
            .operand(1)
            .value(encoded_ttl)
    };
    let half_of_a_u64 = &[1; 4];
    assert_bad_command(increment_with_ttl(half_of_a_u64));

    // Acquiring a lock takes a fixed-size id for the attempt, and a positive TTL.
    let lock = |request_id, ttl_ms| command_on_key(kind::LOCK).value(request_id).operand(ttl_ms);
    let request_id = [1; size_of::<LockRequestId>()];
    assert_bad_command(lock(
        &request_id[..size_of::<LockRequestId>() / 2],
        /* ttl_ms */ 1,
    ));
    assert_bad_command(lock(&request_id, /* ttl_ms */ 0));
}

#[test]
fn an_increment_with_a_ttl_out_of_range_is_rejected() {
    for ttl_ms in [0, TOO_LARGE_FOR_JAVASCRIPT, 3 << 62, u64::MAX] {
        let ttl = ttl_ms.to_le_bytes();
        let increment = command_on_key(kind::INCREMENT).value(&ttl);
        assert_bad_request(Batch::new().command(increment));
    }
}

#[test]
fn increments_and_revisions_out_of_range_are_rejected() {
    assert_bad_request(Batch::new().increment(b"k", TOO_LARGE_FOR_JAVASCRIPT as i64));
    assert_bad_request(Batch::new().increment(b"k", i64::MIN));
    assert_bad_transaction(|t| t.if_revision_is(b"k", TOO_LARGE_FOR_JAVASCRIPT));
    assert_bad_transaction(|t| t.command(command_on_key(kind::REVISION_IS).operand(-1)));
}

/// A *simple write* changes one key, and does not return the previous value.
#[test]
fn a_transaction_holds_only_conditions_followed_by_simple_writes() {
    assert_bad_transaction(|empty| empty);
    assert_bad_transaction(|t| t.put(b"k", b"v").if_exists(b"k"));
    assert_bad_transaction(|t| t.delete_all());
    assert_bad_transaction(|t| t.transaction(|nested| nested.put(b"k", b"v")));
    assert_bad_transaction(|t| t.put_returning_previous(b"k", b"v"));
    assert_bad_transaction(|t| t.command(command_on_key(OPEN_SESSION)));
}

#[test]
fn a_condition_outside_a_transaction_is_rejected() {
    assert_bad_request(Batch::new().if_exists(b"k"));
}

#[test]
fn a_transaction_with_a_key_or_a_missing_sub_command_is_rejected() {
    // A transaction is encoded as one command, which declares how many of the next ones it holds.
    let followed_by_one_put = |command| Batch::new().command(command).put(b"k", b"v");
    assert_bad_request(followed_by_one_put(
        command_on_key(kind::TRANSACT).sub_commands(1),
    ));
    assert_bad_request(followed_by_one_put(
        Command::new(kind::TRANSACT).sub_commands(2),
    ));
}

#[test]
fn a_batch_that_opens_a_session_has_a_secret_and_nothing_else() {
    let bytes = Batch::open_session().encode();
    let summary = parse_batch(&bytes).unwrap();
    assert!(summary.new_session.is_some());
    assert_eq!(summary.count, 1);

    assert_bad_request(Batch::open_session().with_secret(NO_SECRET));
    assert_bad_request(Batch::open_session().put(b"k", b"v"));
    assert_bad_request(Batch::open_session().command(command_on_key(OPEN_SESSION)));
    let already_in_a_session = Batch {
        session: SESSION_ID,
        ..Batch::open_session().sequence(1)
    };
    assert_bad_request(already_in_a_session);
}

#[test]
fn the_session_fields_are_set_all_together_or_not_at_all() {
    let without_session = || Batch::new().put(b"k", b"v");
    assert_bad_request(without_session().with_secret(1));
    assert_bad_request(without_session().sequence(1));
    assert_bad_request(without_session().acknowledging(1));

    let without_sequence = || Batch::in_session(SESSION_ID).put(b"k", b"v");
    assert_bad_request(without_sequence());
    assert_bad_request(without_sequence().sequence(1).with_secret(NO_SECRET));
}

#[test]
fn session_ids_and_sequence_numbers_out_of_range_are_rejected() {
    let batch = |sequence| {
        Batch::in_session(SESSION_ID)
            .sequence(sequence)
            .put(b"k", b"v")
    };
    assert_valid_with_command_count(1, batch(UNACKNOWLEDGED_BATCHES_MAX).acknowledging(0));
    assert_bad_request(batch(UNACKNOWLEDGED_BATCHES_MAX + 1).acknowledging(0));
    // A batch cannot acknowledge its own reply.
    assert_bad_request(batch(5).acknowledging(5));
    assert_bad_request(batch(TOO_LARGE_FOR_JAVASCRIPT).acknowledging(TOO_LARGE_FOR_JAVASCRIPT - 1));
    assert_bad_request(Batch {
        session: TOO_LARGE_FOR_JAVASCRIPT,
        ..batch(1)
    });
}

#[test]
fn malformed_encodings_are_rejected() {
    let valid = || Batch::new().put(b"k", b"v");
    // `data` holds the concatenated keys and values, here "kv". Its length must be what the
    // commands' headers declare.
    assert_bad_request(Batch {
        data: b"kvx".to_vec(),
        ..valid()
    });
    assert_bad_request(Batch {
        data: b"k".to_vec(),
        ..valid()
    });

    let mut with_reserved_field = valid();
    with_reserved_field.headers[0].set_reserved(1);
    assert_bad_request(with_reserved_field);

    assert_valid_with_command_count(1, valid());
    // Trailing bytes count as overhead of the encoding, and these take it over its limit.
    let with_trailing_bytes = [valid().encode(), vec![0; ENCODING_OVERHEAD_BYTES_MAX]].concat();
    assert_eq!(
        error_of(parse_batch(&with_trailing_bytes)),
        Some(BAD_REQUEST)
    );

    let error_of_zeros = |length| error_of(parse_batch(&vec![0; length]));
    assert_eq!(
        error_of_zeros(limits::REDIS_BATCH_BYTES_MAX + 1),
        Some(BATCH_TOO_LARGE)
    );
    // Batches are encoded with FlatBuffers, in which even an empty message needs two u32 offsets.
    for too_short in 0..2 * size_of::<u32>() {
        assert_eq!(error_of_zeros(too_short), Some(BAD_REQUEST));
    }
}

#[test]
fn invalid_reads_are_rejected() {
    let read_error = |keys: &[&[u8]]| error_of(parse_read(&encode_read_request(keys)));
    assert_eq!(read_error(&[b"a", b"bc"]), None);
    assert_eq!(read_error(&[]), None);
    assert_eq!(read_error(&[b"a", b""]), Some(EMPTY_KEY));
    assert_eq!(
        read_error(&[&bytes_of_length(limits::KEY_BYTES_MAX + 1)]),
        Some(KEY_TOO_LARGE)
    );
    let too_many_keys = vec![&b"k"[..]; limits::READ_KEYS_MAX + 1];
    assert_eq!(read_error(&too_many_keys), Some(BATCH_TOO_LARGE));
    assert_eq!(error_of(parse_read(b"garbage")), Some(BAD_REQUEST));
}

#[test]
fn invalid_scans_are_rejected() {
    let scan_error = |change: fn(&mut ScanRequest)| {
        let mut scan = ScanRequest::default();
        change(&mut scan);
        error_of(parse_scan(&scan.encode()))
    };
    assert_eq!(scan_error(|_| {}), None);
    // A scan returns up to `limit` keys from the range `first..end`.
    assert_eq!(
        scan_error(|scan| scan.first = bytes_of_length(RANGE_BOUND_BYTES_MAX)),
        None
    );
    assert_eq!(
        scan_error(|scan| scan.end = bytes_of_length(RANGE_BOUND_BYTES_MAX + 1)),
        Some(KEY_TOO_LARGE)
    );
    assert_eq!(scan_error(|scan| scan.limit = 0), Some(BAD_REQUEST));
    assert_eq!(
        scan_error(|scan| scan.limit = limits::SCAN_PAGE_ENTRIES_MAX as u32 + 1),
        Some(BAD_REQUEST)
    );
    let arbitrary_length = 16;
    let not_a_scan = &encode_read_request(&[b"x"])[..arbitrary_length];
    assert_eq!(error_of(parse_scan(not_a_scan)), Some(BAD_REQUEST));
}

prop_compose! {
    /// Some of the generated kinds, flags, counts and operands are invalid.
    fn any_one_command_batch()(
        kind in 0u8..20,
        flags in 0u32..3,
        sub_commands in 0u16..3,
        key in vec(any::<u8>(), 0..4),
        value in vec(any::<u8>(), 0..9),
        operand in -2i64..3,
    ) -> Batch {
        let command = Command::new(kind).flags(flags).sub_commands(sub_commands);
        Batch::new().command(command.key(&key).value(&value).operand(operand))
    }
}

prop_compose! {
    fn any_batch()(
        commands in vec(any_one_command_batch(), 0..6),
        session_id in 0u64..3,
        sequence in 0u64..3,
        acknowledged in 0u64..3,
    ) -> Batch {
        // The id 0 means no session.
        let empty = Batch::in_session(session_id);
        let mut batch = empty.sequence(sequence).acknowledging(acknowledged);
        for command in commands {
            batch.headers.extend(command.headers);
            batch.data.extend(command.data);
        }
        batch
    }
}

/// If `bytes` passes validation, checks the invariants that the state machine relies on.
fn check_invariants(bytes: &[u8]) -> Result<(), TestCaseError> {
    let Ok(batch) = parse_batch(bytes) else {
        return Ok(());
    };
    let mut top_level_count = 0;
    for (command, sub_commands) in batch.top_level_commands() {
        top_level_count += u32::from(!matches!(command.action, Action::Events { .. }));
        prop_assert!(!matches!(command.action, Action::Condition(_)));
        prop_assert!(command.key.len() <= RANGE_BOUND_BYTES_MAX);
        let mut has_seen_write = false;
        for sub_command in sub_commands {
            prop_assert!(!sub_command.key.is_empty() || sub_command.range_end().is_some());
            match sub_command.action {
                Action::Condition(_) => prop_assert!(!has_seen_write),
                Action::Operation(..) => has_seen_write = true,
                _ => prop_assert!(matches!(command.action, Action::Redis(_))),
            }
        }
    }
    prop_assert_eq!(top_level_count, batch.count);
    Ok(())
}

fn batch_with_many_kinds() -> Batch {
    Batch::in_session(SESSION_ID)
        .sequence(4)
        .acknowledging(2)
        .put(b"key", b"value")
        .transaction(|t| {
            t.if_revision_is(b"k", 3)
                .if_value_is(b"v", b"w")
                .append_to_value(b"x", b"yz")
        })
        .delete_range(b"a", b"b")
        .limit(5)
        .highest_first()
        .increment(b"n", 7)
}

fn overwrite_bytes(mut bytes: Vec<u8>, changes: Vec<(Index, u8)>) -> Vec<u8> {
    for (position, byte) in changes {
        *position.get_mut(&mut bytes) = byte;
    }
    bytes
}

proptest! {
    #![proptest_config(seeds::config(/* cases */ 3000))]

    #[test]
    fn random_batches_that_pass_satisfy_the_invariants(batch in any_batch()) {
        check_invariants(&batch.encode())?;
    }

    #[test]
    fn mutated_batches_that_pass_satisfy_the_invariants(
        changes in vec(any::<(Index, u8)>(), 1..5),
        truncate_at in any::<Option<Index>>(),
    ) {
        let mut bytes = overwrite_bytes(batch_with_many_kinds().encode(), changes);
        if let Some(position) = truncate_at {
            bytes.truncate(position.index(bytes.len()));
        }
        check_invariants(&bytes)?;
        // The other parsers may reject these bytes. Neither they nor `keys` may panic.
        if let Ok(read) = parse_read(&bytes) {
            for _key in read.keys() {}
        }
        let _ = parse_scan(&bytes);
    }

    #[test]
    fn mutated_reads_that_pass_satisfy_the_invariants(changes in vec(any::<(Index, u8)>(), 0..4)) {
        let bytes = overwrite_bytes(encode_read_request(&[b"a", b"bcd", b"ef"]), changes);
        if let Ok(read) = parse_read(&bytes) {
            prop_assert_eq!(read.keys().count(), read.count());
            prop_assert!(read.keys().all(|key| !key.is_empty()));
        }
    }
}

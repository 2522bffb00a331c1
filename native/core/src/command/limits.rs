//! The limits that all nodes of a cluster share. They must equal `LIMITS` in `ts/base/limits.ts`.
//!
//! A TypeScript test parses this file. Each public `usize` constant must be a product of integers
//! on one line, and both files must define the same names.

pub const KEY_BYTES_MAX: usize = 4 * 1024;
pub const VALUE_BYTES_MAX: usize = 1024 * 1024;
pub const BATCH_COMMANDS_MAX: usize = 16_384;
/// The most deleteRange commands in one batch.
pub const BATCH_RANGES_MAX: usize = 16;
/// The most countIs conditions in one batch, and so in one transaction.
pub const TRANSACTION_RANGES_MAX: usize = 64;
pub const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The largest Redis request or transaction, and the largest reply to one.
pub const REDIS_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The limit on a batch that consists of one Redis request: 9.5 MiB. It leaves space beyond
/// `REDIS_BYTES_MAX` for declared keys and scripts, and within `ENTRY_BYTES_MAX` for headers.
pub const REDIS_BATCH_BYTES_MAX: usize = 9728 * 1024;
/// The limit on a client frame with Redis requests or replies.
pub const REDIS_FRAME_BYTES_MAX: usize = 10 * 1024 * 1024;
/// The largest payload of a Raft log entry.
pub const ENTRY_BYTES_MAX: usize = 10 * 1024 * 1024;
/// The most client sessions in one Raft group.
pub const SESSIONS_MAX: usize = 16_384;
/// The most batches of one session whose results the client has not acknowledged.
pub const SESSION_WINDOW: usize = 256;
/// The most bytes of one batch's results that a session stores in order to answer a retry.
pub const SESSION_RESULT_BYTES_MAX: usize = 64 * 1024;
pub const DELETE_RANGE_KEYS_MAX: usize = 100_000;
pub const READ_KEYS_MAX: usize = 16_384;
pub const SCAN_PAGE_ENTRIES_MAX: usize = 16_384;
pub const SCAN_PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The largest size of a group's change log.
pub const CHANGE_LOG_BYTES_MAX: usize = 128 * 1024 * 1024;
pub const CHANGE_LOG_RETENTION_MS: usize = 10 * 60_000;
pub const CLIENT_FRAME_BYTES_MAX: usize = 4 * 1024 * 1024;
pub const PEER_FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The space in a client frame for its own header, and for the headers that `crate::engine` adds.
const FRAME_HEADERS_BYTES: usize = 256;
/// The limit on one encoded response.
pub(crate) const REPLY_BYTES_MAX: usize = CLIENT_FRAME_BYTES_MAX - FRAME_HEADERS_BYTES;
/// The limit on one encoded response with Redis replies.
pub(crate) const REDIS_RESPONSE_BYTES_MAX: usize = REDIS_FRAME_BYTES_MAX - FRAME_HEADERS_BYTES;

/// The size of one element of a page hint (see `store/redis/page_hint.rs`).
pub(crate) const PAGE_WALK_BYTES: usize = 16;
/// The length of the batch id of an `EVENTS` command.
pub(crate) const EVENT_BATCH_ID_BYTES: usize = 24;

const _: () = assert!(ENTRY_BYTES_MAX == crate::record::RECORD_PAYLOAD_BYTES_MAX);
// A response always has space for the result headers of the largest batch (24 bytes per command, 16
// per read key), plus one value. Here and below, 4096 and 1024 are generous allowances for framing.
const _: () = assert!(BATCH_COMMANDS_MAX * 24 + VALUE_BYTES_MAX + 4096 < REPLY_BYTES_MAX);
const _: () = assert!(READ_KEYS_MAX * 16 + VALUE_BYTES_MAX + 4096 < REPLY_BYTES_MAX);
// The largest legal put fits into a batch, and the largest batch into an entry.
const _: () = assert!(KEY_BYTES_MAX + VALUE_BYTES_MAX + 1024 <= BATCH_BYTES_MAX);
const _: () = assert!(REDIS_BATCH_BYTES_MAX + 1024 <= ENTRY_BYTES_MAX);
const _: () = assert!(BATCH_COMMANDS_MAX * 24 + REDIS_BYTES_MAX + 4096 < REDIS_RESPONSE_BYTES_MAX);
const _: () = assert!(KEY_BYTES_MAX == eraft_redis::KEY_BYTES_MAX);
const _: () = assert!(VALUE_BYTES_MAX == eraft_redis::VALUE_BYTES_MAX);

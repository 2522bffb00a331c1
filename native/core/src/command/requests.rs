//! Parses and validates read requests: `ReadBatch`, `ScanRequest` and `ChangeRequest` (a poll of a
//! watch). `proto/command.fbs` describes their fields.

use super::batch::verify_root;
use super::error::malformed;
use super::limits::{CLIENT_FRAME_BYTES_MAX, KEY_BYTES_MAX, READ_KEYS_MAX, SCAN_PAGE_ENTRIES_MAX};
use super::{BatchError, RedisReads};
use crate::bytes::nonzero;
use crate::generated::command::eraft::command as fbs;

/// A bit of `ReadBatch.flags`: omit values from the response.
const FLAG_NO_VALUES: u8 = 1;
/// A bit of `ReadBatch.flags`: see `ReadRequest::wants_absence_tokens`.
const FLAG_ABSENCE_TOKENS: u8 = 2;
/// A bit of `ReadBatch.flags`: all values must be from the same moment. The read therefore fails if
/// a cross-shard transaction has locked one of the keys, even if it is a stale read. The locked
/// key's value may be older than the others.
const FLAG_POINT_IN_TIME: u8 = 4;
// The values of the `consistency` field.
const LINEARIZABLE: u8 = 0;
const STALE: u8 = 1;

/// Which locks of cross-shard transactions make a read of their keys fail.
#[derive(Clone, Copy, Debug)]
pub enum BlockingLocks {
    All,
    /// Those that could hide a write up to this revision.
    UpToRevision(u64),
}

/// A validated batch of point reads.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest<'a> {
    /// If true, only existence and revision are returned.
    pub no_values: bool,
    pub blocking_locks: BlockingLocks,
    /// If true, each absent key gets a token. If two reads return the same token, the key was not
    /// created and deleted again between them.
    pub wants_absence_tokens: bool,
    /// The cross-shard snapshot to read from, or `None` for the current state.
    pub cross_shard_snapshot_id: Option<u64>,
    /// True if the request addresses system keys instead of client keys.
    pub system: bool,
    /// Redis commands on these keys, which run instead of the point reads.
    pub redis: Option<RedisReads<'a>>,
    key_lengths: &'a [[u8; 4]],
    data: &'a [u8],
}

impl<'a> ReadRequest<'a> {
    /// Returns the number of keys.
    pub fn count(&self) -> usize {
        self.key_lengths.len()
    }

    /// Returns true if the result depends only on the current values of `keys`.
    pub fn depends_only_on_keys(&self) -> bool {
        let has_undeclared_keys = self.redis.is_some_and(|reads| reads.has_undeclared_keys);
        self.count() > 0
            && !self.system
            && self.cross_shard_snapshot_id.is_none()
            && !has_undeclared_keys
    }

    /// Iterates over the keys in order. `parse_read` has checked that their lengths add up to the
    /// data length.
    pub fn keys(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let mut data = self.data;
        self.key_lengths.iter().map(move |length| {
            let (key, rest) = data.split_at(u32::from_le_bytes(*length) as usize);
            data = rest;
            key
        })
    }
}

/// The state from which a page of a scan is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanSource {
    Current,
    /// The current state, which is kept open for the later pages.
    NewSnapshot,
    /// A cross-shard snapshot, or the read snapshot that the scan's first page opened.
    Snapshot {
        id: u64,
    },
}

/// What a page of a scan contains.
#[derive(Clone, Copy, Debug)]
pub enum ScanOutput<'a> {
    Entries,
    /// If the first entry is a collection, its value is the reply to this command. Any user may
    /// ask for it, because the command can read only that key (see `store/redis/query.rs`).
    Query(&'a [u8]),
    /// One part of a large reply to a command on the key `first`. It is for the Redis listener,
    /// which chooses the ACL scope and the cost limit.
    ReplyPart(RedisReads<'a>),
}

/// A validated request for one page of a scan.
#[derive(Clone, Copy, Debug)]
pub struct ParsedScan<'a> {
    /// The inclusive start. Empty means unbounded.
    pub first: &'a [u8],
    /// The exclusive end. Empty means unbounded.
    pub end: &'a [u8],
    pub reverse: bool,
    pub keys_only: bool,
    pub skip_locks: bool,
    pub skip_collections: bool,
    pub output: ScanOutput<'a>,
    pub limit: usize,
    pub page_bytes: usize,
    pub source: ScanSource,
    pub blocking_locks: BlockingLocks,
    /// True if the request addresses system keys.
    pub system: bool,
}

/// A validated request for one page of a group's change log. `ChangeRequest` in `proto/command.fbs`
/// describes the fields.
#[derive(Clone, Copy, Debug)]
pub struct ParsedChangeRequest<'a> {
    /// The position in the change log from which to read.
    pub position: u64,
    pub first: &'a [u8],
    pub end: &'a [u8],
    /// A watch may first receive the existing keys in `[first, end)`, interleaved with the changes.
    /// The existing keys from this one on have not been sent yet, so their changes are omitted.
    /// `None` if all have been sent.
    pub next_unsent_key: Option<&'a [u8]>,
    /// Bit n selects the changes of kind n, such as puts or deletes.
    pub kinds: u8,
    pub page_bytes: usize,
    pub keys_only: bool,
}

/// Parses and validates a `ChangeRequest`.
pub fn parse_changes(bytes: &[u8]) -> Result<ParsedChangeRequest<'_>, BatchError> {
    let table =
        verify_root::<fbs::ChangeRequest>(bytes, CLIENT_FRAME_BYTES_MAX, "not a ChangeRequest")?;
    let (first, end) = (bound(table.first())?, bound(table.end())?);
    let next_unsent_key = Some(bound(table.next_unsent_key())?).filter(|key| !key.is_empty());
    if next_unsent_key.is_some_and(|key| key < first || (!end.is_empty() && key > end)) {
        return malformed("the first unsent key is outside the watched range");
    }
    Ok(ParsedChangeRequest {
        position: table.position(),
        first,
        end,
        next_unsent_key,
        kinds: table.kinds(),
        page_bytes: table.page_bytes() as usize,
        keys_only: table.keys_only(),
    })
}

/// Validates a bound of a key range. An absent one is empty.
fn bound(vector: Option<flatbuffers::Vector<'_, u8>>) -> Result<&[u8], BatchError> {
    match vector.map_or(&[][..], |vector| vector.bytes()) {
        // A bound may be the successor of the longest key, which is one byte longer.
        key if key.len() > KEY_BYTES_MAX + 1 => Err(BatchError::KeyTooLarge { bytes: key.len() }),
        key => Ok(key),
    }
}

fn redis_reads(
    vector: Option<flatbuffers::Vector<'_, u8>>,
) -> Result<Option<RedisReads<'_>>, BatchError> {
    vector
        .map(|vector| RedisReads::parse(vector.bytes()))
        .transpose()
}

fn blocking_locks(consistency: u8, min_revision: u64) -> Result<BlockingLocks, BatchError> {
    match consistency {
        LINEARIZABLE => Ok(BlockingLocks::All),
        STALE => Ok(BlockingLocks::UpToRevision(min_revision)),
        _ => malformed("unknown consistency level"),
    }
}

/// Parses and validates a `ReadBatch`.
pub fn parse_read(bytes: &[u8]) -> Result<ReadRequest<'_>, BatchError> {
    let table = verify_root::<fbs::ReadBatch>(bytes, CLIENT_FRAME_BYTES_MAX, "not a ReadBatch")?;
    let lengths = table.key_lengths().map_or(&[][..], |vector| vector.bytes());
    let data = table.data().map_or(&[][..], |vector| vector.bytes());
    let (lengths, rest) = lengths.as_chunks::<4>();
    if lengths.len() > READ_KEYS_MAX {
        return Err(BatchError::TooLarge {
            bytes: bytes.len(),
            commands: lengths.len(),
        });
    }
    let mut sum = 0usize;
    for length in lengths {
        let length = u32::from_le_bytes(*length) as usize;
        if length == 0 {
            return Err(BatchError::KeyEmpty);
        }
        if length > KEY_BYTES_MAX {
            return Err(BatchError::KeyTooLarge { bytes: length });
        }
        sum += length;
    }
    if !rest.is_empty() || sum != data.len() {
        return malformed("the key lengths do not add up to the data length");
    }
    if table.flags() & !(FLAG_NO_VALUES | FLAG_ABSENCE_TOKENS | FLAG_POINT_IN_TIME) != 0 {
        return malformed("unknown read flag");
    }
    let blocking_locks = blocking_locks(table.consistency(), table.min_revision())?;
    Ok(ReadRequest {
        no_values: table.flags() & FLAG_NO_VALUES != 0,
        blocking_locks: match table.flags() & FLAG_POINT_IN_TIME {
            0 => blocking_locks,
            _ => BlockingLocks::All,
        },
        wants_absence_tokens: table.flags() & FLAG_ABSENCE_TOKENS != 0,
        cross_shard_snapshot_id: nonzero(table.snapshot_id()),
        system: table.system(),
        redis: redis_reads(table.redis())?,
        key_lengths: lengths,
        data,
    })
}

/// Parses and validates a `ScanRequest`.
pub fn parse_scan(bytes: &[u8]) -> Result<ParsedScan<'_>, BatchError> {
    let table =
        verify_root::<fbs::ScanRequest>(bytes, CLIENT_FRAME_BYTES_MAX, "not a ScanRequest")?;
    let scan = ParsedScan {
        first: bound(table.first())?,
        end: bound(table.end())?,
        reverse: table.reverse(),
        skip_locks: table.skip_locks(),
        skip_collections: table.skip_collections(),
        keys_only: table.keys_only(),
        limit: table.limit() as usize,
        page_bytes: table.page_bytes() as usize,
        source: match (table.open_snapshot(), table.snapshot_id()) {
            (false, 0) => ScanSource::Current,
            (true, 0) => ScanSource::NewSnapshot,
            (false, id) => ScanSource::Snapshot { id },
            (true, _) => return malformed("a scan both opens and names a read snapshot"),
        },
        blocking_locks: blocking_locks(table.consistency(), table.min_revision())?,
        system: table.system(),
        output: match (table.query(), redis_reads(table.redis())?) {
            (None, None) => ScanOutput::Entries,
            (Some(query), None) => ScanOutput::Query(query.bytes()),
            (None, Some(reads)) => ScanOutput::ReplyPart(reads),
            (Some(_), Some(_)) => return malformed("a scan has both a query and a Redis read"),
        },
    };
    if scan.limit == 0 || scan.limit > SCAN_PAGE_ENTRIES_MAX {
        return malformed("the page limit is 0 or exceeds the maximum");
    }
    Ok(scan)
}

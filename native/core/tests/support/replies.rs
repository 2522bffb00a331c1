//! Decodes the store's responses to batches, reads and scans.

use eraft_core::generated::command::eraft::command as fbs;

// Flags of a command's result.
const RESULT_HAS_ENTRY: u32 = 1;
const RESULT_IS_CONDITION: u32 = 2;
const RESULT_VALUE_OMITTED: u32 = 4;

// An entry's header packs its key length and two flags into one number.
const ENTRY_KEY_LENGTH_MASK: u32 = (1 << 30) - 1;
const ENTRY_VALUE_OMITTED: u32 = 1 << 30;
const ENTRY_PRESENT: u32 = 1 << 31;

/// The decoded response to one batch of commands. `ResultBatch` and the other `fbs` types are
/// defined in command.fbs, which also lists the status codes. Status 0 means success.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub status: u8,
    /// Commands are numbered consecutively by *revision*. This is that of the batch's first one.
    pub first_revision: u64,
    /// The number of commands in the batch.
    pub count: u32,
    /// The sequence number of the last applied batch of the client's session, or 0 without one.
    pub last_sequence: u64,
    pub results: Vec<CommandResult>,
}

/// The decoded result of one command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandResult {
    pub status: u8,
    /// For a failed transaction: how many conditions failed. One result for each of them follows.
    /// For such a condition: its position in the transaction.
    pub count: u16,
    /// The numeric result, such as the new value after an increment.
    pub number: i64,
    /// True if this is a failed condition of the preceding transaction.
    pub is_condition: bool,
    pub entry: Option<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Empty except in scans.
    pub key: Vec<u8>,
    pub revision: u64,
    /// `None` if the value was not requested, or did not fit into the response.
    pub value: Option<Vec<u8>>,
}

impl Entry {
    /// Returns a present entry without a key, as point reads and commands return it.
    pub fn some(revision: u64, value: &[u8]) -> Option<Entry> {
        Some(Entry {
            key: Vec::new(),
            revision,
            value: Some(value.to_vec()),
        })
    }
}

impl CommandResult {
    pub fn number(number: i64) -> CommandResult {
        CommandResult {
            number,
            ..CommandResult::default()
        }
    }

    pub fn status(status: u8) -> CommandResult {
        CommandResult {
            status,
            ..CommandResult::default()
        }
    }

    pub fn entry(entry: Option<Entry>) -> CommandResult {
        CommandResult {
            entry,
            ..CommandResult::default()
        }
    }
}

pub fn decode_reply(bytes: &[u8]) -> Reply {
    let batch = flatbuffers::root::<fbs::ResultBatch>(bytes).expect("a ResultBatch");
    let mut data = batch.data().map_or(&[][..], |data| data.bytes());
    let results = batch
        .results()
        .into_iter()
        .flatten()
        .map(|result| decode_command_result(result, &mut data))
        .collect();
    assert!(data.is_empty(), "unexpected data after the last result");
    Reply {
        status: batch.status(),
        first_revision: batch.first_revision(),
        count: batch.count(),
        last_sequence: batch.last_sequence(),
        results,
    }
}

fn decode_command_result(result: &fbs::CommandResult, data: &mut &[u8]) -> CommandResult {
    let flags = u32::from(result.flags());
    let present = flags & RESULT_HAS_ENTRY != 0;
    let value_omitted = flags & RESULT_VALUE_OMITTED != 0;
    let value = take(
        data,
        if value_omitted {
            0
        } else {
            result.value_length()
        },
    );
    CommandResult {
        status: result.status(),
        count: result.count(),
        number: result.number(),
        is_condition: flags & RESULT_IS_CONDITION != 0,
        entry: present.then(|| Entry {
            key: Vec::new(),
            revision: result.revision(),
            value: (!value_omitted).then_some(value),
        }),
    }
}

fn take(data: &mut &[u8], length: u32) -> Vec<u8> {
    let (taken, rest) = data.split_at(length as usize);
    *data = rest;
    taken.to_vec()
}

/// Decodes the output of `Store::apply` into the index and the replies of each log record. A
/// record's output is a 24-byte header and then `bytes` bytes, with one reply per batch:
///
/// ```text
/// header | index u64 | term u64 | batches u32 | bytes u32 |
/// reply  | length u32 | zero u32 | ResultBatch, padded to a multiple of 8 bytes |
/// ```
pub fn decode_replies(mut remaining: &[u8]) -> Vec<(u64, Vec<Reply>)> {
    let mut records = Vec::new();
    while !remaining.is_empty() {
        let u64_at = |at: usize| u64::from_le_bytes(remaining[at..at + 8].try_into().unwrap());
        let u32_at = |at: usize| u32::from_le_bytes(remaining[at..at + 4].try_into().unwrap());
        let (index, batches, bytes) = (u64_at(0), u32_at(16), u32_at(20) as usize);
        let mut payload = &remaining[24..24 + bytes];
        let mut replies = Vec::new();
        for _ in 0..batches {
            let length = u32::from_le_bytes(payload[..4].try_into().unwrap()) as usize;
            assert_eq!(payload[4..8], [0; 4]);
            replies.push(decode_reply(&payload[8..8 + length]));
            payload = &payload[8 + length.next_multiple_of(8)..];
        }
        assert!(payload.is_empty());
        records.push((index, replies));
        remaining = &remaining[24 + bytes..];
    }
    records
}

/// Returns the revision of the read, and the entry of each key.
pub fn decode_read_result(bytes: &[u8]) -> (u64, Vec<Option<Entry>>) {
    let result = flatbuffers::root::<fbs::ReadResult>(bytes).expect("a ReadResult");
    let mut data = result.data().map_or(&[][..], |data| data.bytes());
    let entries = result
        .entries()
        .into_iter()
        .flatten()
        .map(|entry| decode_entry(entry, &mut data))
        .collect();
    assert!(data.is_empty(), "unexpected data after the last entry");
    (result.revision(), entries)
}

fn decode_entry(entry: &fbs::EntryHeader, data: &mut &[u8]) -> Option<Entry> {
    let flags = entry.key_length_and_flags();
    let value_omitted = flags & ENTRY_VALUE_OMITTED != 0;
    let key = take(data, flags & ENTRY_KEY_LENGTH_MASK);
    let value = take(
        data,
        if value_omitted {
            0
        } else {
            entry.value_length()
        },
    );
    (flags & ENTRY_PRESENT != 0).then(|| Entry {
        key,
        revision: entry.revision(),
        value: (!value_omitted).then_some(value),
    })
}

/// One page of the results of a range scan.
#[derive(Default)]
pub struct Page {
    pub revision: u64,
    /// True if the range has further keys after this page.
    pub more: bool,
    /// The id of the read snapshot from which the scan continues, or 0 if there is none.
    pub snapshot: u64,
    pub entries: Vec<Entry>,
}

impl Page {
    pub fn keys(&self) -> Vec<&[u8]> {
        self.entries.iter().map(|entry| &entry.key[..]).collect()
    }
}

pub fn decode_scan_page(bytes: &[u8]) -> Page {
    let page = flatbuffers::root::<fbs::ScanPage>(bytes).expect("a ScanPage");
    let mut data = page.data().map_or(&[][..], |data| data.bytes());
    let entries = page
        .entries()
        .into_iter()
        .flatten()
        .map(|entry| decode_entry(entry, &mut data).expect("present"))
        .collect();
    assert!(data.is_empty(), "unexpected data after the last entry");
    Page {
        revision: page.revision(),
        more: page.more(),
        snapshot: page.snapshot(),
        entries,
    }
}

//! Sends requests to a storage engine, and decodes its three kinds of output:
//!
//! - A *result* is queued for an applied log entry. It has one `Reply` per client request in it.
//! - A *response* is queued when a background request completes, such as a read from disk.
//! - An *answer* is what a read returns immediately. It has the values if RocksDB has them in
//!   memory. Otherwise it is empty, and the values follow in a response.
//!
//! `TestEngine` dereferences to the engine's `EngineHandle`, which has the methods that work on raw
//! bytes, and `poll`, which returns the status. `GROUP` is the tests' default Raft group.

use std::ops::RangeInclusive;

use eraft_core::command::ScanSource;
use eraft_core::engine::{
    Announcement, EngineError, EngineHandle, ErrorCode, Lookup, Output, RESPONSE_HEADER_BYTES,
    RESULT_HEADER_BYTES, ReadRequest, SnapshotRequest,
};
use eraft_core::store::CACHED_HEADER_BYTES;

use super::batches::{
    Entry as KeyValue, GROUP, Page, Reply, ScanRequest, decode_read_result, decode_reply,
    decode_scan_page, encode_read_request,
};
use super::engines::{MIB, u32_at};
use super::test_engine::TestEngine;

/// A read and its answer both start with two u32 fields: the length of the body and the request id.
pub const READ_HEADER_BYTES: usize = 8;
/// Each read, answer, reply and response is padded to a multiple of this many bytes.
const ALIGNMENT: usize = 8;

pub struct EntryResult {
    pub index: u64,
    pub group: u32,
    /// One reply for each batch (the commands of one client request) in the log entry.
    pub replies: Vec<Reply>,
}

pub struct Response {
    pub request_id: u32,
    pub outcome: Result<Vec<u8>, EngineError>,
}

pub struct ReadData {
    /// The number of commands that had been applied when the keys were read.
    pub revision: u64,
    /// The value and metadata of each requested key, or `None` if the key does not exist.
    pub entries: Vec<Option<KeyValue>>,
}

impl ReadData {
    pub fn decode(bytes: &[u8]) -> ReadData {
        let (revision, entries) = decode_read_result(bytes);
        ReadData { revision, entries }
    }

    /// A value is `None` if its key does not exist, or if it did not fit into the response.
    pub fn values(&self) -> Vec<Option<Vec<u8>>> {
        self.entries
            .iter()
            .map(|entry| entry.clone()?.value)
            .collect()
    }

    pub fn first_value(&self) -> Option<String> {
        self.values()
            .remove(0)
            .map(|bytes| String::from_utf8(bytes).unwrap())
    }
}

pub fn with_read_header(request_id: u32, body: &[u8]) -> Vec<u8> {
    let length = body.len() as u32;
    let mut request = [&length.to_le_bytes(), &request_id.to_le_bytes(), body].concat();
    request.resize(request.len().next_multiple_of(ALIGNMENT), 0);
    request
}

pub fn read_request(request_id: u32, keys: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let keys: Vec<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
    with_read_header(request_id, &encode_read_request(&keys))
}

/// The engine's immediate answer to one read.
pub struct ReadAnswer {
    pub request_id: u32,
    /// `None` if the values will come through the response queue.
    pub data: Option<ReadData>,
}

#[derive(Debug, PartialEq)]
pub enum CacheLookup {
    Found(Vec<u8>),
    Absent,
    /// The key may be on disk, or a write whose reply is already out has not reached RocksDB yet.
    CannotAnswerFromMemory,
    /// The value needs a buffer of this many bytes.
    NeedsBufferOf(usize),
}

#[derive(Clone, Copy)]
pub enum ScanAt {
    CurrentState,
    /// Creates a RocksDB snapshot. The scan returns the snapshot's id, for use in later scans.
    NewRocksDbSnapshot,
    RocksDbSnapshot(u64),
}

/// Decodes the first result in `bytes`, and advances `bytes` past it.
fn decode_next_result(bytes: &mut &[u8]) -> EntryResult {
    // A result's header starts with the log index, and a reply's header with the reply's length.
    const REPLY_COUNT_OFFSET: usize = 16;
    const PAYLOAD_LENGTH_OFFSET: usize = 20;
    const GROUP_OFFSET: usize = 24;
    const REPLY_HEADER_BYTES: usize = 8;
    let (header, rest) = bytes.split_at(RESULT_HEADER_BYTES);
    let (mut payload, rest) = rest.split_at(u32_at(header, PAYLOAD_LENGTH_OFFSET) as usize);
    *bytes = rest;
    let mut replies = Vec::new();
    for _ in 0..u32_at(header, REPLY_COUNT_OFFSET) {
        let length = u32_at(payload, 0) as usize;
        replies.push(decode_reply(&payload[REPLY_HEADER_BYTES..][..length]));
        payload = &payload[REPLY_HEADER_BYTES + length.next_multiple_of(ALIGNMENT)..];
    }
    assert!(payload.is_empty());
    EntryResult {
        index: u64::from_le_bytes(*header.first_chunk().unwrap()),
        group: u32_at(header, GROUP_OFFSET),
        replies,
    }
}

pub fn decode_entry_results(mut bytes: &[u8]) -> Vec<EntryResult> {
    let mut results = Vec::new();
    while !bytes.is_empty() {
        results.push(decode_next_result(&mut bytes));
    }
    results
}

/// Decodes the first response in `bytes`, and advances `bytes` past it.
fn decode_next_response(bytes: &mut &[u8]) -> Response {
    const SUCCESS: u32 = 0;
    let [body_length, request_id, status] = [0, 4, 8].map(|offset| u32_at(bytes, offset));
    let end = RESPONSE_HEADER_BYTES + body_length as usize;
    let body = &bytes[RESPONSE_HEADER_BYTES..end];
    *bytes = &bytes[end.next_multiple_of(ALIGNMENT)..];
    let outcome = match status {
        SUCCESS => Ok(body.to_vec()),
        code => Err(EngineError::new(
            ErrorCode::from_wire_code(code as u16),
            String::from_utf8_lossy(body),
        )),
    };
    Response {
        request_id,
        outcome,
    }
}

/// Sends concatenated read requests, and returns one answer for each.
pub fn send_reads(handle: &EngineHandle, group: u32, requests: &[u8]) -> Vec<ReadAnswer> {
    let mut buffer = vec![0; 64 * 1024];
    let Output::Written(length) = handle.read(group, requests, &mut buffer).unwrap() else {
        panic!("the buffer is too small")
    };
    let mut bytes = &buffer[..length];
    let mut answers = Vec::new();
    while !bytes.is_empty() {
        let (length, request_id) = (u32_at(bytes, 0) as usize, u32_at(bytes, 4));
        let body = &bytes[READ_HEADER_BYTES..][..length];
        let data = (length > 0).then(|| ReadData::decode(body));
        answers.push(ReadAnswer { request_id, data });
        bytes = &bytes[READ_HEADER_BYTES + length.next_multiple_of(ALIGNMENT)..];
    }
    answers
}

fn checked_length(output: Output) -> usize {
    let Output::Written(length) = output else {
        panic!("the output must fit in the buffer")
    };
    length
}

impl TestEngine {
    pub fn take_entry_results(&self) -> Vec<EntryResult> {
        let mut buffer = vec![0; 4 * MIB];
        let length = checked_length(self.take_results(&mut buffer));
        decode_entry_results(&buffer[..length])
    }

    pub fn result_queue_bytes(&self) -> u64 {
        self.poll().results_bytes
    }

    pub fn take_indexes_of_results(&self) -> Vec<u64> {
        self.take_entry_results()
            .iter()
            .map(|result| result.index)
            .collect()
    }

    /// Calls `send` with a new request id, and returns that id.
    pub fn start_request(&self, send: impl FnOnce(u32) -> Result<(), EngineError>) -> u32 {
        let request_id = self.next_request_id.get();
        self.next_request_id.set(request_id + 1);
        send(request_id).unwrap();
        request_id
    }

    pub fn has_response(&self) -> bool {
        self.poll().responses_bytes > 0
    }

    pub fn take_all_responses(&self) -> Vec<Response> {
        let mut buffer = vec![0; 4 * MIB];
        let length = checked_length(self.take_responses(&mut buffer));
        let mut bytes = &buffer[..length];
        let mut responses = Vec::new();
        while !bytes.is_empty() {
            responses.push(decode_next_response(&mut bytes));
        }
        responses
    }

    /// Returns the request id of each queued response, and whether the request succeeded.
    pub fn take_request_outcomes(&self) -> Vec<(u32, Result<(), ErrorCode>)> {
        let summarize = |response: Response| {
            let outcome = response.outcome.map(|_body| ());
            (response.request_id, outcome.map_err(|error| error.code))
        };
        self.take_all_responses()
            .into_iter()
            .map(summarize)
            .collect()
    }

    /// Lets the engine work until it has responses. Returns the one for `request_id`, which must be
    /// among them, and discards the others.
    pub fn await_response(&self, request_id: u32) -> Result<Vec<u8>, EngineError> {
        self.step_to_idle_or_wait_until(|| self.has_response());
        let mut responses = self.take_all_responses().into_iter();
        let response = responses.find(|response| response.request_id == request_id);
        response
            .unwrap_or_else(|| panic!("no response: {:?}", self.failure()))
            .outcome
    }

    /// Like `start_request`, but also lets the engine work, and returns the response.
    pub fn request_and_wait(
        &self,
        send: impl FnOnce(u32) -> Result<(), EngineError>,
    ) -> Result<Vec<u8>, EngineError> {
        self.await_response(self.start_request(send))
    }

    fn send_read(&self, group: u32, keys: &[impl AsRef<[u8]>]) -> ReadAnswer {
        // Cannot collide with the ids from `start_request`, which count up from 1.
        const REQUEST_ID: u32 = u32::MAX;
        let answer = send_reads(self, group, &read_request(REQUEST_ID, keys)).remove(0);
        assert_eq!(answer.request_id, REQUEST_ID);
        answer
    }

    pub fn read_without_disk_io(&self, group: u32, keys: &[impl AsRef<[u8]>]) -> ReadData {
        self.send_read(group, keys)
            .data
            .expect("the keys are in memory")
    }

    pub fn read_allowing_disk_io(&self, keys: &[impl AsRef<[u8]>]) -> ReadData {
        let ReadAnswer { request_id, data } = self.send_read(GROUP, keys);
        data.unwrap_or_else(|| ReadData::decode(&self.await_response(request_id).unwrap()))
    }

    /// Panics if the key would have to be read from disk.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<String> {
        self.read_without_disk_io(GROUP, &[key]).first_value()
    }

    pub fn get_allowing_disk_io(&self, key: impl AsRef<[u8]>) -> Option<String> {
        self.read_allowing_disk_io(&[key]).first_value()
    }

    /// Looks for one key in the memtables and caches, and never falls back to the disk.
    pub fn look_up_in_cache(&self, key: impl AsRef<[u8]>) -> CacheLookup {
        self.look_up_in_cache_with_buffer(key, &mut vec![0; MIB])
    }

    pub fn look_up_in_cache_with_buffer(
        &self,
        key: impl AsRef<[u8]>,
        buffer: &mut [u8],
    ) -> CacheLookup {
        match self.get_cached(GROUP, key.as_ref(), buffer, None).unwrap() {
            Lookup::Found(Output::Written(end)) => {
                CacheLookup::Found(buffer[CACHED_HEADER_BYTES..end].to_vec())
            }
            Lookup::Found(Output::NeedsBytes(bytes)) => CacheLookup::NeedsBufferOf(bytes),
            Lookup::Absent => CacheLookup::Absent,
            Lookup::Miss => CacheLookup::CannotAnswerFromMemory,
        }
    }

    /// Requests a scan of the two lowest keys, and returns the request id.
    pub fn start_scan(&self, at: ScanAt) -> u32 {
        let source = match at {
            ScanAt::CurrentState => ScanSource::Current,
            ScanAt::NewRocksDbSnapshot => ScanSource::NewSnapshot,
            ScanAt::RocksDbSnapshot(id) => ScanSource::Snapshot { id },
        };
        let scan = ScanRequest {
            limit: 2,
            source,
            ..ScanRequest::default()
        };
        self.start_request(|id| self.scan(GROUP, id, &scan.encode()))
    }

    pub fn scan_first_two_keys(&self, at: ScanAt) -> Result<Page, EngineError> {
        Ok(decode_scan_page(&self.await_response(self.start_scan(at))?))
    }

    /// Returns the encoded entries if the WAL has them in memory, and no bytes otherwise.
    pub fn cached_log_entries(&self, indexes: RangeInclusive<u64>) -> Vec<u8> {
        let mut buffer = vec![0; MIB];
        // The tail is the WAL's in-memory copy of its newest entries.
        let length = self.read_tail(
            GROUP,
            *indexes.start(),
            *indexes.end(),
            /* bytes_max */ buffer.len(),
            &mut buffer,
        );
        buffer[..length.unwrap().map_or(0, checked_length)].to_vec()
    }

    /// Requests encoded entries from the WAL on disk, and returns the request id.
    pub fn start_log_fetch(&self, indexes: RangeInclusive<u64>, bytes_max: usize) -> u32 {
        let (from, to) = indexes.into_inner();
        let request = ReadRequest::LogEntries {
            group: GROUP,
            from,
            to,
            bytes_max,
        };
        self.start_request(|id| self.submit_read(request, id))
    }
}

type Submitted = Result<(), EngineError>;

/// Shorthands for background requests. `tag` is the request id.
impl TestEngine {
    pub fn scan(&self, group: u32, tag: u32, request: &[u8]) -> Submitted {
        self.submit_read(
            ReadRequest::Scan {
                group,
                request: request.to_vec(),
            },
            tag,
        )
    }

    pub fn open_snapshot(&self, group: u32, tag: u32) -> Submitted {
        self.submit_snapshot_request(SnapshotRequest::OpenSnapshot { group }, tag)
    }

    pub fn archive(&self, group: u32, tag: u32) -> Submitted {
        self.submit_snapshot_request(SnapshotRequest::Archive { group }, tag)
    }

    pub fn open_stream(
        &self,
        group: u32,
        cross_shard_snapshot_id: Option<u64>,
        tag: u32,
    ) -> Submitted {
        self.submit_snapshot_request(
            SnapshotRequest::OpenStream {
                group,
                cross_shard_snapshot_id,
                content: eraft_core::engine::StreamContent::Snapshot,
            },
            tag,
        )
    }

    pub fn read_stream(&self, stream_id: u32, tag: u32) -> Submitted {
        self.submit_snapshot_request(SnapshotRequest::ReadStream { stream_id }, tag)
    }

    pub fn receive_snapshot(&self, group: u32, announcement: Announcement, tag: u32) -> Submitted {
        self.submit_snapshot_request(
            SnapshotRequest::BeginReceive {
                group,
                announcement,
            },
            tag,
        )
    }

    pub fn receive_part(&self, group: u32, bytes: &[u8], tag: u32) -> Submitted {
        self.submit_snapshot_request(
            SnapshotRequest::ReceivePart {
                group,
                bytes: bytes.to_vec(),
            },
            tag,
        )
    }

    pub fn install_snapshot(
        &self,
        group: u32,
        index: u64,
        term: u64,
        conf: Option<(u64, Vec<u8>)>,
        tag: u32,
    ) -> Submitted {
        self.submit_snapshot_request(
            SnapshotRequest::Install {
                group,
                index,
                term,
                conf,
            },
            tag,
        )
    }

    pub fn remove_group(&self, group: u32, replica_id: u64, tag: u32) -> Submitted {
        self.submit_snapshot_request(SnapshotRequest::RemoveReplica { group, replica_id }, tag)
    }
}

//! Wrappers around `Store` that encode requests and decode responses.
//!
//! Methods that name no Raft group use the default one, `GROUP`. Reading from *memory* uses only
//! the memtables and the caches.

use eraft_core::store::{
    AppliedPosition, ApplyMode, CACHED_HEADER_BYTES, CachedRead, Export, KeyRange, ReadSnapshot,
    StagedState, Store, StoreError,
};

use super::batches::{
    Entry, GROUP, Page, Reply, ScanRequest, decode_apply_output, decode_read_result,
    decode_scan_page, encode_read_request, parse_records,
};

/// Makes the store return a reply to each client request in the records.
pub const WITH_REPLIES: ApplyMode = ApplyMode {
    wants_results: true,
    no_slowdown: false,
};
pub const WITHOUT_REPLIES: ApplyMode = ApplyMode {
    wants_results: false,
    no_slowdown: false,
};
/// Like `WITH_REPLIES`, but fails with `StoreError::Busy` instead of waiting for a disk read or a
/// RocksDB write stall.
pub const NONBLOCKING: ApplyMode = ApplyMode {
    wants_results: true,
    no_slowdown: true,
};

pub type Row = (Vec<u8>, Vec<u8>);

#[derive(Debug, PartialEq)]
pub struct Executed {
    /// The log position of the last record that was executed.
    pub position: AppliedPosition,
    /// For each record, one reply per client request in it.
    pub replies_by_record: Vec<Vec<Reply>>,
}

#[derive(Debug, PartialEq)]
pub struct ReadResult {
    /// The group's *revision*, a counter of its commands, at the time of the read.
    pub revision: u64,
    /// The value and revision of each requested key, or `None` if the key is absent.
    pub entries: Vec<Option<Entry>>,
}

#[derive(Debug, PartialEq)]
pub enum MemoryRead {
    Found(Vec<u8>),
    Absent,
    /// The answer is unknown without reading the disk, or the group does not own the key.
    NotInMemory,
}

pub trait StoreHelpers {
    fn store(&self) -> &Store;

    /// Computes the replies to `records`, and buffers their changes without writing to RocksDB.
    fn execute_records(&self, records: &[u8], mode: ApplyMode) -> Result<Executed, StoreError> {
        let records = &mut parse_records(records);
        call_and_decode_replies(|out| self.store().execute(GROUP, records, mode, out))
    }

    /// Writes the buffer of `execute_records` to RocksDB. Only then do reads see the changes.
    fn write_buffered_changes(&self) -> Result<AppliedPosition, StoreError> {
        let fail_on_write_stall = false;
        self.store().write(GROUP, fail_on_write_stall)
    }

    /// Executes `records`, and writes their changes to RocksDB in one atomic write.
    fn try_apply_records(&self, records: &[u8], mode: ApplyMode) -> Result<Executed, StoreError> {
        let records = &mut parse_records(records);
        call_and_decode_replies(|out| self.store().apply(GROUP, records, mode, out))
    }

    /// Like `try_apply_records`, but requests no replies and panics on an error.
    fn apply_records(&self, records: &[u8]) -> AppliedPosition {
        self.try_apply_records(records, WITHOUT_REPLIES)
            .unwrap()
            .position
    }

    /// Runs an encoded read request. Returns `None` if it needs the disk, but `tier` is
    /// `ReadTier::Memory`.
    fn read_from_tier(
        &self,
        snapshot: &ReadSnapshot,
        request: &[u8],
        tier: ReadTier,
    ) -> Result<Option<ReadResult>, StoreError> {
        let reader = &self.store().reader;
        let mut budget = usize::MAX;
        let (outcome, output) = capture_output(|out| match tier {
            ReadTier::All => reader.read(snapshot, request, out).map(|()| true),
            ReadTier::Memory => reader.read_cached_within(snapshot, request, &mut budget, out),
        });
        let is_complete = outcome == Ok(true);
        if !is_complete {
            assert!(output.is_empty(), "an incomplete read must write no output");
            outcome?;
            return Ok(None);
        }
        let (revision, entries) = decode_read_result(&output);
        Ok(Some(ReadResult { revision, entries }))
    }

    /// Returns `None` if the read needs the disk.
    fn read_in_snapshot_memory_only(
        &self,
        snapshot: &ReadSnapshot,
        keys: &[impl AsRef<[u8]>],
    ) -> Option<ReadResult> {
        let request = encode_read_request(&as_slices(keys));
        self.read_from_tier(snapshot, &request, ReadTier::Memory)
            .unwrap()
    }

    fn read_in_snapshot(&self, snapshot: &ReadSnapshot, keys: &[impl AsRef<[u8]>]) -> ReadResult {
        let request = encode_read_request(&as_slices(keys));
        self.read_encoded_in_snapshot(snapshot, &request).unwrap()
    }

    /// Like `read_in_snapshot`, for a request that is already encoded and may be invalid.
    fn read_encoded_in_snapshot(
        &self,
        snapshot: &ReadSnapshot,
        request: &[u8],
    ) -> Result<ReadResult, StoreError> {
        let result = self.read_from_tier(snapshot, request, ReadTier::All)?;
        Ok(result.expect("a read that may use the disk always completes"))
    }

    /// Reads `keys`, discards the values, and reduces `budget_bytes` by the bytes read. Returns
    /// false if the read needs the disk, or more bytes than the budget has left.
    fn try_memory_only_read_with_budget(
        &self,
        snapshot: &ReadSnapshot,
        keys: &[impl AsRef<[u8]>],
        budget_bytes: &mut usize,
    ) -> bool {
        let request = encode_read_request(&as_slices(keys));
        self.store()
            .reader
            .read_cached_within(snapshot, &request, budget_bytes, &mut Vec::new())
            .unwrap()
    }

    /// Reads the current value of one key, without a snapshot.
    fn get_from_memory(&self, group: u32, key: &[u8]) -> MemoryRead {
        let (outcome, value) = capture_output(|out| {
            self.store()
                .reader
                .get_cached_if(group, key, Default::default(), out)
        });
        match outcome.unwrap() {
            CachedRead::Found => MemoryRead::Found(value[CACHED_HEADER_BYTES..].to_vec()),
            CachedRead::Absent => MemoryRead::Absent,
            CachedRead::Miss => MemoryRead::NotInMemory,
        }
    }

    /// Runs an encoded scan request, and returns the encoded page of keys.
    fn scan_encoded(&self, group: u32, request: &[u8]) -> Result<Vec<u8>, StoreError> {
        let now_ms = 0; // The time stands still, so the snapshot of a scan never expires.
        let (outcome, page) =
            capture_output(|out| self.store().scanner.scan(group, request, now_ms, out));
        assert!(
            outcome.is_ok() || page.is_empty(),
            "a failed scan must write no output"
        );
        outcome.map(|_| page)
    }

    fn scan_group(&self, group: u32, scan: &ScanRequest) -> Result<Page, StoreError> {
        let page = self.scan_encoded(group, &scan.encode())?;
        Ok(decode_scan_page(&page))
    }

    /// Returns `None` if the store holds no state for the group.
    fn key_range_of(&self, group: u32) -> Option<KeyRange> {
        let (key_range, _size) = self.store().key_range_and_size(group)?;
        Some(key_range)
    }

    /// Returns the group's applied position, and a checksum of its state at that position.
    fn checksum_of(&self, group: u32) -> (AppliedPosition, String) {
        self.store()
            .digests
            .digest(group)
            .unwrap()
            .unwrap_or_default()
    }

    fn sst_bytes(&self) -> u64 {
        self.store().status().bytes
    }

    /// Counts the RocksDB snapshots that scans keep open for their next page.
    fn pinned_snapshot_count(&self) -> u64 {
        self.store().status().read_snapshots
    }

    /// Deletes the rows that belong to no group any more, such as those of a removed group, unless
    /// a reader still uses them.
    fn delete_unowned_rows(&self) {
        self.store().collect_garbage().unwrap();
    }

    fn rows_of(&self, group: u32) -> Vec<Row> {
        collect_rows(&mut self.store().export(group).unwrap())
    }

    /// Adds rows of an incoming Raft snapshot to `staged`. Readers do not see these rows until
    /// `install_staged_state` is called.
    fn stage_rows(&self, staged: &StagedState, rows: &[Row]) -> Result<(), StoreError> {
        let mut rows = rows.iter().map(|(key, value)| (&key[..], &value[..]));
        self.store().add_rows(staged, &mut rows)
    }

    /// Makes `staged` the state of `group`, as the receiver of a Raft snapshot does.
    fn install_staged_state(
        &self,
        group: u32,
        staged: &StagedState,
        range: KeyRange,
        snapshot_position: AppliedPosition,
    ) {
        // A real receiver also saves where its Raft log must now begin.
        let no_log_start = None;
        self.store()
            .install_state(group, staged, range, snapshot_position, no_log_start)
            .unwrap();
    }
}

impl StoreHelpers for Store {
    fn store(&self) -> &Store {
        self
    }
}

pub fn as_slices(keys: &[impl AsRef<[u8]>]) -> Vec<&[u8]> {
    keys.iter().map(AsRef::as_ref).collect()
}

/// Returns all rows of `export`, the cursor over a group's rows from which a Raft snapshot is made.
pub fn collect_rows(export: &mut Export) -> Vec<Row> {
    const KEEP_GOING: bool = false;
    let mut rows = Vec::new();
    let is_complete = export.visit_rows(&mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        KEEP_GOING
    });
    assert!(is_complete.unwrap());
    rows
}

/// Returns the row in which the store keeps a client's key and value, if the key has no TTL.
pub fn data_row(key: &[u8], value: &[u8], revision: u64) -> Row {
    const KIND_DATA: u8 = 3;
    const FORMAT_WITHOUT_TTL: u8 = 1;
    let row_key = [&[KIND_DATA], key].concat();
    let row_value = [&[FORMAT_WITHOUT_TTL][..], &revision.to_le_bytes(), value].concat();
    (row_key, row_value)
}

/// Returns the outcome of `call`, and the bytes that it appended to its output buffer. Checks that
/// it leaves the earlier contents of the buffer alone.
fn capture_output<T>(call: impl FnOnce(&mut Vec<u8>) -> T) -> (T, Vec<u8>) {
    const EARLIER_OUTPUT: &[u8] = b"existing";
    let mut buffer = EARLIER_OUTPUT.to_vec();
    let outcome = call(&mut buffer);
    let appended = buffer
        .strip_prefix(EARLIER_OUTPUT)
        .expect("earlier output is kept");
    (outcome, appended.to_vec())
}

fn call_and_decode_replies(
    call: impl FnOnce(&mut Vec<u8>) -> Result<AppliedPosition, StoreError>,
) -> Result<Executed, StoreError> {
    let (outcome, output) = capture_output(call);
    assert!(
        outcome.is_ok() || output.is_empty(),
        "a failed call must write no output"
    );
    let position = outcome?;
    let (indexes, replies_by_record): (Vec<u64>, _) =
        decode_apply_output(&output).into_iter().unzip();
    // The replies must belong to consecutive log indexes that end at `position`.
    let first_index = position.index + 1 - indexes.len() as u64;
    assert_eq!(indexes, Vec::from_iter(first_index..=position.index));
    Ok(Executed {
        position,
        replies_by_record,
    })
}

/// Whether a read may access the disk.
#[derive(Clone, Copy)]
pub enum ReadTier {
    Memory,
    All,
}

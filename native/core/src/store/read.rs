//! Point reads from one read snapshot.

use std::borrow::Cow;

use rocksdb::{DBPinnableSlice, DEFAULT_COLUMN_FAMILY_NAME, Error, ErrorKind};
use rustc_hash::FxHashMap;

use super::encode::{ReadResultWriter, Seen};
use super::keys::{PREFIX_BYTES, Stored, data_prefix};
use super::place::Place;
use super::recent::{RecentValues, hash};
use super::{ReadView, Store, StoreError};
use crate::command::{ReadRequest, parse_read};

/// The number of keys per `MultiGet`. RocksDB probes their filters and blocks together, and pins at
/// most this many values.
const BATCH_KEYS: usize = 32;
/// A value of at least this size is fetched only once per request, even if its key is repeated.
const LARGE_BYTES: usize = 4 * 1024;
/// When a response is full, further values are still fetched to report their lengths, until this
/// many bytes were fetched in total.
const LOOK_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The storage tiers that a read may access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// Only memtables and caches. This does no I/O, so it is safe on the JavaScript thread.
    Memory,
    /// Memory and disk.
    All,
}

/// The result of `Store::get_cached`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peek {
    Found,
    Absent,
    NotInMemory,
}

impl Store {
    /// Handles a `ReadBatch` and appends a `ReadResult` to `out`, without padding. Values that
    /// would not fit into a client frame are omitted and flagged.
    ///
    /// With `ReadTier::Memory`, returns false and appends nothing if a key is not cached. Fails
    /// with `InvalidRequest` if the batch is malformed, and with `WrongShard` if another group
    /// serves its keys.
    pub fn read(
        &self,
        view: &ReadView,
        batch: &[u8],
        tier: Tier,
        out: &mut Vec<u8>,
    ) -> Result<bool, StoreError> {
        match tier {
            Tier::Memory => self.read_within(view, batch, &mut usize::MAX.clone(), out),
            Tier::All => {
                let request = parse_read(batch)?;
                let view = &*self.view_for(&request, view)?;
                view.check(&request)?;
                let start = out.len();
                let read = from_anywhere(view, self.recent(), &request, out);
                if read.is_err() {
                    out.truncate(start);
                }
                read.map(|()| true)
            }
        }
    }

    /// Like `read` with `ReadTier::Memory`, for a latency-sensitive thread. Also returns false if
    /// the values exceed `budget_bytes`. The budget is reduced by the bytes examined, even if the
    /// read does not complete.
    pub fn read_within(
        &self,
        view: &ReadView,
        batch: &[u8],
        room: &mut usize,
        out: &mut Vec<u8>,
    ) -> Result<bool, StoreError> {
        let request = parse_read(batch)?;
        let view = &*self.view_for(&request, view)?;
        view.check(&request)?;
        let start = out.len();
        let found = from_memory(view, self.recent(), &request, room, out);
        if !matches!(found, Ok(true)) {
            out.truncate(start);
        }
        found
    }

    /// Returns the cross-shard snapshot that the request specifies, or else `current`.
    fn view_for<'v>(
        &self,
        request: &ReadRequest<'_>,
        present: &'v ReadView,
    ) -> Result<Cow<'v, ReadView>, StoreError> {
        let Some(cut) = request.cut else {
            return Ok(Cow::Borrowed(present));
        };
        let view = self.cut_at(cut, request.keys().next().unwrap_or_default());
        view.map(Cow::Owned).ok_or(StoreError::SnapshotLost)
    }

    /// Appends the current value of `key` to `out`, as a new read snapshot would see it. Reads only
    /// from memory.
    pub fn peek(&self, group: u32, key: &[u8], out: &mut Vec<u8>) -> Result<Peek, StoreError> {
        if let Some(found) = self.peek_recent(group, key, out)? {
            return Ok(found);
        }
        let Some(view) = self.view(group).filter(|view| has_key(view.place(), key)) else {
            return Ok(Peek::NotInMemory);
        };
        let key = stored_key(view.place(), key);
        let db = &view.database().db;
        let Some(row) = in_memory(db.get_pinned_opt(&key, view.in_memory()))? else {
            return Ok(Peek::NotInMemory);
        };
        if let (Some(row), Some(mut recent)) = (&row, self.recent().look()) {
            recent.keep(&key, hash(&key), view.number(), row);
        }
        peeked(row.as_deref(), view.applied().time, out)
    }

    /// Reads `key` from the row cache. Returns `None` on a miss.
    ///
    /// SAFETY: this reads without a RocksDB snapshot, because creating and releasing one takes
    /// RocksDB's mutex twice.
    /// Claim:   the value is the one that a read snapshot created at this moment would see.
    /// Why:     while no write is pending and the `published` lock prevents a new one, that
    ///          snapshot would have this group state and the latest sequence number. The row cache
    ///          needs only the sequence number of a snapshot.
    /// Tested:  `tests/store/concurrent.rs`, cached reads during writes.
    fn peek_recent(
        &self,
        group: u32,
        key: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<Option<Peek>, StoreError> {
        let (key, time, number) = {
            let published = self.published.lock();
            let state = published.state(group);
            let state = state.filter(|state| has_key(&state.place, key));
            let Some(state) = state.filter(|_| published.pending.is_none()) else {
                return Ok(None);
            };
            let number = self.database().db.latest_sequence_number();
            (stored_key(&state.place, key), state.applied.time, number)
        };
        let Some(recent) = self.recent().look() else {
            return Ok(None);
        };
        let row = recent.find(&key, hash(&key), number);
        row.map(|row| peeked(Some(row), time, out)).transpose()
    }
}

fn has_key(place: &Place, key: &[u8]) -> bool {
    place.scope.serves(key) && !place.loans.is_lent(key)
}

fn stored_key(place: &Place, key: &[u8]) -> Vec<u8> {
    [&data_prefix(place.data.number())[..], key].concat()
}

fn peeked(row: Option<&[u8]>, time: u64, out: &mut Vec<u8>) -> Result<Peek, StoreError> {
    let Some(stored) = row.map_or(Ok(None), |row| Stored::open_at(row, time))? else {
        return Ok(Peek::Absent);
    };
    out.extend_from_slice(stored.bytes);
    Ok(Peek::Found)
}

/// The result of a RocksDB lookup.
type Found<'d> = Result<Option<DBPinnableSlice<'d>>, Error>;

/// Reads all keys from memory. Returns false as soon as a value is not cached or exceeds the
/// budget. Keys are read one by one, because RocksDB's `MultiGet` ignores the read tier and may
/// access the disk.
fn from_memory(
    view: &ReadView,
    recent: &RecentValues,
    request: &ReadRequest<'_>,
    room: &mut usize,
    out: &mut Vec<u8>,
) -> Result<bool, StoreError> {
    let number = view.number();
    let mut answer = Answer::new(view, recent, request, out);
    let mut recent = recent.look();
    let mut stored_key = data_prefix(view.place().data.number()).to_vec();
    let hashes: Vec<u64> = request
        .keys()
        .map(|key| hash(behind_prefix(&mut stored_key, key)))
        .collect();
    for (at, (key, &hash)) in request.keys().zip(&hashes).enumerate() {
        if let (Some(recent), 0) = (&recent, at % BATCH_KEYS) {
            recent.warm(&hashes[at..hashes.len().min(at + BATCH_KEYS)]);
        }
        behind_prefix(&mut stored_key, key);
        let known = recent
            .as_ref()
            .and_then(|recent| recent.find(&stored_key, hash, number));
        if known.is_some_and(|value| take(room, value.len())) {
            answer.add(key, known)?;
            continue;
        }
        if known.is_some() || *room == 0 {
            return Ok(false);
        }
        let options = view.in_memory();
        let Some(found) = in_memory(view.database().db.get_pinned_opt(&stored_key, options))?
        else {
            return Ok(false);
        };
        if !take(room, found.as_ref().map_or(0, |value| value.len())) {
            return Ok(false);
        }
        answer.add(key, found.as_deref())?;
        if let (Some(recent), Some(value)) = (&mut recent, &found) {
            recent.keep(&stored_key, hash, number, value);
        }
    }
    answer.writer.finish();
    Ok(true)
}

fn behind_prefix<'k>(stored_key: &'k mut Vec<u8>, key: &[u8]) -> &'k [u8] {
    stored_key.truncate(PREFIX_BYTES);
    stored_key.extend_from_slice(key);
    stored_key
}

/// Subtracts `bytes` from the budget if they fit. Otherwise halves the budget and returns false, so
/// that smaller values can still be read but repeated failures exhaust it quickly.
fn take(room: &mut usize, bytes: usize) -> bool {
    let fits = bytes <= *room;
    *room = if fits { *room - bytes } else { *room / 2 };
    fits
}

fn from_anywhere(
    view: &ReadView,
    recent: &RecentValues,
    request: &ReadRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let db = &view.database().db;
    let options = view.anywhere();
    let family = db
        .cf_handle(DEFAULT_COLUMN_FAMILY_NAME)
        .ok_or_else(|| StoreError::damaged("the default column family is missing"))?;
    let prefix = data_prefix(view.place().data.number());
    let mut answer = Answer::new(view, recent, request, out);
    let mut large: FxHashMap<&[u8], Seen> = FxHashMap::default();
    let mut looked = 0;
    let mut keys = request.keys().peekable();
    while keys.peek().is_some() {
        if looked > LOOK_BYTES_MAX && !request.no_values {
            keys.by_ref().for_each(|key| match large.get(key) {
                Some(&seen) => answer.writer.again(seen),
                None => answer.writer.unseen(),
            });
            break;
        }
        let chunk: Vec<&[u8]> = keys.by_ref().take(BATCH_KEYS).collect();
        let new = chunk.iter().filter(|key| !large.contains_key(*key));
        let stored_keys: Vec<Vec<u8>> = new.map(|key| [&prefix[..], key].concat()).collect();
        let mut found = if let [key] = &stored_keys[..] {
            vec![db.get_pinned_opt(key, options)]
        } else {
            db.batched_multi_get_cf_opt(family, &stored_keys, false, options)
        }
        .into_iter();
        let known: Vec<Option<Seen>> = chunk.iter().map(|key| large.get(key).copied()).collect();
        for (key, known) in chunk.into_iter().zip(known) {
            if let Some(seen) = known {
                answer.writer.again(seen);
                continue;
            }
            let stored = found.next().expect("MultiGet returns one result per key")?;
            let seen = answer.add(key, stored.as_deref())?;
            let bytes = stored.map_or(0, |stored| stored.len());
            looked += bytes;
            if bytes >= LARGE_BYTES {
                large.extend(seen.map(|seen| (key, seen)));
            }
        }
    }
    answer.writer.finish();
    Ok(())
}

/// Builds the `ReadResult` for one request.
struct Answer<'o> {
    writer: ReadResultWriter<'o>,
    no_values: bool,
    time: u64,
    view: &'o ReadView,
    /// The source of absence tokens, or `None` if the request does not want them.
    marks: Option<&'o RecentValues>,
}

impl<'o> Answer<'o> {
    fn new(
        view: &'o ReadView,
        recent: &'o RecentValues,
        request: &ReadRequest<'_>,
        out: &'o mut Vec<u8>,
    ) -> Answer<'o> {
        Answer {
            writer: ReadResultWriter::new(out, view.revision(), request.count()),
            no_values: request.no_values,
            time: view.applied().time,
            view,
            marks: request.marks.then_some(recent),
        }
    }

    /// Returns the absence token of `key` (see `RowCache::absence_token`). A locked key gets none
    /// (zero): it may have expired here while it is still live on the coordinator.
    fn mark(&self, key: &[u8]) -> u64 {
        let place = self.view.place();
        let Some(recent) = self.marks.filter(|_| !place.loans.is_lent(key)) else {
            return 0;
        };
        recent.mark(&stored_key(place, key), self.view.number())
    }

    /// Adds the entry for the next key, given its row in RocksDB.
    fn add(&mut self, key: &[u8], row: Option<&[u8]>) -> Result<Option<Seen>, StoreError> {
        let stored = row.map_or(Ok(None), |row| Stored::open_at(row, self.time))?;
        let Some(stored) = stored else {
            self.writer.absent(self.mark(key));
            return Ok(None);
        };
        let value = (!self.no_values).then_some(stored.bytes);
        Ok(Some(self.writer.present(stored.revision, value)))
    }
}

/// Converts RocksDB's `Incomplete` error, which means that the key is not cached, to `None`.
fn in_memory(found: Found<'_>) -> Result<Option<Option<DBPinnableSlice<'_>>>, StoreError> {
    match found {
        Err(error) if error.kind() == ErrorKind::Incomplete => Ok(None),
        found => Ok(Some(found?)),
    }
}

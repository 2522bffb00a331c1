//! Helpers for tests of expiry, locks and watches. Each record advances the log time by one
//! millisecond.

use eraft_core::command::{kind, parse_batch};
use eraft_core::generated::command::eraft::command as fbs;
use eraft_core::store::{Store, StoreError};
use flatbuffers::FlatBufferBuilder;

use super::batches::Batch;
use super::shards::Shards;

impl Batch {
    pub fn put_for(self, key: &[u8], value: &[u8], ms: i64) -> Batch {
        self.command(kind::PUT, 0, 0, key, value, ms)
    }

    /// Adds a command that has a key and a number but no value, such as `TOUCH`, `EXPIRE` or
    /// `RETAIN_CHANGES`.
    pub fn on(self, kind: u8, key: &[u8], number: i64) -> Batch {
        self.command(kind, 0, 0, key, b"", number)
    }
}

impl Shards {
    pub fn pass(&mut self, group: u32, ms: usize) {
        let journal = self.journals.get_mut(&group).unwrap();
        for _ in 0..ms {
            let record = journal.log.record(&[]);
            journal.records.push(record);
        }
        self.catch_up(group);
    }

    /// Applies expiry commands, as a leader would, until no timer is due. Returns the number of
    /// timers that were due.
    pub fn sweep(&mut self, group: u32) -> usize {
        let (time, mut count) = (self.store().applied(group).time, 0);
        while self.store().due_at(group).is_some_and(|due| due <= time) {
            let mut out = Vec::new();
            self.store().expired(group, &mut out).unwrap();
            if let Ok(found) = parse_batch(&out) {
                assert!(found.count < 1_000, "{} keys in one record", found.count);
                count += found.count as usize;
                let batch = found
                    .commands()
                    .fold(Batch::new(), |batch, each| batch.on(each.kind, each.key, 0));
                assert_eq!(self.one(group, batch).status, 0);
            }
        }
        count
    }

    /// Starts retaining the change log, and returns its current end position.
    pub fn keep(&mut self, group: u32, key: &[u8]) -> u64 {
        let reply = self.one(group, Batch::new().on(kind::KEEP, key, 0));
        reply.rows[0].entry.as_ref().unwrap().revision
    }
}

/// Reads the change log for all keys and all kinds of change.
#[derive(Clone, Default)]
pub struct Watcher {
    pub position: u64,
    pub unsent: Vec<u8>,
}

impl Watcher {
    /// Returns the next page of changes, each formatted as "kind key=value".
    pub fn next(
        &mut self,
        store: &Store,
        group: u32,
        page_bytes: u32,
    ) -> Result<Vec<String>, StoreError> {
        let mut builder = FlatBufferBuilder::new();
        let fields = fbs::ChangeRequestArgs {
            position: self.position,
            unsent: Some(builder.create_vector(&self.unsent)),
            kinds: 0xff,
            page_bytes,
            ..Default::default()
        };
        let request = fbs::ChangeRequest::create(&mut builder, &fields);
        builder.finish_minimal(request);
        let mut out = Vec::new();
        store.changes(group, builder.finished_data(), &mut out)?;
        let page = flatbuffers::root::<fbs::ChangePage>(&out).unwrap();
        (self.position, self.unsent) = (page.position(), page.unsent().unwrap().bytes().to_vec());
        let (mut bytes, mut told) = (page.changes().unwrap().bytes(), Vec::new());
        while let Some((&header, rest)) = bytes.split_first_chunk() {
            let header = fbs::ChangeHeader(header);
            let (key, rest) = rest.split_at(header.key_length().into());
            let (value, rest) = rest.split_at(header.value_length() as usize);
            let kind = ["put", "delete", "split", "touch", "turn"][usize::from(header.kind()) - 1];
            told.push(format!(
                "{kind} {}={}",
                key.escape_ascii(),
                value.escape_ascii()
            ));
            bytes = rest;
        }
        Ok(told)
    }
}

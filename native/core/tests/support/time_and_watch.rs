//! Helpers for tests of expiry and watches. Expiry uses log time, a clock that is stored in the
//! Raft log. In these tests, each log record advances it by one millisecond.

use eraft_core::command::{kind, parse_batch};
use eraft_core::generated::command::eraft::command as fbs;
use eraft_core::store::{Store, StoreError};
use flatbuffers::FlatBufferBuilder;

use super::batches::Batch;
use super::shards::ShardedStore;

const NO_FLAGS: u8 = 0;
const NO_SUB_COMMANDS: u16 = 0;

impl Batch {
    /// Adds a put whose key expires.
    pub fn put_with_ttl(self, key: &[u8], value: &[u8], duration_ms: i64) -> Batch {
        self.command(
            kind::PUT,
            NO_FLAGS,
            NO_SUB_COMMANDS,
            key,
            value,
            duration_ms,
        )
    }

    /// Adds a command that has a key but no value. `number` is its numeric argument, such as a TTL
    /// in milliseconds, or 0 if it takes none.
    pub fn key_command(self, kind: u8, key: &[u8], number: i64) -> Batch {
        self.command(kind, NO_FLAGS, NO_SUB_COMMANDS, key, b"", number)
    }
}

impl ShardedStore {
    /// Advances the group's log time by appending and applying one empty record per millisecond.
    pub fn advance_time(&mut self, group: u32, duration_ms: usize) {
        let group_log = self.logs.get_mut(&group).unwrap();
        for _ in 0..duration_ms {
            let record = group_log.builder.record(&[]);
            group_log.records.push(record);
        }
        self.catch_up(group);
    }

    /// Applies expiry commands, as a leader would, until no key is due to expire. Returns the
    /// number of those commands.
    pub fn expire_due_keys(&mut self, group: u32) -> usize {
        // The group's current log time.
        let time = self.store().applied(group).time;
        let mut count = 0;
        while self
            .store()
            .earliest_expiry(group)
            .is_some_and(|due| due <= time)
        {
            let mut encoded_batch = Vec::new();
            self.store()
                .find_expired_keys(group, &mut encoded_batch)
                .unwrap();
            // The output is an encoded batch of expiry commands. It is empty, and so does not
            // parse, if no key was found.
            if let Ok(parsed) = parse_batch(&encoded_batch) {
                // The store must spread many expiries over several batches.
                assert!(parsed.count < 1_000, "{} keys in one record", parsed.count);
                count += parsed.count as usize;
                let batch = parsed.commands().fold(Batch::new(), |batch, command| {
                    batch.key_command(command.kind, command.key, 0)
                });
                // Status 0 means success.
                assert_eq!(self.apply_one(group, batch).status, 0);
            }
        }
        count
    }

    /// Makes the group start to keep a history of the changes to all its keys, the *change log*,
    /// which watches read. Returns the position of that log's end. Every command must name a key,
    /// so `key` can be any key of the group.
    pub fn retain_changes(&mut self, group: u32, key: &[u8]) -> u64 {
        let reply = self.apply_one(
            group,
            Batch::new().key_command(kind::RETAIN_CHANGES, key, 0),
        );
        // This command returns the position in the `revision` field.
        reply.results[0].entry.as_ref().unwrap().revision
    }
}

/// Reads the change log for all keys and all kinds of change.
#[derive(Clone, Default)]
pub struct Watcher {
    /// The position in the change log at which the next page starts.
    pub position: u64,
    /// A watch can send the current values of its keys before any changes. This is the next key
    /// whose value is to be sent, or empty if there is none.
    pub next_unsent_key: Vec<u8>,
}

impl Watcher {
    /// Returns the next page of changes, each formatted as "kind key=value".
    /// `page_bytes` limits the size of the page.
    pub fn next_page(
        &mut self,
        store: &Store,
        group: u32,
        page_bytes: u32,
    ) -> Result<Vec<String>, StoreError> {
        let mut builder = FlatBufferBuilder::new();
        let fields = fbs::ChangeRequestArgs {
            position: self.position,
            next_unsent_key: Some(builder.create_vector(&self.next_unsent_key)),
            // One bit per kind of change.
            kinds: 0xff,
            page_bytes,
            ..Default::default()
        };
        let request = fbs::ChangeRequest::create(&mut builder, &fields);
        builder.finish_minimal(request);
        let mut out = Vec::new();
        store.changes(group, builder.finished_data(), &mut out)?;
        let page = flatbuffers::root::<fbs::ChangePage>(&out).unwrap();
        (self.position, self.next_unsent_key) = (
            page.position(),
            page.next_unsent_key().unwrap().bytes().to_vec(),
        );
        let (mut bytes, mut changes) = (page.changes().unwrap().bytes(), Vec::new());
        while let Some((&header, rest)) = bytes.split_first_chunk() {
            let header = fbs::ChangeHeader(header);
            let (key, rest) = rest.split_at(header.key_length().into());
            let (value, rest) = rest.split_at(header.value_length() as usize);
            // Kinds start at 1. "split" is a shard split, and "touch" a changed TTL. "turn" tells a
            // client that waits for a lock that it is now first in the queue.
            let kind = ["put", "delete", "split", "touch", "turn"][usize::from(header.kind()) - 1];
            changes.push(format!(
                "{kind} {}={}",
                key.escape_ascii(),
                value.escape_ascii()
            ));
            bytes = rest;
        }
        Ok(changes)
    }
}

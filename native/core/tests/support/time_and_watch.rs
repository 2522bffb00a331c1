//! Helpers for tests of key expiry and watches. In these tests, each log entry advances log time by
//! one millisecond.

use eraft_core::command::{kind, parse_batch};
use eraft_core::generated::command::eraft::command as wire;
use eraft_core::store::StoreError;
use flatbuffers::FlatBufferBuilder;

use super::batches::{Batch, Command, batch_status};
use super::shards::{ShardedStore, StoreHelpers};

impl Batch {
    pub fn put_with_ttl(self, key: &[u8], value: &[u8], ttl_ms: i64) -> Batch {
        self.command(
            Command::new(kind::PUT)
                .key(key)
                .value(value)
                .operand(ttl_ms),
        )
    }

    /// The TTL applies only if the key has none yet.
    pub fn increment_with_ttl(self, key: &[u8], by: i64, ttl_ms: i64) -> Batch {
        // A command has only one numeric operand, so the TTL goes into its value.
        let ttl = ttl_ms.to_le_bytes();
        self.command(
            Command::new(kind::INCREMENT)
                .key(key)
                .value(&ttl)
                .operand(by),
        )
    }

    pub fn set_ttl(self, key: &[u8], ttl_ms: i64) -> Batch {
        self.command(Command::new(kind::TOUCH).key(key).operand(ttl_ms))
    }

    pub fn remove_ttl(self, key: &[u8]) -> Batch {
        const NO_TTL: i64 = 0;
        self.set_ttl(key, NO_TTL)
    }
}

impl ShardedStore {
    /// Appends and applies one empty *record* (an encoded log entry) per millisecond.
    pub fn advance_time(&mut self, group: u32, duration_ms: usize) {
        for _ in 0..duration_ms {
            self.log(group).append(/* batches */ &[]);
        }
        self.apply_pending_records(group);
    }

    /// Deletes all expired keys as a leader would, with one command per key. Returns the number of
    /// commands.
    pub fn delete_expired_keys(&mut self, group: u32) -> usize {
        let now = self.store().applied(group).time;
        let mut count = 0;
        while self
            .store()
            .earliest_expiry(group)
            .is_some_and(|due| due <= now)
        {
            let mut encoded_batch = Vec::new();
            self.store()
                .find_expired_keys(group, /* keys_wanted */ 128, &mut encoded_batch)
                .unwrap();
            // `earliest_expiry` is only a lower bound, so there may be no expired key. In that case
            // `find_expired_keys` has raised the bound, so the loop still makes progress.
            if encoded_batch.is_empty() {
                continue;
            }
            let found = parse_batch(&encoded_batch).unwrap();
            // Deletions delay other commands, so a batch must be small. It normally has about 128
            // keys, and more only while TTLs are being set at a high rate.
            assert!(
                found.count < 1_000,
                "too many keys for one batch: {}",
                found.count
            );
            count += found.count as usize;
            // `apply` takes a `Batch`, not its encoding.
            let batch = Batch::each(found.commands(), |batch, command| {
                batch.command(Command::new(kind::EXPIRE).key(command.key))
            });
            assert_eq!(self.apply(group, batch).status, batch_status::APPLIED);
        }
        count
    }

    /// Turns on the group's change log, and returns a watcher at its end. The group's key range
    /// must include "a".
    pub fn watch_from_now(&mut self, group: u32) -> Watcher {
        // The command affects the whole group, but must name some key that the group owns.
        let command = Command::new(kind::RETAIN_CHANGES).key(b"a");
        let reply = self.apply(group, Batch::new().command(command));
        let position = reply.results[0].change_log_position.unwrap();
        Watcher {
            position,
            ..Watcher::from_start(group)
        }
    }
}

/// Reads a group's change log, and describes each change as text.
pub struct Watcher {
    group: u32,
    /// The byte offset in the change log at which the next page starts.
    pub position: u64,
    /// The next key whose current value is to be listed, or empty if no listing is in progress.
    next_unsent_key: Vec<u8>,
}

impl Watcher {
    pub fn from_start(group: u32) -> Watcher {
        Watcher {
            group,
            position: 0,
            next_unsent_key: Vec::new(),
        }
    }

    /// Makes the watcher begin with an *initial listing*, which reports each existing key as a put.
    pub fn with_initial_listing(self) -> Watcher {
        let lowest_key = vec![0];
        Watcher {
            next_unsent_key: lowest_key,
            ..self
        }
    }

    pub fn is_listing(&self) -> bool {
        !self.next_unsent_key.is_empty()
    }

    /// Returns the next page, with a size limit high enough for all unread changes.
    pub fn next_changes(&mut self, shards: &ShardedStore) -> Result<Vec<String>, StoreError> {
        const MORE_BYTES_THAN_ANY_TEST_READS: u32 = 3_000_000;
        self.next_page(shards, MORE_BYTES_THAN_ANY_TEST_READS)
    }

    /// Returns a page with the changes of one command, or with one key of the initial listing.
    pub fn next_smallest_page(&mut self, shards: &ShardedStore) -> Result<Vec<String>, StoreError> {
        self.next_page(shards, /* page_bytes */ 0)
    }

    fn next_page(
        &mut self,
        shards: &ShardedStore,
        page_bytes: u32,
    ) -> Result<Vec<String>, StoreError> {
        const ALL_KINDS_OF_CHANGE: u8 = 0xff;
        let mut builder = FlatBufferBuilder::new();
        let fields = wire::ChangeRequestArgs {
            position: self.position,
            next_unsent_key: Some(builder.create_vector(&self.next_unsent_key)),
            kinds: ALL_KINDS_OF_CHANGE,
            page_bytes,
            ..Default::default()
        };
        let request = wire::ChangeRequest::create(&mut builder, &fields);
        builder.finish_minimal(request);
        let mut out = Vec::new();
        shards
            .store()
            .scanner
            .changes(self.group, builder.finished_data(), &mut out)?;
        let page = flatbuffers::root::<wire::ChangePage>(&out).unwrap();
        self.position = page.position();
        self.next_unsent_key = page.next_unsent_key().unwrap().bytes().to_vec();
        Ok(describe_changes(page.changes().unwrap().bytes()))
    }
}

fn describe_changes(mut bytes: &[u8]) -> Vec<String> {
    const PUT: u8 = 1;
    const DELETE: u8 = 2;
    const SHARD_SPLIT: u8 = 3;
    const SET_TTL: u8 = 4;
    const LOCK_AVAILABLE: u8 = 5;
    const HAS_TTL: u8 = 1 << 7;
    let mut changes = Vec::new();
    while let Some((&header, rest)) = bytes.split_first_chunk() {
        let header = wire::ChangeHeader(header);
        let (key, rest) = rest.split_at(header.key_length().into());
        let (value, rest) = rest.split_at(header.value_length() as usize);
        let action = match header.kind_and_flags() & !HAS_TTL {
            PUT => "put",
            DELETE => "delete",
            SHARD_SPLIT => "split at",
            SET_TTL => "set TTL of",
            LOCK_AVAILABLE => "wake lock waiter",
            other => panic!("unknown kind of change: {other}"),
        };
        // Only `LOCK_AVAILABLE` needs the trimming. Its key is the space-padded name of a client
        // that waits for a distributed lock.
        let key = key.trim_ascii_end().escape_ascii();
        changes.push(match value {
            [] => format!("{action} {key}"),
            _ => format!("{action} {key}={}", value.escape_ascii()),
        });
        let ttl_bytes = if header.kind_and_flags() & HAS_TTL == 0 {
            0
        } else {
            8
        };
        bytes = &rest[ttl_bytes..];
    }
    changes
}

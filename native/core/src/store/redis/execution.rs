//! Executes a Redis request (one or more Redis commands, a MULTI block or a script) atomically, as
//! one eraft command. `eraft_redis` implements the Redis semantics, and accesses keys through this
//! module's implementation of `KeyAccess`.
//!
//! SAFETY: an aborted request has no effects.
//! Claim:   if a request exceeds its cost budget (see `cost.rs`), or uses a key that is in another
//!          shard or that its user may not access, no key changes and no pub/sub message is
//!          published.
//! Why:     its writes are rolled back, and its messages are buffered until it succeeds.
//! Assumes: a script cannot catch `RedisError::Abort`.
//! Tested:  test/integration/redis/scripts.test.ts

use std::ops::Range;

use eraft_redis::{
    Abort, BUDGET_EXCEEDED, Entry, Event, KeyAccess, MEMORY_EXCEEDED, RedisError, RedisResult,
    Request, Spec, ValueType,
};
use sha2::{Digest, Sha256};

use super::acl_scope::AclScope;
use super::discovery::Discovery;
use super::imported_pages::ImportedPages;
use super::page_buffer::{PageSlot, SLOT_OVERHEAD_BYTES};
use super::payload::{called_script, redis_commands};
use super::script_clock::ScriptClock;
use super::scripts::{CalledScripts, DiscountedScripts};
use crate::bytes::{list_items, put_u32, u64_at};
use crate::command::limits::{DELETE_RANGE_KEYS_MAX, REDIS_BYTES_MAX};
use crate::command::{Action, BlockingLocks, Command, Commands, RedisRequest};
use crate::store::StoreError;
use crate::store::apply::cost::RANGE_SCANS_MAX;
use crate::store::apply::delete_range::{RangeScanner, ScanMode};
use crate::store::apply::outcome::{Executed, RedisOutcome, Rejection};
use crate::store::apply::staged_data::{DataSavepoint, StagedData};
use crate::store::db::keys::is_valid_key;
use crate::store::expiry::clock::Expiry;
use crate::store::shard::key_range::prefix_end;
use crate::store::txn::cross_shard::KeyOwnership;
use crate::store::watch::capture::ChangeCapture;
use crate::store::watch::change::ChangeKind;

/// The fixed cost of reading or writing a key.
pub(in crate::store) const KEY_COST: usize = 256;
/// The fixed cost of reading or writing a page of a collection.
pub(in crate::store) const PAGE_COST: usize = 128;
/// The fixed cost of publishing a pub/sub message, expressed in bytes.
const MESSAGE_COST: usize = 1024;
/// The increment of the generator SplitMix64.
const SEED_INCREMENT: u64 = 0x9e37_79b9_7f4a_7c15;
/// The memory of an edit of a page, in the undo list and the change log, without its data.
const EDIT_BYTES: usize = 96;
/// The guess of `estimate_redis_cost` for a command that is not a script.
const TYPICAL_COMMAND_COST: usize = 8 * 1024;
/// A little more than the cost of a job queue's script.
const TYPICAL_SCRIPT_COST: usize = 128 * 1024;
/// A script that may not add data can still overwrite this much in place, and announce a change
/// with a message of this size. Libraries do that to renew and release their locks.
const OVERWRITE_BYTES_MAX: usize = 1024;
/// Holds the replies of most requests without growing.
const REPLIES_CAPACITY: usize = 256;

const TOO_MANY_KEYS: RedisError = RedisError::Abort(
    "ERR in a script or MULTI, FLUSHDB, FLUSHALL, KEYS, SCAN and DBSIZE have a limit of 100,000 keys; nothing was changed. Run the command on its own",
);

const CROSS_SHARD_LISTING: RedisError = RedisError::Abort(
    "CROSSSLOT KEYS, SCAN, DBSIZE and FLUSHALL reach only one shard within a script or transaction, and these keys are in several; nothing was changed. Send that command by itself",
);

const DISK_FULL: RedisError = RedisError::Abort(
    "OOM the request adds data, but too few nodes have disk space; nothing was changed. Delete keys, or enlarge the disks (ERAFT_DISK_FULL)",
);

const REPLIES_TOO_LARGE: &str =
    "ERR the reply would be larger than 8 MiB; nothing was changed. Ask for less";

// The error messages of this file state these limits.
const _: () = assert!(
    DELETE_RANGE_KEYS_MAX == 100_000 && RANGE_SCANS_MAX == 64 && REDIS_BYTES_MAX == 8 << 20
);

/// Gives `eraft_redis` access to the keys, and enforces ACL scopes and the cost budget.
pub(in crate::store) struct RedisExecutor<'b, 'a> {
    data: &'b mut StagedData<'a>,
    ranges: &'b RangeScanner<'a>,
    ownership: &'b mut KeyOwnership<'a>,
    readable: AclScope<'b>,
    writable: AclScope<'b>,
    revision: u64,
    messages: Vec<Vec<u8>>,
    /// The key by which the request was routed, which is any one of its keys.
    routing_key: &'b [u8],
    request: RedisRequest<'b>,
    /// The sub-commands name the request's other keys, and the keys of a preceding WATCH.
    sub_commands: Commands<'b>,
    savepoint: DataSavepoint,
    /// The last result of `random_seed`.
    seed: Option<u64>,
    clock: ScriptClock,
    discovery: Discovery,
    imported_pages: ImportedPages,
    /// An error of this replica, such as a RocksDB error. It must not become the command's result,
    /// or replicas would diverge (safety rule 6 in docs/internals/safety-rules.md). The log entry
    /// is executed again, or the group stops applying its log.
    store_error: Option<StoreError>,
    /// True if the request has run FLUSHDB or FLUSHALL.
    has_flushed: bool,
    /// True if the current Redis command must not make the data larger.
    is_growth_refused: bool,
    listing_count: usize,
    /// True if another request has kept this one from listing keys, so that it must be postponed.
    is_listing_blocked: bool,
    /// The position of the request's first write in the overlay.
    first_write: usize,
}

impl<'b, 'a> RedisExecutor<'b, 'a> {
    pub fn new(
        data: &'b mut StagedData<'a>,
        ranges: &'b RangeScanner<'a>,
        ownership: &'b mut KeyOwnership<'a>,
        (routing_key, request): (&'b [u8], RedisRequest<'b>),
        sub_commands: Commands<'b>,
        revision: u64,
        clock: ScriptClock,
    ) -> Self {
        let mut list = list_items(request.items);
        let has_acl_scopes = request.has_acl_scopes;
        let mut next_acl_scope =
            || AclScope(has_acl_scopes.then(|| list.next().unwrap_or_default()));
        Self {
            first_write: data.overlay.writes().len(),
            savepoint: data.savepoint(),
            data,
            ranges,
            ownership,
            readable: next_acl_scope(),
            writable: next_acl_scope(),
            revision,
            messages: Vec::new(),
            routing_key,
            request,
            sub_commands,
            seed: None,
            clock,
            discovery: Discovery::default(),
            imported_pages: ImportedPages::default(),
            store_error: None,
            has_flushed: false,
            is_growth_refused: false,
            listing_count: 0,
            is_listing_blocked: false,
        }
    }

    /// Runs the request, and returns its outcome and cost. The caller must then call `commit` or
    /// `roll_back`.
    pub fn run(&mut self, scripts: &mut DiscountedScripts) -> Executed<(RedisOutcome, usize)> {
        let Some(scripts) = scripts.prepare(self.data, &self.request)? else {
            let cost = self.data.budget.end_redis_request();
            return Ok((RedisOutcome::ScriptMissing, cost));
        };
        self.data.pages.begin_request();
        let result = self.run_commands(&scripts);
        self.store_error.take().map_or(Ok(()), Err)?;
        let cost = self.data.budget.end_redis_request();
        self.data.budget.charge_call(scripts.uncached_cost);
        let outcome = match result {
            _ if self.discovery.must_retry() => RedisOutcome::Incomplete {
                report: self
                    .discovery
                    .report(&self.imported_pages, self.sub_commands),
            },
            Ok(replies) => replies,
            Err(_) if self.is_listing_blocked => RedisOutcome::Postponed,
            // A request that was limited by the earlier ones of its record may succeed later.
            Err(_) if self.data.budget.rejection() == Some(Rejection::RetryLater) => {
                RedisOutcome::Postponed
            }
            Err(_) if self.data.budget.rejection().is_some() => RedisOutcome::RolledBack {
                error: eraft_redis::over_budget_message(
                    self.data.budget.command_cost_max(),
                    self.request.is_restricted,
                ),
            },
            Err(error) => RedisOutcome::RolledBack {
                error: error.into(),
            },
        };
        Ok((outcome, cost))
    }

    pub fn has_written(&self) -> bool {
        self.data.overlay.writes().len() > self.first_write
    }

    pub fn roll_back(self) {
        self.data.undo(self.savepoint);
    }

    /// Publishes the request's messages, and adds its pages of other shards to their write sets.
    pub fn commit(self, changes: &mut ChangeCapture<'_>) {
        // Pub/sub messages reach subscribers through the change log, where each needs some key in
        // this shard's range.
        const LOWEST_VALID_KEY: &[u8] = &[0];
        let (key_range, revision) = (self.data.key_range, self.revision);
        let key = match key_range.contains(self.routing_key) {
            true => self.routing_key,
            false => key_range.start.as_slice().max(LOWEST_VALID_KEY),
        };
        for message in self.messages {
            changes.emit_event(ChangeKind::Message { revision }, key, &message);
        }
        self.clock.save(self.data);
        self.imported_pages.commit(self.ownership, self.data.clock);
    }

    /// Returns `RedisOutcome::Replies`, or the error with which the request was aborted.
    fn run_commands(&mut self, scripts: &CalledScripts) -> Result<RedisOutcome, &'static str> {
        let (encoded, sub_commands) = (self.request, self.sub_commands);
        let mut request = Request {
            received_at_ms: (self.clock.received_at_us / 1000) as i64,
            keys: self,
            database: 0,
            resp3: encoded.resp3,
        };
        let has_watched_key_changed = has_watched_key_changed(&mut request, sub_commands);
        let replies = match has_watched_key_changed && encoded.if_unchanged {
            true => Vec::new(),
            false => collect_replies(&mut request, &encoded, scripts)?,
        };
        Ok(RedisOutcome::Replies {
            replies,
            has_watched_key_changed,
            has_flushed: self.has_flushed,
        })
    }

    /// Runs `action`. If it fails, saves the error in `store_error` and aborts the request.
    fn with_data<T>(
        &mut self,
        action: impl FnOnce(&mut StagedData<'a>) -> Result<T, StoreError>,
    ) -> RedisResult<T> {
        action(self.data).map_err(|error| {
            self.store_error = Some(error);
            RedisError::Abort("ERR the store has failed")
        })
    }

    /// Records the use of a key. If it is missing, the request will be rolled back, and until then
    /// runs as if the key had been absent.
    fn use_key(&mut self, key: &[u8]) {
        if self.ownership.can_access(self.data, key) {
            if key != self.routing_key {
                self.discovery.add_used(key);
            }
        } else if self.discovery.add_missing(key) {
            // The key is copied twice: into `discovery`, and into the overlay.
            self.data.budget.charge(2 * key.len());
            self.data.budget.retain(KEY_COST + 2 * key.len());
            self.data.overlay.delete(key, self.revision);
        }
    }

    /// Aborts the request if it may not replace `old_bytes` with `new_bytes`. `old_bytes` is `None`
    /// if there is nothing to replace. The result depends only on the log and the data, never on
    /// this replica's disk.
    fn check_growth(&self, old_bytes: Option<usize>, new_bytes: usize) -> RedisResult<()> {
        let fits = old_bytes.is_some_and(|old| new_bytes <= old.min(OVERWRITE_BYTES_MAX));
        (fits || !self.is_growth_refused)
            .then_some(())
            .ok_or(DISK_FULL)
    }

    /// Charges for data that stays in memory until the request ends.
    fn charge_retained(&mut self, bytes: usize) -> RedisResult<()> {
        self.data.budget.retain(bytes);
        self.charge_time(bytes)
    }

    /// Charges for an access to a page, which writes `bytes`. Returns `None` if the page belongs to
    /// another shard.
    fn page_slot(
        &mut self,
        key: &[u8],
        number: u64,
        bytes: &[u8],
    ) -> RedisResult<Option<PageSlot>> {
        self.charge_time(PAGE_COST + 2 * key.len() + bytes.len())?;
        if !self.data.key_range.contains_client_key(key) {
            self.use_key(key);
            return Ok(None);
        }
        Ok(Some(self.data.pages.slot(self.data.keyspace, key, number)))
    }

    fn imported_page(&mut self, key: &[u8], number: u64) -> RedisResult<&[u8]> {
        let page = self.imported_pages.of(key).get(self.ownership, key, number);
        self.discovery.lacks_pages |= page.is_none();
        self.data.budget.charge(page.map_or(0, <[u8]>::len));
        page.ok_or(RedisError::PageMissing)
    }

    /// Derives the request's random seed from its revision, its arrival time and its commands. The
    /// revision alone is unique only within a shard. A retry uses the revision of the first
    /// execution, so that it makes the same random choices, and needs the same keys and pages.
    fn first_seed(&self) -> u64 {
        let first_revisions = self
            .sub_commands
            .filter_map(|command| match command.action {
                Action::Uses { seed, .. } => seed,
                _ => None,
            });
        let parts = [
            first_revisions.last().unwrap_or(self.revision),
            self.request.received_at_us.unwrap_or_default(),
            redis_commands(&self.request)
                .fold(0, crc32c::crc32c_append)
                .into(),
        ];
        u64_at(
            &Sha256::digest(parts.map(u64::to_le_bytes).as_flattened()),
            0,
        )
    }

    /// Labels the last write with `event`, for Redis keyspace notifications.
    fn label_last_write(&mut self, event: Event) {
        self.data.overlay.last_write().cause = event as u8;
    }
}

/// Compares each watched key with its stamp from the time of the WATCH. A key that cannot be read,
/// or no longer has a stamp, counts as changed.
fn has_watched_key_changed(request: &mut Request<'_>, sub_commands: Commands<'_>) -> bool {
    let mut has_changed = false;
    for Command { key, action, .. } in sub_commands {
        if let Action::Unchanged { version } = action {
            has_changed |= !request
                .watch_stamp(key)
                .is_ok_and(|stamp| stamp.as_deref() == Some(version));
        }
    }
    has_changed
}

/// Runs the request's Redis commands, and returns their replies as an encoded list.
fn collect_replies(
    request: &mut Request<'_>,
    encoded: &RedisRequest<'_>,
    scripts: &CalledScripts,
) -> Result<Vec<u8>, &'static str> {
    let (mut replies, mut argv) = (Vec::with_capacity(REPLIES_CAPACITY), Vec::new());
    for words in redis_commands(encoded) {
        request.keys.release_temporary();
        let script = called_script(words).and_then(|digest| scripts.by_digest.get(digest));
        argv.clear();
        argv.extend(list_items(words));
        let (name, args) = argv.split_first().ok_or("ERR a command without a name")?;
        let reply = match script {
            Some(script) => script.run(request, args, *name == b"evalsha_ro"),
            None => eraft_redis::run(request, name, args),
        };
        let reply = match reply {
            Ok(reply) => reply,
            // The request will be rolled back. Find out what its other commands need.
            Err(Abort::PageMissing) => continue,
            Err(Abort::Failed(error)) => return Err(error),
        };
        let length_offset = replies.len();
        replies.extend_from_slice(&[0; 4]);
        reply.encode(encoded.resp3, &mut replies);
        if replies.len() > REDIS_BYTES_MAX {
            return Err(REPLIES_TOO_LARGE);
        }
        let length = (replies.len() - length_offset - 4) as u32;
        put_u32(&mut replies, length_offset, length);
    }
    Ok(replies)
}

/// Guesses the cost of a command from its words alone. It is zero unless it is a Redis request.
pub(in crate::store) fn estimate_redis_cost(command: &Command<'_>) -> usize {
    let cost = |words: &[u8]| {
        2 * words.len() + called_script(words).map_or(TYPICAL_COMMAND_COST, |_| TYPICAL_SCRIPT_COST)
    };
    match &command.action {
        Action::Redis(request) => redis_commands(request).map(cost).sum(),
        _ => 0,
    }
}

impl KeyAccess for RedisExecutor<'_, '_> {
    fn begin_command(&mut self, spec: &Spec) {
        self.is_growth_refused = !self.request.may_add_data && !spec.adds_nothing;
    }

    fn on_flush(&mut self) {
        self.has_flushed = true;
    }

    fn now(&self) -> u64 {
        self.data.clock.ttl_time()
    }

    fn to_shard_time(&self, key: &[u8], time: u64) -> u64 {
        self.ownership
            .to_participant_time(self.data.clock, key, time)
    }

    fn get(&mut self, key: &[u8]) -> RedisResult<Option<Entry>> {
        self.charge(KEY_COST)?;
        if !is_valid_key(key) {
            return Ok(None);
        }
        self.readable.check(key)?;
        self.use_key(key);
        let current = self.with_data(|data| data.current(key))?;
        let entry = current.stored(self.data.overlay).map(|stored| Entry {
            value_type: stored.value_type,
            value: stored.bytes.to_vec(),
            revision: stored.revision,
            expires: self.data.clock.deadline(stored.expiry),
        });
        let length = current.length(self.data.overlay);
        self.data.budget.charge(length);
        self.data.budget.add_temporary(length);
        Ok(entry)
    }

    fn list(&mut self, prefix: &[u8]) -> RedisResult<Vec<Vec<u8>>> {
        self.readable.check(prefix)?;
        let end = prefix_end(prefix);
        let key_range = self.data.key_range;
        // Abort unless this shard has all keys with the prefix.
        if key_range.system || !key_range.covers(prefix, &end) {
            let is_in_other_shard = is_valid_key(prefix) && !key_range.contains_client_key(prefix);
            // If the prefix itself belongs to another shard, report it, so that the request is
            // retried there.
            if is_in_other_shard {
                self.discovery.add_missing(prefix);
            }
            return Err(CROSS_SHARD_LISTING);
        }
        // Aborts if the budget is already used up.
        self.charge(0)?;
        self.listing_count += 1;
        if self.listing_count > RANGE_SCANS_MAX {
            return Err(RedisError::Abort(
                "ERR a script or transaction can list keys at most 64 times; nothing was changed. Divide the work",
            ));
        }
        // A cross-shard transaction that has locked keys in the range may still create or delete
        // them. The earlier requests of this log entry may also have used up its scans.
        let txn_locks = &self.ownership.txn_locks;
        if txn_locks.blocks_range(prefix, &end, BlockingLocks::All)
            || self.data.budget.begin_range_scan().is_err()
        {
            self.is_listing_blocked = true;
            return Err(RedisError::Abort("TRYAGAIN keys cannot be listed now"));
        }
        let ranges = self.ranges;
        let listing = self.with_data(|data| {
            ranges.list_keys(data, prefix, &end, /* limit */ None, ScanMode::Reading)
        })?;
        let keys = listing.map(|listing| listing.keys);
        keys.ok_or_else(|| match self.data.budget.rejection() {
            Some(_) => BUDGET_EXCEEDED,
            None if self.data.budget.is_memory_exceeded() => MEMORY_EXCEEDED,
            None => TOO_MANY_KEYS,
        })
    }

    fn put(
        &mut self,
        key: &[u8],
        value: &[u8],
        expires_at: Option<u64>,
        event: Event,
    ) -> RedisResult<()> {
        self.writable.check(key)?;
        self.use_key(key);
        if self.is_growth_refused {
            let old_bytes = self.get(key)?.map(|entry| entry.value.len());
            self.check_growth(old_bytes, value.len())?;
        }
        self.charge_retained(KEY_COST + key.len() + value.len())?;
        self.data.overlay.put(key, self.revision, value);
        self.data
            .set_expiry_of_last_write(key, Expiry::from_ttl_time(expires_at));
        self.label_last_write(event);
        Ok(())
    }

    fn put_collection(
        &mut self,
        key: &[u8],
        value_type: ValueType,
        header: &[u8],
        expires_at: Option<u64>,
        event: Event,
    ) -> RedisResult<()> {
        self.put(key, header, expires_at, event)?;
        self.data.overlay.last_write().value_type = value_type;
        Ok(())
    }

    /// Every access is charged, because only some replicas may have the page in their buffer. Most
    /// accesses search a part of a buffered page, so a byte counts as half.
    fn page(&mut self, key: &[u8], number: u64) -> RedisResult<&[u8]> {
        let Some(slot) = self.page_slot(key, number, &[])? else {
            return self.imported_page(key, number);
        };
        self.with_data(|data| data.pages.load(slot, data.stored))?;
        let is_first_use = self.data.pages.mark_used(slot);
        let page = self.data.pages.bytes(slot).unwrap_or_default();
        self.data.budget.charge(page.len() / 2);
        if is_first_use {
            self.data
                .budget
                .retain(SLOT_OVERHEAD_BYTES + 2 * key.len() + page.len());
        }
        Ok(page)
    }

    fn put_page(&mut self, key: &[u8], number: u64, bytes: &[u8]) -> RedisResult<()> {
        self.check_growth(Some(0), bytes.len())?;
        self.data
            .budget
            .retain(SLOT_OVERHEAD_BYTES + EDIT_BYTES + 2 * (key.len() + bytes.len()));
        match self.page_slot(key, number, bytes)? {
            Some(slot) => self.data.pages.replace(slot, bytes),
            None => self.imported_pages.of(key).replace(number, bytes),
        }
        Ok(())
    }

    fn splice_page(
        &mut self,
        key: &[u8],
        number: u64,
        range: Range<usize>,
        bytes: &[u8],
    ) -> RedisResult<()> {
        self.check_growth(Some(range.len()), bytes.len())?;
        self.data
            .budget
            .retain(EDIT_BYTES + key.len() + range.len() + 2 * bytes.len());
        let Some(slot) = self.page_slot(key, number, bytes)? else {
            let pages = self.imported_pages.of(key);
            return pages
                .splice(number, range, bytes)
                .ok_or(eraft_redis::MALFORMED);
        };
        // Only a tree with a cycle can ask for an invalid range.
        let page = self.data.pages.bytes(slot);
        page.and_then(|page| page.get(range.clone()))
            .ok_or(eraft_redis::MALFORMED)?;
        self.data.pages.splice(slot, range, bytes);
        Ok(())
    }

    fn random_seed(&mut self) -> u64 {
        let seed = self.seed.unwrap_or_else(|| self.first_seed());
        *self.seed.insert(seed.wrapping_add(SEED_INCREMENT))
    }

    fn next_time_us(&mut self) -> RedisResult<u64> {
        let reading = self.clock.read(self.data);
        self.with_data(|_| reading)
    }

    fn watch_absent(&mut self, key: &[u8]) -> RedisResult<()> {
        self.charge_retained(KEY_COST + key.len())?;
        let data = &mut *self.data;
        // A locked key only appears to be absent (see `use_key`).
        if data.key_range.contains_client_key(key) && self.ownership.can_access(data, key) {
            data.absent_keys
                .register(data.group_rows, key, self.revision);
        }
        Ok(())
    }

    fn absent_since(&self, key: &[u8]) -> Option<u64> {
        self.ownership.absent_since(self.data, key)
    }

    fn delete(&mut self, key: &[u8], event: Event) -> RedisResult<()> {
        self.writable.check(key)?;
        self.data.budget.retain(KEY_COST + key.len());
        self.data.overlay.delete(key, self.revision);
        self.label_last_write(event);
        Ok(())
    }

    fn set_expiry(&mut self, key: &[u8], expires_at: Option<u64>, event: Event) -> RedisResult<()> {
        self.writable.check(key)?;
        self.data.budget.retain(KEY_COST + key.len());
        if self.with_data(|data| data.update_expiry(key, Expiry::from_ttl_time(expires_at)))? {
            self.label_last_write(event);
        }
        Ok(())
    }

    fn publish(&mut self, channel: &[u8], message: &[u8]) -> RedisResult<()> {
        self.writable.check(channel)?;
        // A request that may not add data can publish only to announce a write that it has made.
        self.check_growth(
            self.has_written().then_some(OVERWRITE_BYTES_MAX),
            message.len(),
        )?;
        // The change log stores the routing key with each message.
        self.charge_retained(
            MESSAGE_COST + self.routing_key.len() + channel.len() + message.len(),
        )?;
        self.messages
            .push([&(channel.len() as u32).to_le_bytes(), channel, message].concat());
        Ok(())
    }

    fn charge(&mut self, bytes: usize) -> RedisResult<()> {
        self.data.budget.add_temporary(bytes);
        self.charge_time(bytes)
    }

    fn release_temporary(&mut self) {
        self.data.budget.release_temporary();
    }

    fn charge_time(&mut self, bytes: usize) -> RedisResult<()> {
        self.data.budget.charge_until_exceeded(bytes);
        self.with_data(|data| data.budget.check_redis_call_limit())?;
        self.data.budget.check().map_err(|_| BUDGET_EXCEEDED)?;
        match self.data.budget.is_memory_exceeded() {
            true => Err(MEMORY_EXCEEDED),
            false => Ok(()),
        }
    }
}

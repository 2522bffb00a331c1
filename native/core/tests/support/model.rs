//! A simple, unoptimized implementation of the key-value state machine. The tests compare the real
//! store with it. proto/command.fbs specifies the commands and their results.
//!
//! Each command gets a revision, a number that increases by one per command. A transaction counts
//! as one command.

use std::collections::BTreeMap;
use std::ops::Bound;

use eraft_core::command::{flag, kind};
use eraft_core::store::StoreLimits;

use super::batches::{Batch, CommandResult, Entry, Reply};

// The statuses of a command.
const SUCCESS: u8 = 0;
const CONDITION_FAILED: u8 = 1;
const NOT_A_NUMBER: u8 = 2;
const LIMIT_EXCEEDED: u8 = 3;

/// Maps each key to its (revision, value).
pub type Entries = BTreeMap<Vec<u8>, (u64, Vec<u8>)>;

#[derive(Default)]
pub struct Model {
    pub entries: Entries,
    pub sessions: BTreeMap<u64, ModelSession>,
    pub limits: StoreLimits,
}

/// A client session, which numbers its batches so that a retried batch is applied only once.
#[derive(Default)]
pub struct ModelSession {
    /// The sequence number of the last applied batch.
    pub sequence: u64,
    /// The client has received the replies up to this sequence number.
    pub acknowledged: u64,
    /// The revision at which the session was last used. The least recently used one is evicted.
    last_used: u64,
    /// The reply to each applied batch, by sequence number.
    replies: BTreeMap<u64, Reply>,
}

/// A decoded command.
struct Command {
    kind: u8,
    flags: u8,
    /// The number of sub-commands that follow a transaction: its conditions, then its operations.
    parts: u16,
    key: Vec<u8>,
    value: Vec<u8>,
    /// The numeric argument: an increment, an expected revision, or a limit (-1 for none).
    number: i64,
}

impl Command {
    fn is_condition(&self) -> bool {
        // The kinds are numbered so that conditions come after operations.
        self.kind >= kind::REVISION_IS
    }
}

impl Model {
    /// Applies a batch whose first command has `revision`.
    pub fn apply_batch(&mut self, batch: &Batch, revision: u64) -> Reply {
        let success = Reply {
            status: SUCCESS,
            first_revision: revision,
            count: batch.command_count(),
            last_sequence: 0,
            results: vec![],
        };
        // Builds the reply to a batch that is not executed. `last_sequence` is that of the
        // session's last applied batch, or 0 if there is none.
        let rejected = |status, last_sequence| Reply {
            status,
            first_revision: 0,
            last_sequence,
            ..success.clone()
        };
        if batch.headers[0].kind() == kind::REGISTER {
            self.register(revision);
            return success;
        }
        // Session 0 means that the batch has no session.
        if batch.session == 0 {
            return Reply {
                results: self.execute_commands(batch, revision),
                ..success
            };
        }
        let Some(session) = self.sessions.get_mut(&batch.session) else {
            return rejected(/* status: unknown session */ 1, 0);
        };
        session.last_used = revision;
        let last_sequence = session.sequence;
        if batch.sequence <= session.acknowledged {
            return rejected(/* status: already acknowledged */ 3, last_sequence);
        }
        if batch.sequence <= last_sequence {
            // A retry gets the original reply.
            return Reply {
                last_sequence,
                ..session.replies[&batch.sequence].clone()
            };
        }
        if batch.sequence > last_sequence + 1 {
            return rejected(/* status: sequence gap */ 2, last_sequence);
        }
        let reply = Reply {
            last_sequence: batch.sequence,
            results: self.execute_commands(batch, revision),
            ..success
        };
        let session = self.sessions.get_mut(&batch.session).unwrap();
        session.sequence = batch.sequence;
        session.acknowledged = session.acknowledged.max(batch.acknowledged);
        session.replies.insert(batch.sequence, reply.clone());
        reply
    }

    /// Creates a session. Its id is the revision of the register command.
    fn register(&mut self, id: u64) {
        while self.sessions.len() >= self.limits.sessions_max {
            let oldest = *self
                .sessions
                .iter()
                .min_by_key(|(_, session)| session.last_used)
                .unwrap()
                .0;
            self.sessions.remove(&oldest);
        }
        self.sessions.insert(
            id,
            ModelSession {
                last_used: id,
                ..ModelSession::default()
            },
        );
    }

    /// Executes the batch and returns its command results. A batch has no results if it consists
    /// only of puts and deletes without flags.
    fn execute_commands(&mut self, batch: &Batch, first_revision: u64) -> Vec<CommandResult> {
        let commands = decode(batch);
        let mut results = Vec::new();
        let mut revision = first_revision;
        let mut offset = 0;
        while let Some(command) = commands.get(offset) {
            let parts = &commands[offset + 1..offset + 1 + command.parts as usize];
            offset += 1 + parts.len();
            match command.kind {
                kind::TRANSACT => results.extend(self.transact(parts, revision)),
                kind::DELETE_RANGE => results.push(self.delete_range(command)),
                _ => {
                    let previous_entry = entry(&self.entries, &command.key);
                    let mut result = execute_operation(&mut self.entries, command, revision);
                    // `PREVIOUS` asks for the entry that the key had before the command.
                    result.entry = previous_entry.filter(|_| command.flags & flag::PREVIOUS != 0);
                    results.push(result);
                }
            }
            revision += 1;
        }
        let is_plain_write = |command: &Command| {
            matches!(command.kind, kind::PUT | kind::DELETE) && command.flags == 0
        };
        if commands.iter().all(is_plain_write) {
            vec![]
        } else {
            results
        }
    }

    /// Returns the transaction's result, followed by one result for each failed condition.
    fn transact(&mut self, parts: &[Command], revision: u64) -> Vec<CommandResult> {
        let condition_count = parts.iter().filter(|part| part.is_condition()).count();
        let (conditions, operations) = parts.split_at(condition_count);
        let failed: Vec<CommandResult> = conditions
            .iter()
            .enumerate()
            .filter(|(_, condition)| !condition_holds(&self.entries, condition))
            .map(|(position, condition)| CommandResult {
                status: CONDITION_FAILED,
                // In the result of a condition, `count` says which condition it is.
                count: position as u16,
                is_condition: true,
                entry: entry(&self.entries, &condition.key),
                number: 0,
            })
            .collect();
        if !failed.is_empty() {
            let summary = CommandResult {
                count: failed.len() as u16,
                ..CommandResult::status(CONDITION_FAILED)
            };
            return [vec![summary], failed].concat();
        }
        let mut updated_entries = self.entries.clone();
        for (position, operation) in operations.iter().enumerate() {
            let result = execute_operation(&mut updated_entries, operation, revision);
            if result.status != SUCCESS {
                return vec![CommandResult {
                    // Says which operation failed.
                    number: position as i64,
                    ..CommandResult::status(result.status)
                }];
            }
        }
        self.entries = updated_entries;
        vec![CommandResult::default()]
    }

    fn delete_range(&mut self, command: &Command) -> CommandResult {
        // The command's key and value are the start and end of the range.
        let mut keys = keys_in_range(&self.entries, &command.key, &command.value);
        // A command without a limit of its own (-1) fails if it would delete too many keys.
        if command.number == -1 && keys.len() > self.limits.delete_range_keys_max {
            return CommandResult::status(LIMIT_EXCEEDED);
        }
        // With a limit, `FROM_END` deletes the last keys of the range instead of the first.
        if command.flags & flag::FROM_END != 0 {
            keys.reverse();
        }
        keys.truncate(usize::try_from(command.number).unwrap_or(usize::MAX));
        for key in &keys {
            self.entries.remove(key);
        }
        CommandResult::number(keys.len() as i64)
    }
}

/// Returns the keys in `first..end`. An empty `end` means no upper bound.
pub fn keys_in_range(entries: &Entries, first: &[u8], end: &[u8]) -> Vec<Vec<u8>> {
    let from_first = entries.range::<[u8], _>((Bound::Included(first), Bound::Unbounded));
    from_first
        .map(|(key, _)| key.clone())
        .filter(|key| end.is_empty() || &key[..] < end)
        .collect()
}

fn entry(entries: &Entries, key: &[u8]) -> Option<Entry> {
    entries
        .get(key)
        .and_then(|(revision, value)| Entry::some(*revision, value))
}

fn condition_holds(entries: &Entries, condition: &Command) -> bool {
    let found = entries.get(&condition.key);
    match condition.kind {
        // A missing key has revision 0.
        kind::REVISION_IS => found.map_or(0, |(revision, _)| *revision) as i64 == condition.number,
        kind::VALUE_IS => found.is_some_and(|(_, value)| *value == condition.value),
        kind::EXISTS => found.is_some(),
        // The condition that the key is absent.
        _ => found.is_none(),
    }
}

fn execute_operation(entries: &mut Entries, command: &Command, revision: u64) -> CommandResult {
    let old = entries.get(&command.key).map(|(_, value)| value.clone());
    let (value, number) = match command.kind {
        kind::PUT => (command.value.clone(), 0),
        kind::APPEND => {
            let value = [old.unwrap_or_default(), command.value.clone()].concat();
            let length = value.len() as i64;
            (value, length)
        }
        kind::INCREMENT => {
            let text = String::from_utf8(old.unwrap_or(b"0".to_vec())).unwrap_or_default();
            // Only the canonical form is a number: "01" and "+1" are not.
            let Some(number) = text
                .parse::<i64>()
                .ok()
                .filter(|number| number.to_string() == text)
            else {
                return CommandResult::status(NOT_A_NUMBER);
            };
            let sum = i128::from(number) + i128::from(command.number);
            // The sum must be a safe integer in JavaScript.
            if sum.abs() >= 1 << 53 {
                return CommandResult::status(LIMIT_EXCEEDED);
            }
            (sum.to_string().into_bytes(), sum as i64)
        }
        // A delete.
        _ => {
            entries.remove(&command.key);
            return CommandResult::default();
        }
    };
    entries.insert(command.key.clone(), (revision, value));
    CommandResult::number(number)
}

fn decode(batch: &Batch) -> Vec<Command> {
    let mut data = &batch.data[..];
    let mut take = |length: u32| {
        let (taken, rest) = data.split_at(length as usize);
        data = rest;
        taken.to_vec()
    };
    let command =
        |header: &eraft_core::generated::command::eraft::command::CommandHeader| Command {
            kind: header.kind(),
            flags: header.flags(),
            parts: header.parts(),
            key: take(header.key_length()),
            value: take(header.value_length()),
            number: header.number(),
        };
    batch.headers.iter().map(command).collect()
}

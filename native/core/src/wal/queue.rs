//! The writes that were submitted to the WAL and are not durable yet, and their sequence numbers.

use std::collections::VecDeque;
use std::sync::Arc;

use super::items::{HARD_STATE_BYTES, Rebase, conf_bytes};
use crate::record::Header;

/// The header of a queued record, and its position in `Submission::bytes`.
pub struct QueuedRecord {
    pub header: Header,
    pub offset: u32,
    pub length: u32,
}

/// (group, entry index, encoded Raft configuration).
pub type QueuedConf = (u32, u64, Arc<[u8]>);

/// A queued write that is not fully durable yet: a batch of records, a base, or a group removal.
#[derive(Default)]
pub struct Submission {
    /// The encoded records.
    pub bytes: Arc<Vec<u8>>,
    /// Applied before the records.
    pub base: Option<Rebase>,
    /// Set if this submission removes a group. See `Wal::remove_group`.
    pub removed_group: Option<u32>,
    pub records: Vec<QueuedRecord>,
    /// Serial number of the first record. Serial numbers count all records submitted since the WAL
    /// was opened.
    pub first_serial: u64,
    /// Number of records that are already durable. A large submission spans several frames.
    pub durable_records: usize,
    /// (group, commit index) pairs. They are written in the same frame as the last record.
    pub commits: Vec<(u32, u64)>,
    pub confs: Vec<QueuedConf>,
}

impl Submission {
    /// Returns the size of the items that hold the commit indexes and configurations.
    pub fn commit_and_conf_bytes(&self) -> usize {
        let confs = self.confs.iter().map(|(.., conf)| conf_bytes(conf.len()));
        self.commits.len() * HARD_STATE_BYTES + confs.sum::<usize>()
    }
}

/// Submissions are numbered consecutively by their WAL sequence number, and become durable in that
/// order. The first one in the queue has the number `durable_seq + 1`.
#[derive(Default)]
pub struct SubmissionQueue {
    submissions: VecDeque<Submission>,
    votes: Vec<u32>,
    bytes: usize,
    durable_seq: u64,
    durable_votes_seq: u64,
    last_serial: u64,
}

impl SubmissionQueue {
    /// Queues a submission, assigns its `first_serial`, and returns its WAL sequence number.
    pub fn push(&mut self, mut submission: Submission) -> u64 {
        submission.first_serial = self.last_serial + 1;
        self.last_serial += submission.records.len() as u64;
        self.bytes += submission.bytes.len();
        self.submissions.push_back(submission);
        self.last_seq()
    }

    /// Records that `count` more records of the first submission are durable, and returns it.
    pub fn advance(&mut self, count: usize) -> &Submission {
        self.submissions[0].durable_records += count;
        &self.submissions[0]
    }

    /// Removes the first submission, which has become fully durable.
    pub fn pop_durable(&mut self) {
        let submission = self.submissions.pop_front();
        self.bytes -= submission.expect("a submission must be queued").bytes.len();
        self.durable_seq += 1;
    }

    pub fn push_vote(&mut self, group: u32) {
        if !self.votes.contains(&group) {
            self.votes.push(group);
        }
    }

    pub fn cancel_vote(&mut self, group: u32) {
        self.votes.retain(|pending| *pending != group);
    }

    /// Records that the terms and votes up to `wal_seq` are durable. A group stays in `votes` if it
    /// has submitted a newer term or vote since.
    pub fn on_votes_durable(&mut self, wal_seq: u64, has_newer_vote: impl Fn(&u32) -> bool) {
        self.votes.retain(has_newer_vote);
        self.durable_votes_seq = wal_seq;
    }

    pub fn submissions(&self) -> &VecDeque<Submission> {
        &self.submissions
    }

    /// Groups with a new term or vote, which is written in the next frame, ahead of queued records.
    pub fn votes(&self) -> &[u32] {
        &self.votes
    }

    /// The size of the records of all queued submissions.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Serial number of the last submitted record.
    pub fn last_serial(&self) -> u64 {
        self.last_serial
    }

    /// The last assigned WAL sequence number.
    pub fn last_seq(&self) -> u64 {
        self.durable_seq + self.submissions.len() as u64
    }

    /// All submissions up to this WAL sequence number are durable.
    pub fn durable_seq(&self) -> u64 {
        self.durable_seq
    }

    /// All terms and votes up to this WAL sequence number are durable. It can exceed `durable_seq`.
    pub fn durable_votes_seq(&self) -> u64 {
        self.durable_votes_seq.max(self.durable_seq)
    }
}

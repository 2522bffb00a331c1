//! The session changes of the open apply batch. They are layered over the `SessionTable`, and
//! committed to it when the apply batch closes.

use rustc_hash::FxHashMap;

use super::StoreError;
use super::keys::{session_head, session_prefix, session_result};
use super::representation::Representation;
use super::rows::Rows;
use super::sessions::{Answer, Kept, Session, SessionTable, encode_head, proof};
use crate::command::BatchView;
use crate::command::limits::SESSION_RESULT_BYTES_MAX;

/// The new state of a session that the apply batch has used.
pub(super) struct Draft {
    pub(super) id: u64,
    /// The number of the `Store::execute` call that last changed this session.
    call: u64,
    pub(super) proof: u64,
    pub(super) evicted: bool,
    pub(super) sequence: u64,
    pub(super) acknowledged: u64,
    pub(super) last_used: u64,
    /// The batches applied after those in the table.
    pub(super) added: Vec<Answer>,
    /// The results of the added batches by sequence number, in the format of
    /// `encode_stored_results`.
    results: Vec<(u64, Vec<u8>)>,
}

/// The decision on a client batch that belongs to a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The session never existed, or was evicted.
    Unknown,
    /// The batch's secret does not match the session's.
    Foreign,
    /// An earlier batch is missing.
    Gap,
    /// The batch is next in sequence, but its keys are unavailable. It is rejected with this
    /// status, and does not consume its sequence number.
    Refused(u8),
    /// The batch is next in sequence. Execute it, then call `record_applied`.
    Apply,
    /// The batch was already applied, and the client has not acknowledged it yet.
    Again(Answer),
    /// The batch was already applied and acknowledged, so its results are discarded.
    Forgotten,
}

/// All sessions that the open apply batch has used.
#[derive(Default)]
pub(super) struct Drafts {
    drafts: Vec<Draft>,
    by_id: FxHashMap<u64, u32>,
    live: usize,
    /// Every session of the table whose `last_used` is below this value is in `staged`.
    untouched_from: u64,
    call: Call,
}

/// The information needed to undo the current `Store::execute` call if it fails.
#[derive(Default)]
struct Call {
    number: u64,
    drafts: usize,
    live: usize,
    untouched_from: u64,
    /// The prior state of sessions that earlier calls staged, with their index in `staged`. Each
    /// appears once.
    before: Vec<(u32, Before)>,
}

struct Before {
    evicted: bool,
    sequence: u64,
    acknowledged: u64,
    last_used: u64,
    added: usize,
    results: usize,
}

impl Drafts {
    pub(super) fn new(table: &SessionTable) -> Drafts {
        Drafts {
            live: table.sessions.len(),
            ..Drafts::default()
        }
    }

    /// Returns the number of sessions, including those that are only in the table.
    pub(super) fn live(&self) -> usize {
        self.live
    }

    /// Starts a new call, whose changes `undo` can revert.
    pub(super) fn begin(&mut self) {
        self.call.number += 1;
        self.call.drafts = self.drafts.len();
        self.call.live = self.live;
        self.call.untouched_from = self.untouched_from;
        self.call.before.clear();
    }

    /// Reverts all changes since `begin`.
    pub(super) fn undo(&mut self) {
        for draft in self.drafts.drain(self.call.drafts..) {
            self.by_id.remove(&draft.id);
        }
        for (at, before) in self.call.before.drain(..) {
            let draft = &mut self.drafts[at as usize];
            draft.evicted = before.evicted;
            draft.sequence = before.sequence;
            draft.acknowledged = before.acknowledged;
            draft.last_used = before.last_used;
            draft.added.truncate(before.added);
            draft.results.truncate(before.results);
        }
        self.live = self.call.live;
        self.untouched_from = self.call.untouched_from;
    }

    /// Returns a staged session for modification, and saves its state for `undo` on the first use
    /// in this call.
    fn touch(&mut self, at: u32) -> &mut Draft {
        let draft = &mut self.drafts[at as usize];
        if draft.call != self.call.number {
            draft.call = self.call.number;
            let before = Before {
                evicted: draft.evicted,
                sequence: draft.sequence,
                acknowledged: draft.acknowledged,
                last_used: draft.last_used,
                added: draft.added.len(),
                results: draft.results.len(),
            };
            self.call.before.push((at, before));
        }
        draft
    }

    /// Creates a session whose id is the revision of its registration. If the table is full, evicts
    /// the least recently used session.
    ///
    /// Eviction depends only on the log: `last_used` is a revision, and every staged session was
    /// used later than every unstaged one.
    pub(super) fn register(
        &mut self,
        table: &SessionTable,
        sessions_max: usize,
        id: u64,
        secret: u64,
    ) {
        while self.live >= sessions_max {
            self.evict(table);
        }
        self.live += 1;
        let draft = self.insert(id, None);
        draft.proof = proof(secret);
        draft.last_used = id;
    }

    fn evict(&mut self, table: &SessionTable) {
        let victim = table
            .order
            .range(self.untouched_from..)
            .find(|(_, id)| !self.by_id.contains_key(id));
        match victim.map(|(&used, &id)| (used, id)) {
            Some((used, id)) => {
                self.untouched_from = used + 1;
                self.insert(id, table.sessions.get(&id)).evicted = true;
            }
            None => {
                self.untouched_from = u64::MAX;
                let live = (0..).zip(&self.drafts).filter(|(_, draft)| !draft.evicted);
                let oldest = live.min_by_key(|(_, draft)| draft.last_used);
                let (at, _) = oldest.expect("a full table has a session to evict");
                self.touch(at).evicted = true;
            }
        }
        self.live -= 1;
    }

    fn insert(&mut self, id: u64, base: Option<&Session>) -> &mut Draft {
        self.by_id.insert(id, self.drafts.len() as u32);
        self.drafts.push(Draft {
            id,
            call: self.call.number,
            proof: base.map_or(0, |base| base.proof),
            evicted: false,
            sequence: base.map_or(0, |base| base.sequence),
            acknowledged: base.map_or(0, |base| base.acknowledged),
            last_used: base.map_or(0, |base| base.last_used),
            added: Vec::new(),
            results: Vec::new(),
        });
        self.drafts.last_mut().expect("just pushed")
    }

    /// Stages and returns the batch's session. If the session is unknown or the secret is wrong,
    /// changes nothing and returns the rejection.
    fn draft(
        &mut self,
        table: &SessionTable,
        batch: &BatchView<'_>,
    ) -> Result<&mut Draft, Verdict> {
        let id = batch.session;
        let proof = proof(batch.secret);
        if let Some(&at) = self.by_id.get(&id) {
            return match &self.drafts[at as usize] {
                draft if draft.evicted => Err(Verdict::Unknown),
                draft if draft.proof != proof => Err(Verdict::Foreign),
                _ => Ok(self.touch(at)),
            };
        }
        match table.sessions.get(&id) {
            None => Err(Verdict::Unknown),
            Some(base) if base.proof != proof => Err(Verdict::Foreign),
            base => Ok(self.insert(id, base)),
        }
    }

    // SAFETY: only the client that registered a session can use it.
    // Claim:   a batch with the wrong secret is not applied, consumes no sequence number, reveals
    //          nothing about the session, and does not keep it alive.
    // Why:     session ids are revisions and can be guessed, but the secret has 64 random bits and
    //          is checked first.
    // Assumes: secrets appear only in batches and in the log. The store, and so any backup, holds
    //          only their hashes (`hash_secret`).
    // Tested:  tests/store/sessions.rs; test/server/idempotency.test.ts.
    /// Decides whether to execute a batch, and marks its session as used. Also returns the
    /// session's last applied sequence number after this batch.
    ///
    /// `rejection_status` is checked last, so a duplicate is reported as applied even if its keys
    /// have since moved or been locked.
    pub(super) fn admit(
        &mut self,
        table: &SessionTable,
        batch: &BatchView<'_>,
        first_revision: u64,
        obstacle: impl FnOnce() -> Option<u8>,
    ) -> (Verdict, u64) {
        let draft = match self.draft(table, batch) {
            Ok(draft) => draft,
            Err(verdict) => return (verdict, 0),
        };
        draft.last_used = first_revision;
        let verdict = if batch.sequence <= draft.acknowledged {
            Verdict::Forgotten
        } else if batch.sequence <= draft.sequence {
            let base = table.sessions.get(&batch.session);
            let known = base.map_or(0, |base| base.sequence);
            Verdict::Again(match base {
                Some(base) if batch.sequence <= known => base.answer(batch.sequence),
                _ => draft.added[(batch.sequence - known - 1) as usize],
            })
        } else if batch.sequence > draft.sequence + 1 {
            Verdict::Gap
        } else if let Some(status) = obstacle() {
            Verdict::Refused(status)
        } else {
            // `parse_batch` guarantees that at most `SESSION_WINDOW` batches stay unacknowledged.
            draft.sequence = batch.sequence;
            draft.acknowledged = draft.acknowledged.max(batch.acknowledged);
            Verdict::Apply
        };
        (verdict, draft.sequence)
    }

    /// Records the results of a batch that `admit` accepted.
    pub(super) fn applied(&mut self, batch: &BatchView<'_>, first_revision: u64, rows: &Rows) {
        let at = self.by_id[&batch.session];
        let draft = self.touch(at);
        let kept = if batch.plain {
            Kept::Plain
        } else if rows.results().len() + rows.data().len() > SESSION_RESULT_BYTES_MAX {
            Kept::Nowhere
        } else {
            draft.results.push((batch.sequence, stored_results(rows)));
            Kept::Stored
        };
        draft.added.push(Answer {
            first_revision,
            count: batch.count,
            kept,
        });
    }

    /// Returns the batch's results if this apply batch produced them. Otherwise they are in
    /// RocksDB.
    pub(super) fn results_of(&self, batch: &BatchView<'_>) -> Option<&[u8]> {
        let draft = &self.drafts[*self.by_id.get(&batch.session)? as usize];
        draft
            .results
            .iter()
            .find(|(sequence, _)| *sequence == batch.sequence)
            .map(|(_, bytes)| &bytes[..])
    }

    /// Appends the writes for all staged sessions and their stored results to `out`, then commits
    /// the sessions to `table`.
    pub(super) fn close(mut self, table: &mut SessionTable, space: u32, out: &mut Representation) {
        let prefix = session_prefix(space);
        self.drafts.sort_unstable_by_key(|draft| draft.id);
        let mut head = Vec::new();
        for draft in &self.drafts {
            let base = table.sessions.get(&draft.id);
            if draft.evicted && base.is_some() {
                out.delete(&prefix, &session_head(draft.id));
            } else if !draft.evicted {
                encode_head(&mut head, draft, base);
                out.put(&prefix, &session_head(draft.id), &head, &[]);
            }
        }
        for draft in &self.drafts {
            let gone = if draft.evicted {
                u64::MAX
            } else {
                draft.acknowledged
            };
            let base = table.sessions.get(&draft.id).into_iter();
            for sequence in base.flat_map(|base| base.stored_up_to(gone)) {
                out.delete(&prefix, &session_result(draft.id, sequence));
            }
            for (sequence, bytes) in draft
                .results
                .iter()
                .filter(|(sequence, _)| *sequence > gone)
            {
                out.put(&prefix, &session_result(draft.id, *sequence), bytes, &[]);
            }
        }
        table.commit(self.drafts);
    }
}

/// Encodes `| length of results u32 LE | results … | data … |`. Results and data have the same
/// format as in a `ResultBatch`.
fn stored_results(rows: &Rows) -> Vec<u8> {
    let length = rows.results().len() as u32;
    [&length.to_le_bytes()[..], rows.results(), rows.data()].concat()
}

/// Splits the output of `encode_stored_results` into results and data.
pub(super) fn open_results(stored: &[u8]) -> Result<(&[u8], &[u8]), StoreError> {
    let (length, rest) = stored
        .split_first_chunk::<4>()
        .ok_or_else(|| StoreError::damaged("stored session results have no length prefix"))?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
        .ok_or_else(|| StoreError::damaged("stored session results are truncated"))
}

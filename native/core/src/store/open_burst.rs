//! The open apply batch: the in-memory effects of all records executed since the previous apply
//! batch was closed.
//!
//! It depends only on the committed log. Results may therefore be sent before it is written,
//! because replaying the log after a crash rebuilds it.

use std::sync::Arc;

use super::Applied;
use super::drafts::Drafts;
use super::emptied::Emptied;
use super::history::{Head, History};
use super::keys::session_prefix;
use super::loans::Loans;
use super::overlay::{self, Overlay};
use super::representation::Representation;
use super::rows::Rows;
use super::sessions::SessionTable;
use crate::command::{BatchView, Split};

#[derive(Default)]
pub(super) struct OpenBurst {
    pub(super) overlay: Overlay,
    /// Writes to timer rows. The `revision` of each write holds the log time at which the timer is
    /// due.
    pub(super) timers: Overlay,
    pub(super) users: Overlay,
    /// All transaction locks of the group, not only those that this apply batch changed.
    pub(super) loans: Arc<Loans>,
    pub(super) history: History,
    pub(super) drafts: Drafts,
    pub(super) emptied: Emptied,
    /// The last executed record, which may belong to an earlier apply batch.
    pub(super) applied: Applied,
    /// The split that the last record requested. If set, the apply batch must be written before
    /// another record is executed.
    pub(super) split: Option<Split>,
    /// The size of the results that sessions store for duplicate batches.
    stored_bytes: usize,
}

/// The state at the start of a `Store::execute` call.
pub(super) struct Mark {
    keys: [overlay::Mark; 2],
    users: overlay::Mark,
    loans: Arc<Loans>,
    history: Head,
    applied: Applied,
    stored_bytes: usize,
}

impl OpenBurst {
    /// Creates an empty apply batch that follows `applied`. `overlay` must be empty; its memory is
    /// reused.
    pub(super) fn new(
        applied: Applied,
        table: &SessionTable,
        overlay: Overlay,
        emptied: Emptied,
        history: History,
        loans: Arc<Loans>,
    ) -> OpenBurst {
        OpenBurst {
            overlay,
            timers: Overlay::default(),
            users: Overlay::default(),
            loans,
            history,
            drafts: Drafts::new(table),
            emptied,
            applied,
            split: None,
            stored_bytes: 0,
        }
    }

    /// Returns the number of sessions after the last executed record.
    pub(super) fn sessions(&self) -> usize {
        self.drafts.live()
    }

    /// Returns the approximate memory use.
    pub(super) fn bytes(&self) -> usize {
        self.overlay.held_bytes()
            + self.timers.held_bytes()
            + self.users.held_bytes()
            + self.history.new_bytes()
            + self.stored_bytes
    }

    /// Records the results of a client batch that `StagedSessions::admit` accepted.
    pub(super) fn keep(&mut self, batch: &BatchView<'_>, first_revision: u64, rows: &Rows) {
        self.drafts.applied(batch, first_revision, rows);
        if !batch.plain {
            self.stored_bytes += rows.results().len() + rows.data().len();
        }
    }

    /// Returns a savepoint of data and timers, for a command that may have to be rolled back.
    pub(super) fn mark_keys(&self) -> [overlay::Mark; 2] {
        [self.overlay.mark(), self.timers.mark()]
    }

    pub(super) fn undo_keys(&mut self, [data, timers]: [overlay::Mark; 2]) {
        self.overlay.undo(data);
        self.timers.undo(timers);
    }

    pub(super) fn begin(&mut self) -> Mark {
        self.drafts.begin();
        self.emptied.begin();
        Mark {
            keys: self.mark_keys(),
            users: self.users.mark(),
            loans: self.loans.clone(),
            history: self.history.head(),
            applied: self.applied,
            stored_bytes: self.stored_bytes,
        }
    }

    /// Reverts all changes since `begin`.
    pub(super) fn undo(&mut self, mark: Mark) {
        self.drafts.undo();
        self.emptied.undo();
        self.undo_keys(mark.keys);
        self.users.undo(mark.users);
        self.loans = mark.loans;
        self.history.undo(mark.history);
        self.applied = mark.applied;
        self.split = None; // `Store::execute` never starts while a split is pending
        self.stored_bytes = mark.stored_bytes;
    }

    /// Adds the change log, users and sessions to `batch`, and commits the sessions to `table`. The
    /// caller adds the group state, transaction locks, data and timers.
    ///
    /// Returns the next apply batch, which uses the empty `spare_overlay`, and the data overlay of
    /// this one.
    pub(super) fn close(
        mut self,
        table: &mut SessionTable,
        home: u32,
        batch: &mut Representation,
        spare: Overlay,
    ) -> (OpenBurst, Overlay) {
        self.drafts.close(table, home, batch);
        self.emptied.close(&mut self.overlay);
        batch.overlay(&session_prefix(home), &self.users);
        self.history.close(home, batch);
        let next = OpenBurst::new(
            self.applied,
            table,
            spare,
            self.emptied,
            self.history,
            self.loans,
        );
        (next, self.overlay)
    }
}

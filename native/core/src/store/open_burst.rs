//! What has been evaluated since the last burst was closed: the newest part of the state machine, in memory.
//!
//! It follows from the committed log alone. So results may be given out before it is written, and after a crash the log makes
//! it anew.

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
    /// When keys are to be looked at again: the revision of each write is that log time.
    pub(super) timers: Overlay,
    pub(super) users: Overlay,
    /// All of them, and not only those of this burst.
    pub(super) loans: Arc<Loans>,
    pub(super) history: History,
    pub(super) drafts: Drafts,
    pub(super) emptied: Emptied,
    /// The last record, of this burst or of those before.
    pub(super) applied: Applied,
    /// What the last record splits off: the burst is to be written before it takes another one.
    pub(super) split: Option<Split>,
    /// Of results that sessions store.
    stored_bytes: usize,
}

/// Where a call of evaluate began.
pub(super) struct Mark {
    keys: [overlay::Mark; 2],
    users: overlay::Mark,
    loans: Arc<Loans>,
    history: Head,
    applied: Applied,
    stored_bytes: usize,
}

impl OpenBurst {
    /// An empty one, behind what `applied` says. `overlay`: a clear one, whose memory is used again.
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

    /// Sessions as of the last record.
    pub(super) fn sessions(&self) -> usize {
        self.drafts.live()
    }

    /// What it holds in memory, about.
    pub(super) fn bytes(&self) -> usize {
        self.overlay.held_bytes()
            + self.timers.held_bytes()
            + self.users.held_bytes()
            + self.history.new_bytes()
            + self.stored_bytes
    }

    /// What came of a batch that the drafts have let through.
    pub(super) fn keep(&mut self, batch: &BatchView<'_>, first_revision: u64, rows: &Rows) {
        self.drafts.applied(batch, first_revision, rows);
        if !batch.plain {
            self.stored_bytes += rows.results().len() + rows.data().len();
        }
    }

    /// Where a command begins that may have to be undone.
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

    /// The burst is again as `begin` found it.
    pub(super) fn undo(&mut self, mark: Mark) {
        self.drafts.undo();
        self.emptied.undo();
        self.undo_keys(mark.keys);
        self.users.undo(mark.users);
        self.loans = mark.loans;
        self.history.undo(mark.history);
        self.applied = mark.applied;
        self.split = None; // whoever finds one in the burst does not begin
        self.stored_bytes = mark.stored_bytes;
    }

    /// Adds history, users and sessions to `batch`; the table takes these over. State, loans, data and timers are left to the caller.
    /// `spare`: a clear overlay for the burst that follows, which is what comes back first.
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

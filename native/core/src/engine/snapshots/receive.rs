//! Receives snapshots from peers, one at a time per group. The sender first describes the snapshot
//! in an `Announcement`, and then sends its parts in order. Each part is verified, and its rows are
//! written into a staged state, which nothing reads until `install.rs` activates it.
//!
//! A transfer does not survive a restart. No group refers to its keyspace, so opening the store
//! deletes the rows (`store/db/orphans.rs`).

use std::collections::BTreeMap;
use std::path::Path;

use super::task::{ReplicaLifecycle, busy_error};
use crate::engine::error::{EngineError, ErrorCode};
use crate::snapshot::{CHUNK_TARGET_BYTES, Header, SnapshotId, SnapshotKind, Verifier};
use crate::store::{StagedState, is_valid_row, row_contradicts_entry};

/// What errors call an incoming snapshot, in place of a file name.
const SOURCE_NAME: &str = "from a peer";

/// The sender's description of the snapshot that it is about to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announcement {
    pub index: u64,
    pub term: u64,
    pub id: SnapshotId,
    /// An estimate of the disk space that its rows need.
    pub bytes: u64,
}

struct Transfer {
    announcement: Announcement,
    /// The header and its encoding, once the first part has arrived.
    header: Option<(Header, Vec<u8>)>,
    verifier: Verifier,
    staged: StagedState,
}

/// The snapshot that each group is receiving, or has received and not yet installed.
#[derive(Default)]
pub(super) struct Receivers(BTreeMap<u32, Transfer>);

impl Receivers {
    /// Starts to receive a snapshot, if the disk has space for it. Replaces any other transfer of
    /// the group.
    pub fn begin(
        &mut self,
        lifecycle: &ReplicaLifecycle,
        group: u32,
        announcement: Announcement,
    ) -> Result<(), EngineError> {
        // The transfer that this one replaces counts too, because its rows are deleted only later.
        let is_space_shared = !self.0.is_empty();
        self.cancel(lifecycle, group);
        // Transfers that together do not fit would all fail, after filling the disk.
        let expected: u64 = self.0.values().map(Transfer::remaining_bytes).sum();
        let bytes = announcement.bytes.saturating_add(expected);
        // `DiskFull` can make the node discard its store, so it is not reported while other
        // transfers occupy space that they may free again.
        check_space(lifecycle, group, bytes).map_err(|error| match is_space_shared {
            true => busy_error("another snapshot transfer uses the free disk space; retry later"),
            false => error,
        })?;
        let transfer = Transfer {
            announcement,
            header: None,
            verifier: Verifier::new(Path::new(SOURCE_NAME), /* offset */ 0),
            staged: lifecycle.store.get().create_staged_state(),
        };
        self.0.insert(group, transfer);
        Ok(())
    }

    /// Verifies and stores the next part. Returns the encoded header if the snapshot is now
    /// complete, and otherwise no bytes. An error ends the transfer.
    pub fn receive_part(
        &mut self,
        lifecycle: &ReplicaLifecycle,
        group: u32,
        part: &[u8],
    ) -> Result<Vec<u8>, EngineError> {
        let Some(transfer) = self.0.get_mut(&group) else {
            return Err(EngineError::bad_request("no snapshot is being received"));
        };
        let received = transfer.receive_part(lifecycle, group, part);
        received.inspect_err(|_| self.cancel(lifecycle, group))
    }

    /// Hands over the group's snapshot, if it is complete and ends with the entry `(index, term)`.
    pub fn take_complete(&mut self, group: u32, last: (u64, u64)) -> Option<(Header, StagedState)> {
        let transfer = self.0.get(&group)?;
        let Announcement { index, term, .. } = transfer.announcement;
        if !transfer.verifier.is_complete() || (index, term) != last {
            return None;
        }
        let Transfer { header, staged, .. } = self.0.remove(&group)?;
        Some((header?.0, staged))
    }

    /// Ends the group's transfer, if there is one, and schedules the deletion of its rows.
    pub fn cancel(&mut self, lifecycle: &ReplicaLifecycle, group: u32) {
        if let Some(transfer) = self.0.remove(&group) {
            lifecycle.discard_staged_state(group, transfer.staged);
        }
    }
}

impl Transfer {
    fn remaining_bytes(&self) -> u64 {
        match self.verifier.is_complete() {
            true => 0,
            false => self
                .announcement
                .bytes
                .saturating_sub(self.verifier.offset()),
        }
    }

    fn receive_part(
        &mut self,
        lifecycle: &ReplicaLifecycle,
        group: u32,
        part: &[u8],
    ) -> Result<Vec<u8>, EngineError> {
        self.verifier
            .verify_part(part, &mut row_check(lifecycle, group))?;
        let Some((_, encoded_header)) = &self.header else {
            let header = Header::decode(part, Path::new(SOURCE_NAME))?.header;
            self.check_header(&header, group, lifecycle.bootstrap_id)?;
            self.header = Some((header, part.to_vec()));
            return Ok(Vec::new());
        };
        if self.verifier.is_complete() {
            return Ok(encoded_header.clone());
        }
        // The announced size is only an estimate, and other writes use the disk meanwhile. So
        // check for the space of one chunk, or of the whole snapshot so far if that is smaller.
        let received_bytes = self.verifier.offset();
        check_space(
            lifecycle,
            group,
            received_bytes.min(CHUNK_TARGET_BYTES as u64),
        )?;
        // `flatten` would skip a truncated row, but verification has ruled that out.
        let mut rows = self.verifier.rows().flatten();
        lifecycle.store.get().add_rows(&self.staged, &mut rows)?;
        lifecycle.maintenance.on_store_write();
        Ok(Vec::new())
    }

    fn check_header(
        &self,
        header: &Header,
        group: u32,
        bootstrap_id: [u8; 16],
    ) -> Result<(), EngineError> {
        let Announcement {
            index, term, id, ..
        } = self.announcement;
        if (header.key(), header.id, header.kind) != ((group, index, term), id, SnapshotKind::Raft)
        {
            let message = "the snapshot header does not match the announcement";
            return Err(EngineError::bad_request(message));
        }
        if header.bootstrap_id != bootstrap_id {
            let message = "the snapshot belongs to another cluster";
            return Err(EngineError::new(ErrorCode::DataMismatch, message));
        }
        Ok(())
    }
}

/// Checks that the disk has space for `bytes` of received rows. An existing replica needs the space
/// only until the install frees its old state, but a new replica keeps it.
fn check_space(lifecycle: &ReplicaLifecycle, group: u32, bytes: u64) -> Result<(), EngineError> {
    let is_new_replica = lifecycle.store.get().applied(group).index == 0;
    let lasting_bytes = if is_new_replica { bytes } else { 0 };
    lifecycle.disk_space.check_snapshot(bytes, lasting_bytes)
}

/// Returns the check that each received row must pass.
///
/// SAFETY: a leader may lack entries that this replica has committed, and may have compacted the
/// part of its log that would reveal the conflict.
/// Claim:   the leader's snapshot does not replace the committed entries.
/// Why:     the snapshot has a row for the term that began in their place. That row fails this
///          check, so the snapshot is never complete, and the recorded conflict stops the replica.
/// Assumes: fewer than 256 terms have passed since, so that the row has not been overwritten
///          (`store/apply/term_history.rs`).
/// Tested:  test/sim/scenarios/store-damage.test.ts
fn row_check(lifecycle: &ReplicaLifecycle, group: u32) -> impl FnMut((&[u8], &[u8])) -> bool {
    let applied = lifecycle.store.get().applied(group);
    let committed = lifecycle.wal.last_committed(group).unwrap_or_default();
    let (index, term) = committed.max((applied.index, applied.term));
    move |(key, value)| {
        if !row_contradicts_entry(key, value, (index, term)) {
            return is_valid_row(key, value);
        }
        let text = format!("the leader's snapshot lacks committed entry {index} of term {term}");
        lifecycle
            .store
            .damage
            .update(|record| _ = record.conflicts.insert(group, text));
        false
    }
}

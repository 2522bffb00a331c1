//! Describes what each replica in a surviving data directory can contribute to an unsafe recovery
//! (`unsafe_recovery.rs`).

use super::damage::DamageFile;
use super::error::EngineError;
use super::groups::META_GROUP;
use super::handle::Engine;
use super::open::GroupRecovery;
use super::replay::READ_BATCH_BYTES;
use crate::bytes::nonzero;
use crate::command::Split;
use crate::record::{self, KIND_NOOP, KIND_SPLIT, RecordView};
use crate::store::{KeyRange, Store};
use crate::wal::Wal;

/// The state that a replica reaches by applying all entries that it can, committed or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SurvivingState {
    pub group: u32,
    pub index: u64,
    pub term: u64,
    pub revision: u64,
    pub cluster_id: Option<[u8; 16]>,
    pub key_range: KeyRange,
    /// The keys that unapplied splits hand to new shards, each with the index before its split.
    pub split_off: Vec<(u64, KeyRange)>,
    /// The checksum of each entry in the log, applied or not.
    pub checksums: Vec<u32>,
}

/// Returns the state of each replica that has one, and whose rows can all be read. The first
/// damage that it finds becomes the `reason` of the engine's damage record. Blocks.
///
/// `engine` must be a disposable copy of the directory. Its compactions stop, because their output
/// would only use disk space.
///
/// @throws ERAFT_IO, ERAFT_DATA_DAMAGED
pub fn surviving_states(engine: &Engine) -> Result<Vec<SurvivingState>, EngineError> {
    engine.with_core(|core| {
        let store = core.store.get();
        store.stop_compactions();
        let mut states = Vec::new();
        for replica in engine.recovered() {
            if has_readable_state(&store, &core.store.damage, replica)? {
                states.push(state_after_log(&core.wal, &store, replica)?);
            }
        }
        Ok(states)
    })?
}

fn has_readable_state(
    store: &Store,
    damage: &DamageFile,
    replica: &GroupRecovery,
) -> Result<bool, EngineError> {
    let log = &replica.log;
    let Some(mut export) = store.export(log.group) else {
        // The meta group starts empty, so all of its data may be in the log.
        let has_whole_log = log.compacted_index == 0 && log.last_index > 0;
        return Ok(log.group == META_GROUP && has_whole_log && !store.is_discarded(log.group));
    };
    let visited = export.visit_rows(&mut |_, _| false);
    match visited.map_err(EngineError::from) {
        Err(error) if damage.report(&error, |_| ()) => Ok(false),
        is_complete => is_complete,
    }
}

fn state_after_log(
    wal: &Wal,
    store: &Store,
    GroupRecovery { log, applied, .. }: &GroupRecovery,
) -> Result<SurvivingState, EngineError> {
    let mut state = SurvivingState {
        group: log.group,
        index: applied.index,
        term: applied.term,
        revision: applied.revision,
        cluster_id: applied.cluster_id,
        key_range: store.key_range_and_size(log.group).unwrap_or_default().0,
        split_off: Vec::new(),
        checksums: Vec::new(),
    };
    let mut next_index = log.compacted_index + 1;
    while next_index <= log.last_index {
        let entries = wal.read(log.group, next_index, log.last_index, READ_BATCH_BYTES)?;
        // The WAL has verified the checksums.
        for entry in record::records_without_checksum_check(&entries) {
            let entry = entry.expect("the WAL returns whole records");
            state.checksums.push(entry.checksum());
            // If a damaged log starts after the applied index, none of its entries can be applied.
            if next_index == state.index + 1 {
                state.advance(&entry);
            }
            next_index += 1;
        }
    }
    Ok(state)
}

impl SurvivingState {
    /// Changes the fields as the execution of `entry` would (`store/apply/executor.rs`).
    fn advance(&mut self, entry: &RecordView<'_>) {
        let header = entry.header();
        match header.kind {
            KIND_NOOP if self.cluster_id.is_none() => {
                self.cluster_id = entry.payload().first_chunk().copied().and_then(nonzero);
            }
            KIND_SPLIT => {
                let split = Split::decode(entry.payload()).filter(|it| it.group != self.group);
                if let Some((kept, child)) = split.and_then(|it| self.key_range.split(&it.key)) {
                    self.key_range = kept;
                    self.split_off.push((self.index, child));
                }
            }
            _ => {}
        }
        (self.index, self.term) = (header.index, header.term);
        self.revision = header.next_revision().saturating_sub(1);
    }
}

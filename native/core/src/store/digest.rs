//! One short text for the whole state of a group, to compare replicas by.
//!
//! SAFETY: replicas that have applied the same records have the same digest, and only those.
//! Claim:   the digest follows from the log up to the applied index; another byte anywhere gives another digest.
//! Why:     it covers applied index, term, log time, revision and cluster, bounds, sessions, their stored results, data. Each of them follows
//!          from the log, however it is cut into bursts. Not covered is where the rows stand. Both hashes map
//!          different states to different states when they take one byte, so that one differing byte is never lost.
//! Rests:   `store.rs`, whose results are those of the log; nothing else is ever written under a group's prefix.
//! Checked: tests/store/digest.rs.

use rocksdb::ReadOptions;

use super::keys::SPACE_BYTES;
use super::state::encode_applied;
use super::{Applied, Scope, Store, StoreError};

/// FNV-1a, 64 bits.
const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0000_0100_0000_01b3;

/// What `Store::digest` told last, and of which sequence number of RocksDB: every write takes another.
pub(super) struct Digested {
    group: u32,
    sequence: u64,
    applied: Applied,
    digest: String,
}

struct Digest {
    crc32c: u32,
    fnv: u64,
}

impl Digest {
    fn add(&mut self, bytes: &[u8]) {
        self.crc32c = crc32c::crc32c_append(self.crc32c, bytes);
        for byte in bytes {
            self.fnv = (self.fnv ^ u64::from(*byte)).wrapping_mul(FNV_PRIME);
        }
    }

    /// A key or value: its length first, so that no bytes can move from one to the next.
    fn add_field(&mut self, bytes: &[u8]) {
        self.add(&(bytes.len() as u32).to_le_bytes());
        self.add(bytes);
    }
}

impl Store {
    /// How far the group is applied, and 24 hexadecimal digits that say to what state: equal on all replicas there.
    ///
    /// Reads every row of the group, from the disk where it is there, unless nothing was written or flushed since it did so.
    /// What is evaluated and not written does not count. Of a group without a state here: that it has applied nothing.
    pub fn digest(&self, group: u32) -> Result<(Applied, String), StoreError> {
        // Asked before the snapshot is made: a write between them makes what is kept useless, not wrong.
        let sequence = self.database().db.latest_sequence_number();
        if let Some(known) = &*self.digested.lock()
            && (known.group, known.sequence) == (group, sequence)
        {
            return Ok((known.applied, known.digest.clone()));
        }
        let (applied, digest) = self.digest_rows(group)?;
        *self.digested.lock() = Some(Digested {
            group,
            sequence,
            applied,
            digest: digest.clone(),
        });
        Ok((applied, digest))
    }

    fn digest_rows(&self, group: u32) -> Result<(Applied, String), StoreError> {
        let Some(view) = self.view(group) else {
            return Ok((Applied::default(), String::new()));
        };
        let applied = view.applied();
        let mut digest = Digest {
            crc32c: 0,
            fnv: FNV_OFFSET,
        };
        digest.add_field(&encode_applied(applied));
        let Scope { start, end, system } = &view.place().scope;
        digest.add_field(start);
        digest.add_field(end);
        digest.add(&[u8::from(*system)]);
        for (from, end) in view.place().rows() {
            let mut options = ReadOptions::default();
            options.set_snapshot(view.snapshot());
            options.set_iterate_lower_bound(from);
            options.set_iterate_upper_bound(end);
            options.fill_cache(false);
            let mut rows = view.database().db.raw_iterator_opt(options);
            rows.seek_to_first();
            while let Some((key, value)) = rows.item() {
                digest.add_field(&key[SPACE_BYTES..]);
                digest.add_field(value);
                rows.next();
            }
            rows.status()?;
        }
        Ok((applied, format!("{:08x}{:016x}", digest.crc32c, digest.fnv)))
    }
}

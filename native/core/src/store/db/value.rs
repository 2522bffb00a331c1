//! The header of a stored value, which holds its type, revision and expiry time. `keys.rs` shows
//! the layout.

use eraft_redis::ValueType;

use crate::bytes::split_u64;
use crate::store::StoreError;
use crate::store::expiry::clock::{Expiry, ExpiryClock};

/// The first byte has one of the versions below in its lower bits, and the `ValueType` above them.
const VERSION_BITS: u8 = 4;
const VERSION_MASK: u8 = (1 << VERSION_BITS) - 1;
const VALUE_WITHOUT_TTL: u8 = 1;
const VALUE_WITH_TTL: u8 = 2;
const VALUE_OF_LOCK: u8 = 3;
const HEADER_BYTES_WITHOUT_TTL: usize = 9;
pub(super) const HEADER_BYTES_WITH_TTL: usize = 17;

/// A client's value, with the fields of its header.
#[derive(Clone, Copy)]
pub struct StoredValue<'v> {
    pub(in crate::store) revision: u64,
    pub(in crate::store) expiry: Expiry,
    pub(in crate::store) value_type: ValueType,
    pub bytes: &'v [u8],
}

/// A value as a read reports it.
#[derive(Clone, Copy)]
pub(in crate::store) struct ClientValue<'v> {
    pub revision: u64,
    /// The log time at which the key expires.
    pub expires_at: Option<u64>,
    pub value_type: ValueType,
    pub bytes: &'v [u8],
}

impl<'v> StoredValue<'v> {
    #[inline]
    pub fn parse(row: &'v [u8]) -> Result<StoredValue<'v>, StoreError> {
        StoredValue::decode(row)
            .ok_or_else(|| StoreError::corrupted("a value has a missing or invalid header"))
    }

    /// Parses a row's value. Returns `None` if the key has expired by `clock`.
    #[inline]
    pub(in crate::store) fn parse_if_live(
        row: &'v [u8],
        clock: ExpiryClock,
    ) -> Result<Option<StoredValue<'v>>, StoreError> {
        Ok(Some(StoredValue::parse(row)?).filter(|stored| !clock.has_passed(stored.expiry)))
    }

    #[inline]
    fn decode(row: &'v [u8]) -> Option<StoredValue<'v>> {
        let (&first_byte, rest) = row.split_first()?;
        let (revision, rest) = split_u64(rest)?;
        let (expiry, bytes) = match first_byte & VERSION_MASK {
            VALUE_WITHOUT_TTL => (Expiry::Never, rest),
            VALUE_WITH_TTL => split_u64(rest).map(|(time, rest)| (Expiry::Ttl(time), rest))?,
            VALUE_OF_LOCK => split_u64(rest).map(|(time, rest)| (Expiry::Lock(time), rest))?,
            _ => return None,
        };
        Some(StoredValue {
            revision,
            expiry,
            value_type: ValueType::from_u8(first_byte >> VERSION_BITS)?,
            bytes,
        })
    }

    #[inline]
    pub(in crate::store) fn is_collection(&self) -> bool {
        self.value_type != ValueType::String
    }

    /// Returns the value that clients see, which is empty for a collection.
    #[inline]
    pub(in crate::store) fn visible_bytes(&self) -> &'v [u8] {
        if self.is_collection() {
            &[]
        } else {
            self.bytes
        }
    }

    #[inline]
    pub(in crate::store) fn with_expiry(self, expiry: Expiry) -> StoredValue<'v> {
        StoredValue { expiry, ..self }
    }

    /// Returns the value as a read reports it: with its expiry in log time, and with its visible
    /// bytes unless `keys_only` is set.
    #[inline]
    pub(in crate::store) fn for_client(
        self,
        clock: ExpiryClock,
        keys_only: bool,
    ) -> ClientValue<'v> {
        ClientValue {
            revision: self.revision,
            expires_at: clock.to_log_time(self.expiry),
            value_type: self.value_type,
            bytes: if keys_only { &[] } else { self.visible_bytes() },
        }
    }

    /// Returns a buffer with the encoded header, and the header's length.
    #[inline]
    pub fn header(&self) -> ([u8; HEADER_BYTES_WITH_TTL], usize) {
        let (version, time, length) = match self.expiry {
            Expiry::Never => (VALUE_WITHOUT_TTL, 0, HEADER_BYTES_WITHOUT_TTL),
            Expiry::Ttl(time) => (VALUE_WITH_TTL, time, HEADER_BYTES_WITH_TTL),
            Expiry::Lock(time) => (VALUE_OF_LOCK, time, HEADER_BYTES_WITH_TTL),
        };
        let mut header = [0; HEADER_BYTES_WITH_TTL];
        header[0] = version | (self.value_type as u8) << VERSION_BITS;
        header[1..HEADER_BYTES_WITHOUT_TTL].copy_from_slice(&self.revision.to_le_bytes());
        header[HEADER_BYTES_WITHOUT_TTL..].copy_from_slice(&time.to_le_bytes());
        (header, length)
    }
}

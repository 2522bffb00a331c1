//! The values of `ChangeHeader.cause`, which says why a key changed. Values above `EXPIRED`
//! identify Redis commands.

pub const ORDINARY_WRITE: u8 = 0;
pub const EXPIRED: u8 = 1;

//! The type of a key's value. The numbers are part of the store's format and of the protocol.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum ValueType {
    #[default]
    String = 0,
    Hash,
    List,
    Set,
    SortedSet,
    Stream,
}

impl ValueType {
    #[inline]
    pub fn from_u8(number: u8) -> Option<ValueType> {
        use ValueType::*;
        let types = [String, Hash, List, Set, SortedSet, Stream];
        types.get(usize::from(number)).copied()
    }

    /// Returns the reply of TYPE.
    pub fn name(self) -> &'static str {
        ["string", "hash", "list", "set", "zset", "stream"][self as usize]
    }
}

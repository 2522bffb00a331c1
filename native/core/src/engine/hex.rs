//! Converts ids and keys to and from hexadecimal text.

use std::fmt;

/// Displays bytes as lower-case hexadecimal.
pub struct Hex<'a>(pub &'a [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Parses exactly `2 * N` hexadecimal digits.
pub fn parse_id<const N: usize>(text: &str) -> Option<[u8; N]> {
    let is_valid = text.len() == 2 * N && text.bytes().all(|b| b.is_ascii_hexdigit());
    let byte = |n: usize| u8::from_str_radix(&text[2 * n..][..2], 16).expect("two digits");
    is_valid.then(|| std::array::from_fn(byte))
}

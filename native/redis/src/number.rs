//! Parses integers in decimal text, such as stored counters and the arguments of commands.

/// The length of `i64::MIN` in decimal, which is the longest of any i64.
const NUMBER_BYTES_MAX: usize = 20;

/// Parses the canonical decimal form of an i64. Rejects a plus sign, leading zeros, spaces and
/// `-0`.
pub fn parse_number(text: &[u8]) -> Option<i64> {
    if text.len() > NUMBER_BYTES_MAX {
        return None;
    }
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let canonical = match digits {
        // Zero is canonical only without a minus sign.
        [b'0'] => digits.len() == text.len(),
        [b'1'..=b'9', rest @ ..] => rest.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    if !canonical {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::parse_number;

    #[test]
    fn only_canonical_decimal_text_parses_as_a_number() {
        for (text, number) in [
            ("0", 0),
            ("-1", -1),
            ("9223372036854775807", i64::MAX),
            ("-9223372036854775808", i64::MIN),
        ] {
            assert_eq!(parse_number(text.as_bytes()), Some(number), "{text}");
        }
        for text in [
            "",
            "-",
            "-0",
            "+1",
            "01",
            " 1",
            "1 ",
            "1.0",
            "9223372036854775808",
            "１",
            "0x1",
            "7                                       ",
        ] {
            assert_eq!(parse_number(text.as_bytes()), None, "{text:?}");
        }
    }
}

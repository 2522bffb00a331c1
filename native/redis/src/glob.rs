//! Glob patterns for the Redis commands KEYS and SCAN: `*`, `?`, `[a-c]`, `[^a]`, and `\` to
//! escape. `ts/redis/listener/glob.ts` implements the same syntax for commands that do not go
//! through the Raft log.

/// Returns the literal prefix that all matches share.
pub fn literal_prefix(pattern: &[u8]) -> &[u8] {
    let literal = pattern.iter().take_while(|byte| !b"*?[\\".contains(byte));
    &pattern[..literal.count()]
}

/// Returns true if `text` matches. Backtracks only to the last `*`, so it takes O(pattern length ×
/// text length) steps.
pub fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    // The pattern after the last `*`, and the text against which that pattern was last tried.
    let mut last_star = None;
    while let [byte, text_rest @ ..] = text {
        if let [b'*', rest @ ..] = pattern {
            last_star = Some((rest, text));
            pattern = rest;
        } else if let Some(rest) = match_one(pattern, *byte) {
            (pattern, text) = (rest, text_rest);
        } else if let Some((rest, [_, retry_text @ ..])) = last_star {
            // Mismatch: let the last `*` consume one more byte, and try again.
            last_star = Some((rest, retry_text));
            pattern = rest;
            text = retry_text;
        } else {
            return false;
        }
    }
    pattern.iter().all(|&byte| byte == b'*')
}

/// Matches the pattern's first element against `byte`, and returns the remaining pattern on
/// success.
fn match_one(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'[', b'^', rest @ ..] => match_set(rest, byte, /* expect_member */ false),
        [b'[', rest @ ..] => match_set(rest, byte, /* expect_member */ true),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte).then_some(rest),
    }
}

/// Matches `byte` against a set whose opening bracket was already consumed, and returns the
/// remaining pattern on success. `expect_member` is false for a negated set.
fn match_set(mut items: &[u8], byte: u8, expect_member: bool) -> Option<&[u8]> {
    let mut is_member = false;
    loop {
        let (range_start, range_end, rest) = match items {
            // The set ends at `]`, or at the end of the pattern if it is unclosed.
            [b']', rest @ ..] | rest @ [] => return (is_member == expect_member).then_some(rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [range_start, b'-', range_end, rest @ ..] => (range_start, range_end, rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        is_member |= (range_start.min(range_end)..=range_start.max(range_end)).contains(&&byte);
        items = rest;
    }
}

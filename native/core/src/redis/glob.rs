//! Glob patterns for KEYS and SCAN: `*`, `?`, `[a-c]`, `[^a]` and `\`. `ts/redis/glob.ts`
//! implements the same syntax for commands that do not go through the log.

/// Returns the literal prefix that all matches share.
pub(super) fn prefix(pattern: &[u8]) -> &[u8] {
    let plain = pattern.iter().take_while(|byte| !b"*?[\\".contains(byte));
    &pattern[..plain.count()]
}

/// Returns true if `text` matches. Backtracks only to the last `*`, so it takes O(pattern length ×
/// text length) steps.
pub(super) fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    let mut star = None;
    while let [byte, behind @ ..] = text {
        if let [b'*', rest @ ..] = pattern {
            (star, pattern) = (Some((rest, text)), rest);
        } else if let Some(rest) = step(pattern, *byte) {
            (pattern, text) = (rest, behind);
        } else if let Some((rest, [_, later @ ..])) = star {
            (star, pattern, text) = (Some((rest, later)), rest, later);
        } else {
            return false;
        }
    }
    pattern.iter().all(|&byte| byte == b'*')
}

/// Matches the pattern's first element against `byte`, and returns the remaining pattern on
/// success.
fn step(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'[', b'^', rest @ ..] => set(rest, byte, false),
        [b'[', rest @ ..] => set(rest, byte, true),
        [b'\\', plain, rest @ ..] | [plain, rest @ ..] => (*plain == byte).then_some(rest),
    }
}

fn set(mut items: &[u8], byte: u8, wanted: bool) -> Option<&[u8]> {
    let mut is_in = false;
    loop {
        let (a, b, rest) = match items {
            [b']', rest @ ..] | rest @ [] => return (is_in == wanted).then_some(rest),
            [b'\\', plain, rest @ ..] => (plain, plain, rest),
            [a, b'-', b, rest @ ..] => (a, b, rest),
            [plain, rest @ ..] => (plain, plain, rest),
        };
        is_in |= (a.min(b)..=a.max(b)).contains(&&byte);
        items = rest;
    }
}

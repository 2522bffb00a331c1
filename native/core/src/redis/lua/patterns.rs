//! Lua's pattern matching (Lua 5.1 reference manual, §5.4.1), with a cost for each step. Lua's own
//! matcher cannot be interrupted, and a short pattern can make it run for years or overflow its
//! stack.

use super::{Done, Host, Value, fail};

const STEP_COST: usize = 8;
const DEPTH_MAX: usize = 200;
const CAPTURES_MAX: usize = 32;

/// Finds the first match at or after offset `from`, and returns the same values as `string.find`.
pub(super) fn search(
    host: &mut dyn Host,
    text: &[u8],
    pattern: &[u8],
    from: usize,
    is_plain: bool,
) -> Done<Vec<Value<'static>>> {
    let mut matcher = Matcher {
        host,
        text,
        captures: Vec::new(),
    };
    let (pattern, starts) = match pattern {
        [b'^', rest @ ..] if !is_plain => (rest, 1),
        _ => (pattern, usize::MAX),
    };
    for start in (from..=text.len()).take(starts) {
        let end = match is_plain {
            true => matcher.literal(start, pattern)?,
            false => matcher.match_pattern(start, pattern, 0)?,
        };
        if let Some(end) = end {
            return matcher.found(start, end);
        }
    }
    Ok(vec![Value::Nil])
}

#[derive(Clone, Copy)]
enum Capture {
    Position(usize),
    Open(usize),
    Closed(usize, usize),
}

struct Matcher<'m> {
    host: &'m mut dyn Host,
    text: &'m [u8],
    captures: Vec<Capture>,
}

/// The end offset of a match, or `None` if there is no match.
type End = Done<Option<usize>>;

impl Matcher<'_> {
    fn found(self, start: usize, end: usize) -> Done<Vec<Value<'static>>> {
        let mut values = vec![Value::Number((start + 1) as f64), Value::Number(end as f64)];
        for capture in self.captures {
            values.push(match capture {
                Capture::Position(at) => Value::Number((at + 1) as f64),
                Capture::Open(_) => return fail("unfinished capture"),
                Capture::Closed(from, to) => {
                    self.host.spend(to - from)?;
                    Value::text(&self.text[from..to])
                }
            });
        }
        Ok(values)
    }

    /// Matches the remaining `pattern` against the text, starting at `position`.
    fn match_pattern(&mut self, mut at: usize, mut pattern: &[u8], depth: usize) -> End {
        if depth > DEPTH_MAX {
            return fail("pattern too complex");
        }
        loop {
            self.host.spend(STEP_COST)?;
            let (next, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', rest @ ..] => {
                    return self.open(Capture::Position(at), at, rest, depth);
                }
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest, depth),
                [b')', rest @ ..] => return self.close(at, rest, depth),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return fail("unbalanced pattern"),
                [b'%', b'f', b'[', ..] => {
                    let (set, rest) = self.first_item(&pattern[2..])?;
                    let is_in = |at: usize| takes(set, self.text.get(at).copied().unwrap_or(0));
                    (
                        (!is_in(at.wrapping_sub(1)) && is_in(at)).then_some(at),
                        rest,
                    )
                }
                [b'%', b'f', ..] => return fail("missing '[' after '%f' in pattern"),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => {
                    match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
                        Some(&Capture::Closed(from, to)) => {
                            (self.literal(at, &self.text[from..to])?, rest)
                        }
                        Some(Capture::Position(_)) => (None, rest),
                        _ => return fail("invalid capture index"),
                    }
                }
                _ => match self.first_item(pattern)? {
                    (item, [b'-', rest @ ..]) => return self.shortest(at, item, rest, depth),
                    (item, [how @ (b'*' | b'+' | b'?'), rest @ ..]) => {
                        return self.longest(at, item, *how, rest, depth);
                    }
                    (item, rest) => (self.one(at, item)?.then_some(at + 1), rest),
                },
            };
            let Some(next) = next else { return Ok(None) };
            (at, pattern) = (next, rest);
        }
    }

    /// Splits `pattern` into its first single-byte item (a literal, class or set) and the
    /// remainder.
    fn first_item<'p>(&mut self, pattern: &'p [u8]) -> Done<(&'p [u8], &'p [u8])> {
        let width = |at: usize| 1 + usize::from(pattern.get(at) == Some(&b'%'));
        let mut end = width(0);
        if pattern[0] == b'[' {
            end += usize::from(pattern.get(1) == Some(&b'^'));
            end += width(end); // the first member of a set may be `]`
            while pattern.get(end).is_some_and(|&byte| byte != b']') {
                end += width(end);
            }
            end += 1;
            self.host.spend(2 * end)?;
        }
        pattern
            .split_at_checked(end)
            .map_or_else(|| fail("malformed pattern"), Ok)
    }

    fn one(&mut self, at: usize, item: &[u8]) -> Done<bool> {
        self.host.spend(STEP_COST + item.len())?;
        Ok(self.text.get(at).is_some_and(|&byte| takes(item, byte)))
    }

    fn literal(&mut self, at: usize, wanted: &[u8]) -> End {
        let equal = self.text[at..]
            .iter()
            .zip(wanted)
            .take_while(|(a, b)| a == b)
            .count();
        self.host.spend(STEP_COST + equal)?;
        Ok((equal == wanted.len()).then_some(at + equal))
    }

    fn longest(&mut self, at: usize, item: &[u8], how: u8, rest: &[u8], depth: usize) -> End {
        let mut count = 0;
        while (how != b'?' || count == 0) && self.one(at + count, item)? {
            count += 1;
        }
        for taken in (usize::from(how == b'+')..=count).rev() {
            if let Some(end) = self.match_pattern(at + taken, rest, depth + 1)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn shortest(&mut self, mut at: usize, item: &[u8], rest: &[u8], depth: usize) -> End {
        loop {
            let end = self.match_pattern(at, rest, depth + 1)?;
            if end.is_some() || !self.one(at, item)? {
                return Ok(end);
            }
            at += 1;
        }
    }

    fn balanced(&mut self, at: usize, open: u8, close: u8) -> End {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut level = 1;
        let inner = self.text[at + 1..].iter().position(|&byte| {
            level += if byte == close {
                -1
            } else {
                i32::from(byte == open)
            };
            level == 0
        });
        self.host.spend(inner.unwrap_or(self.text.len() - at))?;
        Ok(inner.map(|inner| at + inner + 2))
    }

    fn open(&mut self, capture: Capture, at: usize, rest: &[u8], depth: usize) -> End {
        if self.captures.len() == CAPTURES_MAX {
            return fail("too many captures");
        }
        self.captures.push(capture);
        let end = self.match_pattern(at, rest, depth + 1)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close(&mut self, at: usize, rest: &[u8], depth: usize) -> End {
        let last = self
            .captures
            .iter()
            .enumerate()
            .rfind(|(_, each)| matches!(each, Capture::Open(_)));
        let Some((place, &Capture::Open(from))) = last else {
            return fail("invalid pattern capture");
        };
        self.captures[place] = Capture::Closed(from, at);
        let end = self.match_pattern(at, rest, depth + 1)?;
        if end.is_none() {
            self.captures[place] = Capture::Open(from);
        }
        Ok(end)
    }
}

fn takes(item: &[u8], byte: u8) -> bool {
    match item {
        [b'.'] => true,
        [b'[', b'^', set @ .., b']'] => !is_in_set(set, byte),
        [b'[', set @ .., b']'] => is_in_set(set, byte),
        _ => is_in_set(item, byte),
    }
}

fn is_in_set(mut set: &[u8], byte: u8) -> bool {
    let mut is_in = false;
    while !is_in {
        (is_in, set) = match set {
            [] => break,
            [b'%', class, rest @ ..] => (is_of_class(*class, byte), rest),
            [from, b'-', to, rest @ ..] => ((*from..=*to).contains(&byte), rest),
            [plain, rest @ ..] => (*plain == byte, rest),
        };
    }
    is_in
}

fn is_of_class(class: u8, byte: u8) -> bool {
    let is = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b'\t'..=b'\r' | b' '),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is == class.is_ascii_lowercase()
}

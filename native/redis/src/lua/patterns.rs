//! Lua's pattern matching (Lua 5.1 reference manual, §5.4.1), reimplemented so that each step is
//! charged to the script's cost budget. Lua's own matcher cannot be interrupted, and a short
//! pattern can make it run for years or overflow its stack.

use super::{RedisResult, ScriptHost, Value, script_error};

/// The cost of one matching step. Comparing or copying a byte costs 1.
const STEP_COST: usize = 8;
/// The cost of parsing one byte of a set such as `[a-z]`.
const SET_BYTE_COST: usize = 2;
/// The limit on the matcher's recursion.
const DEPTH_MAX: usize = 200;
const CAPTURES_MAX: usize = 32;

/// Finds the first match at or after offset `from`, and returns the same values as `string.find`.
/// If `is_plain` is set, `pattern` is a literal string.
pub(super) fn search(
    host: &mut dyn ScriptHost,
    text: &[u8],
    pattern: &[u8],
    from: usize,
    is_plain: bool,
) -> RedisResult<Vec<Value<'static>>> {
    let mut matcher = Matcher {
        host,
        text,
        captures: Vec::new(),
    };
    let (pattern, max_attempts) = match pattern {
        [b'^', rest @ ..] if !is_plain => (rest, 1),
        _ => (pattern, usize::MAX),
    };
    for start in (from..=text.len()).take(max_attempts) {
        let end = match is_plain {
            true => matcher.match_literal(start, pattern)?,
            false => matcher.match_pattern(start, pattern, /* depth */ 0)?,
        };
        if let Some(end) = end {
            return matcher.into_values(start, end);
        }
    }
    Ok(vec![Value::Nil])
}

#[derive(Clone, Copy)]
enum Capture {
    /// A position capture, `()`.
    Position(usize),
    /// The start of a capture whose `)` has not been reached.
    Open(usize),
    /// The start and end of a complete capture.
    Closed(usize, usize),
}

struct Matcher<'m> {
    host: &'m mut dyn ScriptHost,
    text: &'m [u8],
    captures: Vec<Capture>,
}

/// The end offset of a match, or `None` if there is no match.
type MatchResult = RedisResult<Option<usize>>;

impl Matcher<'_> {
    /// Returns the match's first and last position, 1-based as in Lua, followed by its captures.
    fn into_values(self, start: usize, end: usize) -> RedisResult<Vec<Value<'static>>> {
        let mut values = vec![Value::Number((start + 1) as f64), Value::Number(end as f64)];
        for capture in self.captures {
            values.push(match capture {
                Capture::Position(position) => Value::Number((position + 1) as f64),
                Capture::Open(_) => return script_error("unfinished capture"),
                Capture::Closed(from, to) => {
                    self.host.charge(to - from)?;
                    Value::text(&self.text[from..to])
                }
            });
        }
        Ok(values)
    }

    /// Matches the remaining `pattern` against the text, starting at `position`.
    fn match_pattern(
        &mut self,
        mut position: usize,
        mut pattern: &[u8],
        depth: usize,
    ) -> MatchResult {
        if depth > DEPTH_MAX {
            return script_error("pattern too complex");
        }
        loop {
            self.host.charge(STEP_COST)?;
            // `next_position` is the text position after the first part of the pattern, or `None`
            // if that part does not match.
            let (next_position, rest) = match pattern {
                [] => return Ok(Some(position)),
                [b'$'] => return Ok((position == self.text.len()).then_some(position)),
                [b'(', b')', rest @ ..] => {
                    return self.open_capture(Capture::Position(position), position, rest, depth);
                }
                [b'(', rest @ ..] => {
                    return self.open_capture(Capture::Open(position), position, rest, depth);
                }
                [b')', rest @ ..] => return self.close_capture(position, rest, depth),
                [b'%', b'b', open, close, rest @ ..] => {
                    (self.match_balanced(position, *open, *close)?, rest)
                }
                [b'%', b'b', ..] => return script_error("unbalanced pattern"),
                [b'%', b'f', b'[', ..] => {
                    let (set, rest) = self.split_first_item(&pattern[2..])?;
                    (self.is_frontier(position, set).then_some(position), rest)
                }
                [b'%', b'f', ..] => return script_error("missing '[' after '%f' in pattern"),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => {
                    (self.match_back_reference(position, *digit)?, rest)
                }
                _ => match self.split_first_item(pattern)? {
                    (item, [b'-', rest @ ..]) => {
                        return self.match_lazy(position, item, rest, depth);
                    }
                    (item, [quantifier @ (b'*' | b'+' | b'?'), rest @ ..]) => {
                        return self.match_greedy(position, item, *quantifier, rest, depth);
                    }
                    (item, rest) => (
                        self.match_one(position, item)?.then_some(position + 1),
                        rest,
                    ),
                },
            };
            let Some(next_position) = next_position else {
                return Ok(None);
            };
            (position, pattern) = (next_position, rest);
        }
    }

    /// Splits `pattern` into its first *item* and the remainder. An item matches one byte of the
    /// text: it is a literal, a class such as `%d`, or a set such as `[a-z]`.
    fn split_first_item<'p>(&mut self, pattern: &'p [u8]) -> RedisResult<(&'p [u8], &'p [u8])> {
        // An element is one byte of the pattern, or two for a `%` escape.
        let element_len = |position: usize| 1 + usize::from(pattern.get(position) == Some(&b'%'));
        let mut end = element_len(0);
        if pattern[0] == b'[' {
            end += usize::from(pattern.get(1) == Some(&b'^'));
            end += element_len(end); // skip the first member, which may be a literal `]`
            while pattern.get(end).is_some_and(|&byte| byte != b']') {
                end += element_len(end);
            }
            end += 1;
            self.host.charge(SET_BYTE_COST * end)?;
        }
        pattern
            .split_at_checked(end)
            .map_or_else(|| script_error("malformed pattern"), Ok)
    }

    fn match_one(&mut self, position: usize, item: &[u8]) -> RedisResult<bool> {
        self.host.charge(STEP_COST + item.len())?;
        Ok(self
            .text
            .get(position)
            .is_some_and(|&byte| item_matches(item, byte)))
    }

    fn match_literal(&mut self, position: usize, expected: &[u8]) -> MatchResult {
        let equal_bytes = self.text[position..]
            .iter()
            .zip(expected)
            .take_while(|(a, b)| a == b)
            .count();
        self.host.charge(STEP_COST + equal_bytes)?;
        Ok((equal_bytes == expected.len()).then_some(position + equal_bytes))
    }

    fn match_greedy(
        &mut self,
        position: usize,
        item: &[u8],
        quantifier: u8,
        rest: &[u8],
        depth: usize,
    ) -> MatchResult {
        let mut count = 0;
        while (quantifier != b'?' || count == 0) && self.match_one(position + count, item)? {
            count += 1;
        }
        // Try the longest repetition first. `+` needs at least one.
        for repeats in (usize::from(quantifier == b'+')..=count).rev() {
            if let Some(end) = self.match_pattern(position + repeats, rest, depth + 1)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn match_lazy(
        &mut self,
        mut position: usize,
        item: &[u8],
        rest: &[u8],
        depth: usize,
    ) -> MatchResult {
        loop {
            let end = self.match_pattern(position, rest, depth + 1)?;
            if end.is_some() || !self.match_one(position, item)? {
                return Ok(end);
            }
            position += 1;
        }
    }

    /// Implements `%f[set]`: the previous byte is not in the set, and the current byte is.
    fn is_frontier(&self, position: usize, set: &[u8]) -> bool {
        // As in Lua, the positions before and after the text hold a zero byte.
        let is_member =
            |position: usize| item_matches(set, self.text.get(position).copied().unwrap_or(0));
        !is_member(position.wrapping_sub(1)) && is_member(position)
    }

    /// Implements `%1` to `%9`, which match the text of an earlier capture.
    fn match_back_reference(&mut self, position: usize, digit: u8) -> MatchResult {
        match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(&Capture::Closed(from, to)) => self.match_literal(position, &self.text[from..to]),
            // A position capture has no text, so it never matches.
            Some(Capture::Position(_)) => Ok(None),
            _ => script_error("invalid capture index"),
        }
    }

    /// Implements `%bxy`: matches from `open` to the `close` that balances it.
    fn match_balanced(&mut self, position: usize, open: u8, close: u8) -> MatchResult {
        if self.text.get(position) != Some(&open) {
            return Ok(None);
        }
        let mut nesting = 1;
        let inner_len = self.text[position + 1..].iter().position(|&byte| {
            nesting += if byte == close {
                -1
            } else {
                i32::from(byte == open)
            };
            nesting == 0
        });
        self.host
            .charge(inner_len.unwrap_or(self.text.len() - position))?;
        // The 2 counts the opening and the closing byte.
        Ok(inner_len.map(|inner_len| position + inner_len + 2))
    }

    fn open_capture(
        &mut self,
        capture: Capture,
        position: usize,
        rest: &[u8],
        depth: usize,
    ) -> MatchResult {
        if self.captures.len() == CAPTURES_MAX {
            return script_error("too many captures");
        }
        self.captures.push(capture);
        let end = self.match_pattern(position, rest, depth + 1)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close_capture(&mut self, position: usize, rest: &[u8], depth: usize) -> MatchResult {
        let last = self
            .captures
            .iter()
            .enumerate()
            .rfind(|(_, capture)| matches!(capture, Capture::Open(_)));
        let Some((capture_index, &Capture::Open(from))) = last else {
            return script_error("invalid pattern capture");
        };
        self.captures[capture_index] = Capture::Closed(from, position);
        let end = self.match_pattern(position, rest, depth + 1)?;
        if end.is_none() {
            self.captures[capture_index] = Capture::Open(from);
        }
        Ok(end)
    }
}

fn item_matches(item: &[u8], byte: u8) -> bool {
    match item {
        [b'.'] => true,
        [b'[', b'^', set @ .., b']'] => !is_in_set(set, byte),
        [b'[', set @ .., b']'] => is_in_set(set, byte),
        _ => is_in_set(item, byte),
    }
}

fn is_in_set(mut set: &[u8], byte: u8) -> bool {
    let mut is_member = false;
    while !is_member {
        (is_member, set) = match set {
            [] => break,
            [b'%', class, rest @ ..] => (is_of_class(*class, byte), rest),
            [from, b'-', to, rest @ ..] => ((*from..=*to).contains(&byte), rest),
            [literal, rest @ ..] => (*literal == byte, rest),
        };
    }
    is_member
}

/// Matches a class such as `%d`. An upper-case letter negates the class. Any other character
/// matches itself.
fn is_of_class(class: u8, byte: u8) -> bool {
    let is_in_class = match class.to_ascii_lowercase() {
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
    is_in_class == class.is_ascii_lowercase()
}

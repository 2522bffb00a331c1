//! The `struct` library for Lua scripts, which converts between Lua values and binary records.
//! Sizes, alignment and the default byte order are those of x86-64 Linux on every platform.

use std::borrow::Cow;

use super::format::format as string_format;
use super::value::{NAN_BITS_F32, NAN_BITS_F64, to_number};
use super::{RedisError, RedisResult, ScriptHost, VALUE_COST, Value, script_error};

const INTEGER_BYTES_MAX: usize = 32;
/// The cost of parsing one character of a format.
const OPTION_COST: usize = 8;
const PACKED_BYTE_COST: usize = 2;

#[derive(Clone, Copy)]
enum Field {
    Padding,
    Number(NumberType, usize),
    FixedString(usize),
    /// `c0`: a string whose length is the preceding value.
    CountedString,
    TerminatedString,
}

#[derive(Clone, Copy)]
enum NumberType {
    Signed,
    Unsigned,
    Float,
}

struct Format<'f> {
    rest: &'f [u8],
    is_big_endian: bool,
    alignment: usize,
}

impl<'f> Format<'f> {
    fn new(host: &mut dyn ScriptHost, text: &'f [u8]) -> RedisResult<Self> {
        host.charge(OPTION_COST * text.len())?;
        Ok(Format {
            rest: text,
            is_big_endian: false,
            alignment: 1,
        })
    }

    fn next_field(&mut self) -> RedisResult<Option<Field>> {
        while let Some(&option) = self.rest.split_off_first() {
            match option {
                b' ' => {}
                b'<' | b'>' => self.is_big_endian = option == b'>',
                b'!' => match self.take_size(/* default */ 8)? {
                    size if size.is_power_of_two() => self.alignment = size,
                    size => return script_error(format!("alignment {size} is not a power of 2")),
                },
                _ => return self.field(option).map(Some),
            }
        }
        Ok(None)
    }

    fn field(&mut self, option: u8) -> RedisResult<Field> {
        let integer = match option.is_ascii_lowercase() {
            true => NumberType::Signed,
            false => NumberType::Unsigned,
        };
        Ok(match option {
            b'x' => Field::Padding,
            b'b' | b'B' => Field::Number(integer, 1),
            b'h' | b'H' => Field::Number(integer, 2),
            b'l' | b'L' | b'T' => Field::Number(integer, 8),
            b'i' | b'I' => match self.take_size(/* default */ 4)? {
                size @ 1..=INTEGER_BYTES_MAX => Field::Number(integer, size),
                size => return script_error(format!("an integer has 1 to 32 bytes, not {size}")),
            },
            b'f' => Field::Number(NumberType::Float, 4),
            b'd' => Field::Number(NumberType::Float, 8),
            b'c' => match self.take_size(/* default */ 1)? {
                0 => Field::CountedString,
                size => Field::FixedString(size),
            },
            b's' => Field::TerminatedString,
            _ => return script_error(format!("invalid format option '{}'", option.escape_ascii())),
        })
    }

    fn take_size(&mut self, default: usize) -> RedisResult<usize> {
        let mut size = None;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.rest {
            self.rest = rest;
            size = Some(size.unwrap_or(0) * 10 + usize::from(digit - b'0'));
            if size > Some(i32::MAX as usize) {
                return script_error("integral size overflow");
            }
        }
        Ok(size.unwrap_or(default))
    }

    /// Returns where `field` begins, if the previous one ends at `offset`.
    fn align(&self, field: Field, offset: usize) -> usize {
        let Field::Number(_, size) = field else {
            return offset;
        };
        // Masks give the same layout as in Redis, also for a size that is not a power of two.
        let unit = size.min(self.alignment);
        offset + ((unit - (offset & (unit - 1))) & (unit - 1))
    }

    /// Converts between little-endian and the format's byte order.
    fn reorder(&self, bytes: &mut [u8]) {
        if self.is_big_endian {
            bytes.reverse();
        }
    }
}

fn bad_argument(problem: &str) -> RedisError {
    RedisError::Error(format!(
        "bad argument to a function of 'struct' ({problem})"
    ))
}

pub(super) fn pack(
    host: &mut dyn ScriptHost,
    format: &[u8],
    values: &[Value<'_>],
) -> RedisResult<Vec<u8>> {
    let mut format = Format::new(host, format)?;
    let mut values = values.iter();
    let mut out = Vec::new();
    while let Some(field) = format.next_field()? {
        let start = format.align(field, out.len());
        out.resize(start, 0);
        match field {
            Field::Padding => out.push(0),
            Field::Number(number_type, size) => {
                let number = values.next().and_then(to_number);
                let number = number.ok_or_else(|| bad_argument("number expected"))?;
                out.extend(to_bits(number, number_type, size).to_le_bytes());
                out.resize(start + size, 0);
                format.reorder(&mut out[start..]);
            }
            Field::FixedString(size) => {
                let text = to_text(host, values.next())?;
                out.extend(
                    text.get(..size)
                        .ok_or_else(|| bad_argument("string too short"))?,
                );
            }
            Field::CountedString => out.extend(&*to_text(host, values.next())?),
            Field::TerminatedString => out.extend(to_text(host, values.next())?.iter().chain(&[0])),
        }
        host.charge(PACKED_BYTE_COST * (out.len() - start))?;
    }
    Ok(out)
}

fn to_text<'v>(
    host: &mut dyn ScriptHost,
    value: Option<&'v Value<'_>>,
) -> RedisResult<Cow<'v, [u8]>> {
    match value {
        Some(Value::Text(text)) => Ok(Cow::Borrowed(text)),
        Some(&Value::Number(number)) => {
            string_format(host, b"%.14g", &[Value::Number(number)]).map(Cow::Owned)
        }
        _ => Err(bad_argument("string expected")),
    }
}

fn to_bits(number: f64, number_type: NumberType, size: usize) -> u64 {
    match (number_type, size) {
        (NumberType::Float, 4) if number.is_nan() => NAN_BITS_F32.into(),
        (NumberType::Float, _) if number.is_nan() => NAN_BITS_F64,
        (NumberType::Float, 4) => (number as f32).to_bits().into(),
        (NumberType::Float, _) => number.to_bits(),
        _ if number < 0.0 => number as i64 as u64,
        _ => number as u64,
    }
}

fn from_little_endian(bytes: &[u8], number_type: NumberType) -> f64 {
    let bits = bytes
        .iter()
        .rfold(0, |bits, byte| bits << 8 | u64::from(*byte));
    let unused_bits = 64 - 8 * bytes.len().min(8);
    match number_type {
        NumberType::Float if bytes.len() == 4 => f32::from_bits(bits as u32).into(),
        NumberType::Float => f64::from_bits(bits),
        NumberType::Signed => ((bits << unused_bits) as i64 >> unused_bits) as f64,
        NumberType::Unsigned => bits as f64,
    }
}

/// Returns the values from the 1-based `position` on, followed by the position after them.
pub(super) fn unpack(
    host: &mut dyn ScriptHost,
    format: &[u8],
    input: &[u8],
    position: f64,
) -> RedisResult<Vec<Value<'static>>> {
    let mut format = Format::new(host, format)?;
    let mut values = Vec::new();
    let offset = (position as u32 as usize).checked_sub(1);
    let mut offset = offset.ok_or_else(|| bad_argument("offset must be 1 or greater"))?;
    let too_short = || bad_argument("data string too short");
    while let Some(field) = format.next_field()? {
        offset = format.align(field, offset);
        let rest = input.get(offset..).ok_or_else(too_short)?;
        let size = match field {
            Field::Padding => 1,
            Field::Number(_, size) | Field::FixedString(size) => size,
            Field::CountedString => match values.pop().as_ref().and_then(to_number) {
                Some(size @ 0.0..) => size as usize,
                _ => return Err(bad_argument("format 'c0' needs a previous size")),
            },
            Field::TerminatedString => 1 + rest.iter().take_while(|byte| **byte != 0).count(),
        };
        host.charge(VALUE_COST + size.min(rest.len()))?;
        let mut bytes = rest.get(..size).ok_or_else(too_short)?.to_vec();
        offset += size;
        values.push(match field {
            Field::Padding => continue,
            Field::Number(number_type, _) => {
                format.reorder(&mut bytes);
                Value::Number(from_little_endian(&bytes, number_type))
            }
            Field::TerminatedString => Value::text(&bytes[..size - 1]),
            Field::FixedString(_) | Field::CountedString => Value::text(bytes),
        });
    }
    values.push(Value::Number(offset as f64 + 1.0));
    Ok(values)
}

pub(super) fn size(host: &mut dyn ScriptHost, format: &[u8]) -> RedisResult<usize> {
    let mut format = Format::new(host, format)?;
    let mut total = 0;
    while let Some(field) = format.next_field()? {
        let size = match field {
            Field::Padding => 1,
            Field::Number(_, size) | Field::FixedString(size) => size,
            _ => return Err(bad_argument("options 's' and 'c0' have no fixed size")),
        };
        total = format.align(field, total) + size;
    }
    Ok(total)
}

//! The `cmsgpack` library for Lua scripts, which converts between Lua values and MessagePack.

use rmp::Marker;
use rmp::encode::{self, ByteBuf};

use super::value::{DEPTH_MAX, NAN_BITS_F64};
use super::{RedisError, RedisResult, ScriptHost, VALUE_COST, Value, array_items, script_error};

/// As in Redis, tables that are nested more deeply are packed as nil.
const PACK_DEPTH_MAX: i32 = 16;
const PACKED_BYTE_COST: usize = 2;
const NESTED_TOO_DEEPLY: RedisError = RedisError::Abort(
    "ERR cmsgpack supports at most 128 levels of nesting; nothing was changed. Flatten the value",
);

/// Returns the concatenated encodings of `values`.
pub(super) fn pack(host: &mut dyn ScriptHost, values: &[Value<'_>]) -> RedisResult<Vec<u8>> {
    let mut out = ByteBuf::new();
    for value in values {
        pack_value(host, value, 0, &mut out)?;
    }
    Ok(out.into_vec())
}

fn pack_value(
    host: &mut dyn ScriptHost,
    value: &Value<'_>,
    depth: i32,
    out: &mut ByteBuf,
) -> RedisResult<()> {
    // Writing to a `ByteBuf` cannot fail.
    match value {
        Value::Boolean(boolean) => _ = encode::write_bool(out, *boolean),
        Value::Number(number) => pack_number(*number, out),
        Value::Text(text) => {
            host.charge(PACKED_BYTE_COST * text.len())?;
            _ = encode::write_str_len(out, text.len() as u32);
            out.as_mut_vec().extend_from_slice(text);
        }
        Value::Table(pairs) if depth < PACK_DEPTH_MAX => {
            // A table is an array if its keys are exactly 1 to n, and otherwise a map.
            let items: Option<Vec<_>> = array_items(pairs, pairs.len()).into_iter().collect();
            _ = match items {
                Some(_) => encode::write_array_len(out, pairs.len() as u32),
                None => encode::write_map_len(out, pairs.len() as u32),
            };
            let keys_and_values = || pairs.iter().flat_map(|(key, value)| [key, value]).collect();
            for item in items.unwrap_or_else(keys_and_values) {
                pack_value(host, item, depth + 1, out)?;
            }
        }
        _ => _ = encode::write_nil(out),
    }
    Ok(())
}

fn pack_number(number: f64, out: &mut ByteBuf) {
    // The cast saturates, so 2^63 would pass the first test.
    if number as i64 as f64 == number && number < i64::MAX as f64 {
        _ = encode::write_sint(out, number as i64);
    } else if f64::from(number as f32) == number {
        _ = encode::write_f32(out, number as f32);
    } else if number.is_nan() {
        _ = encode::write_f64(out, f64::from_bits(NAN_BITS_F64));
    } else {
        _ = encode::write_f64(out, number);
    }
}

/// Decodes up to `limit` values, and removes them from the front of `input`.
pub(super) fn unpack(
    host: &mut dyn ScriptHost,
    input: &mut &[u8],
    limit: usize,
) -> RedisResult<Vec<Value<'static>>> {
    let mut values = Vec::new();
    while !input.is_empty() && values.len() < limit {
        values.push(unpack_value(host, input, 0)?);
    }
    Ok(values)
}

/// Like `unpack` from `offset` on, but first returns the next offset, or -1 at the end.
pub(super) fn unpack_limit(
    host: &mut dyn ScriptHost,
    input: &[u8],
    limit: f64,
    offset: f64,
) -> RedisResult<Vec<Value<'static>>> {
    let rest = input.get(offset as usize..);
    let Some(mut rest) = rest.filter(|_| offset >= 0.0 && limit >= 0.0) else {
        return script_error(
            "The limit must not be negative, and the offset must be in the input.",
        );
    };
    let mut values = unpack(host, &mut rest, limit as usize)?;
    let next_offset = match rest {
        [] => -1.0,
        _ => (input.len() - rest.len()) as f64,
    };
    values.insert(0, Value::Number(next_offset));
    Ok(values)
}

fn unpack_value(
    host: &mut dyn ScriptHost,
    input: &mut &[u8],
    depth: i32,
) -> RedisResult<Value<'static>> {
    use Marker::*;
    // An element of an array also has a key.
    host.charge(2 * VALUE_COST)?;
    if depth > DEPTH_MAX {
        return Err(NESTED_TOO_DEEPLY);
    }
    let (marker, operand) = take_marker(input)?;
    Ok(match marker {
        Null => Value::Nil,
        True | False => Value::Boolean(marker == True),
        FixPos(_) | U8 | U16 | U32 | U64 => Value::Number(operand as f64),
        FixNeg(number) => Value::Number(number.into()),
        I8 => Value::Number((operand as i8).into()),
        I16 => Value::Number((operand as i16).into()),
        I32 => Value::Number((operand as i32).into()),
        I64 => Value::Number(operand as i64 as f64),
        F32 => Value::Number(f32::from_bits(operand as u32).into()),
        F64 => Value::Number(f64::from_bits(operand)),
        FixStr(_) | Str8 | Str16 | Str32 | Bin8 | Bin16 | Bin32 => {
            let text = take(input, operand as usize)?;
            host.charge(text.len())?;
            Value::text(text)
        }
        FixArray(_) | Array16 | Array32 | FixMap(_) | Map16 | Map32 => {
            // The length is untrusted, so no memory is reserved for it.
            let mut pairs = Vec::new();
            for index in 1..=operand {
                let key = match marker {
                    FixMap(_) | Map16 | Map32 => unpack_value(host, input, depth + 1)?,
                    _ => Value::Number(index as f64),
                };
                pairs.push((key, unpack_value(host, input, depth + 1)?));
            }
            Value::Table(pairs)
        }
        _ => return script_error("Bad data format in input."),
    })
}

/// Reads a marker and its operand, which is a length or the bits of a number.
fn take_marker(input: &mut &[u8]) -> RedisResult<(Marker, u64)> {
    use Marker::*;
    let marker = Marker::from_u8(take(input, 1)?[0]);
    let operand_bytes = match marker {
        FixPos(operand) | FixStr(operand) | FixArray(operand) | FixMap(operand) => {
            return Ok((marker, operand.into()));
        }
        U8 | I8 | Str8 | Bin8 => 1,
        U16 | I16 | Str16 | Bin16 | Array16 | Map16 => 2,
        U32 | I32 | F32 | Str32 | Bin32 | Array32 | Map32 => 4,
        U64 | I64 | F64 => 8,
        _ => 0,
    };
    let append = |operand: u64, byte: &u8| operand << 8 | u64::from(*byte);
    Ok((marker, take(input, operand_bytes)?.iter().fold(0, append)))
}

fn take<'i>(input: &mut &'i [u8], count: usize) -> RedisResult<&'i [u8]> {
    let bytes = input.split_off(..count);
    bytes.map_or_else(|| script_error("Missing bytes in input."), Ok)
}

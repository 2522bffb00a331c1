//! `cjson.encode` and `cjson.decode` for Lua scripts.

use serde_json::Value as Json;

use super::{RedisError, RedisResult, ScriptHost, Value, array_items, script_error};

/// The cost of encoding or decoding one byte of JSON, relative to copying one byte.
const BYTE_COST: usize = 16;
/// The memory that an object, and an element of an array or object, take while it is decoded. The
/// text `{"":0},` has only seven bytes, so `BYTE_COST` does not cover them.
const OBJECT_COST: usize = 1024;
const ELEMENT_COST: usize = 128;

/// The deepest nesting that `serde_json` parses.
const DEPTH_MAX: usize = 127;
/// Redis allows 1,000 levels, so this limit aborts the request, like every limit that Redis lacks.
const NESTED_TOO_DEEPLY: RedisError = RedisError::Abort(
    "ERR cjson supports at most 127 levels of nesting; nothing was changed. Flatten the value",
);

pub(super) fn decode(host: &mut dyn ScriptHost, text: &[u8]) -> RedisResult<Value<'static>> {
    host.charge(BYTE_COST * text.len())?;
    // Charge the memory before it is allocated. This also counts the characters within strings.
    let memory_cost = |byte: &u8| match byte {
        b'{' => OBJECT_COST,
        b'[' | b',' => ELEMENT_COST,
        _ => 0,
    };
    host.charge(text.iter().map(memory_cost).sum())?;
    if is_nested_too_deeply(text) {
        return Err(NESTED_TOO_DEEPLY);
    }
    match serde_json::from_slice(text) {
        Ok(json) => Ok(json_to_lua(json)),
        // A script can store the message, so it must not depend on the version of the parser.
        Err(_) => script_error("Invalid JSON: the text is not exactly one JSON value in UTF-8"),
    }
}

fn is_nested_too_deeply(text: &[u8]) -> bool {
    let mut bytes = text.iter();
    let mut depth = 0;
    let mut is_in_string = false;
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => _ = bytes.next(),
            (b'[' | b'{', false) if depth == DEPTH_MAX => return true,
            (b'[' | b'{', false) => depth += 1,
            (b']' | b'}', false) => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    false
}

fn json_to_lua(json: Json) -> Value<'static> {
    match json {
        Json::Null => Value::Null,
        Json::Bool(boolean) => Value::Boolean(boolean),
        Json::Number(number) => number.as_f64().map_or(Value::Null, Value::Number),
        Json::String(text) => Value::text(text),
        Json::Array(items) => Value::list(items.into_iter().map(json_to_lua)),
        Json::Object(fields) => Value::Table(
            fields
                .into_iter()
                .map(|(name, json)| (Value::text(name), json_to_lua(json)))
                .collect(),
        ),
    }
}

/// As in Redis, fields keep the order of their table, and strings may hold any bytes.
pub(super) fn encode(host: &mut dyn ScriptHost, value: &Value<'_>) -> RedisResult<Vec<u8>> {
    let mut out = Vec::with_capacity(128);
    write_value(host, value, &mut out)?;
    Ok(out)
}

fn write_value(host: &mut dyn ScriptHost, value: &Value<'_>, out: &mut Vec<u8>) -> RedisResult<()> {
    let scalar = match value {
        // `Nil` is Lua's `nil`, and `Null` is `cjson.null`.
        Value::Nil | Value::Null => Json::Null,
        Value::Boolean(boolean) => Json::Bool(*boolean),
        // Encode whole numbers without a decimal point.
        Value::Number(number) if *number as i64 as f64 == *number => Json::from(*number as i64),
        Value::Number(number) if number.is_finite() => Json::from(*number),
        Value::Number(_) => return script_error("Cannot serialise number: must not be NaN or Inf"),
        Value::Text(_) => return write_string(host, value, out),
        Value::Table(pairs) => return write_table(host, pairs, out),
        Value::Function => return script_error("Cannot serialise function: type not supported"),
        Value::TooDeep => return Err(NESTED_TOO_DEEPLY),
    };
    serde_json::to_writer(out, &scalar).expect("writing to a Vec cannot fail");
    Ok(())
}

/// Encodes a table as an array if it is not empty and all keys are positive integers, and as an
/// object otherwise.
fn write_table(
    host: &mut dyn ScriptHost,
    pairs: &[(Value<'_>, Value<'_>)],
    out: &mut Vec<u8>,
) -> RedisResult<()> {
    // Match on the highest key: `None` if any key is not a positive integer.
    match pairs.iter().try_fold(0, |max_index, (key, _)| {
        Some(key.as_index()?.max(max_index))
    }) {
        Some(0) => out.extend(b"{}"),
        // lua-cjson's default rule: reject an array that has more than 10 slots, of which over half
        // are empty.
        Some(max_index) if max_index > (2 * pairs.len()).max(10) => {
            return script_error("Cannot serialise table: excessively sparse array");
        }
        Some(max_index) => {
            for (index, item) in array_items(pairs, max_index).iter().enumerate() {
                out.push(if index == 0 { b'[' } else { b',' });
                write_value(host, item.unwrap_or(&Value::Nil), out)?;
            }
            out.push(b']');
        }
        None => {
            for (index, (key, value)) in pairs.iter().enumerate() {
                out.push(if index == 0 { b'{' } else { b',' });
                write_string(host, key, out)?;
                out.push(b':');
                write_value(host, value, out)?;
            }
            out.push(b'}');
        }
    }
    Ok(())
}

/// Writes a Lua string, or a table key (which may also be a number), as a JSON string.
fn write_string(
    host: &mut dyn ScriptHost,
    value: &Value<'_>,
    out: &mut Vec<u8>,
) -> RedisResult<()> {
    let Some(text) = value.as_bytes() else {
        return script_error("Cannot serialise table: a key must be a number or string");
    };
    host.charge(BYTE_COST * text.len())?;
    let hex = |digit: u8| b"0123456789abcdef"[usize::from(digit)];
    out.push(b'"');
    for &byte in &*text {
        match byte {
            b'"' | b'\\' | b'/' => out.extend([b'\\', byte]),
            0x08 => out.extend(b"\\b"),
            b'\t' => out.extend(b"\\t"),
            b'\n' => out.extend(b"\\n"),
            0x0c => out.extend(b"\\f"),
            b'\r' => out.extend(b"\\r"),
            _ if byte.is_ascii_control() => {
                out.extend([b'\\', b'u', b'0', b'0', hex(byte >> 4), hex(byte & 15)])
            }
            _ => out.push(byte),
        }
    }
    out.push(b'"');
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_depth_check_agrees_with_the_parser() {
        for inner in [
            "1",
            r#""[{""#,
            r#""\"[""#,
            r#""\\",[]"#,
            r#""]",{}"#,
            "[],[]",
        ] {
            for depth in DEPTH_MAX - 1..=DEPTH_MAX + 1 {
                let text = format!("{}{inner}{}", "[".repeat(depth), "]".repeat(depth));
                let is_refused = serde_json::from_str::<Json>(&text).is_err();
                assert_eq!(is_nested_too_deeply(text.as_bytes()), is_refused, "{text}");
            }
        }
    }
}

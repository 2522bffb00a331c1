//! Rust implementations of the Lua library functions that do not access keys. `prelude.lua`, which
//! sets up a script's globals, makes them available to scripts.

use super::value::to_number;
use super::{
    RedisResult, ScriptHost, Value, format, json, msgpack, patterns, script_error, structs,
};

/// The error for a call that matches no function's signature.
const BAD_ARGUMENTS: &str = "wrong number of arguments, or one of a wrong type";
/// The cost of hashing one byte.
const SHA1_BYTE_COST: usize = 4;

pub fn sha1(bytes: &[u8]) -> String {
    sha1_smol::Sha1::from(bytes).digest().to_string()
}

/// Calls the library function `name`, and charges its work to `host`.
pub fn call_library(
    host: &mut dyn ScriptHost,
    name: &[u8],
    args: &[Value<'_>],
) -> RedisResult<Vec<Value<'static>>> {
    use Value::{Number, Text};
    let result = match (name, args) {
        (
            // The matcher behind `string.find`, `match`, `gmatch` and `gsub`.
            b"search",
            [
                Text(text),
                Text(pattern),
                Number(from),
                Value::Boolean(is_plain),
            ],
        ) => {
            return patterns::search(host, text, pattern, *from as usize, *is_plain);
        }
        (b"sha1hex", [value]) => {
            let text = value.as_bytes().unwrap_or_default();
            host.charge(SHA1_BYTE_COST * text.len())?;
            Value::text(sha1(&text))
        }
        (b"format", [Text(template), args @ ..]) => {
            Value::text(format::format(host, template, args)?)
        }
        // `cjson.encode` and `cjson.decode`.
        (b"encode", [value]) => Value::text(json::encode(host, value)?),
        (b"decode", [Text(text)]) => json::decode(host, text)?,
        // `cmsgpack`.
        (b"pack", [_, ..]) => Value::text(msgpack::pack(host, args)?),
        (b"unpack", [Text(input), ..]) => return msgpack::unpack(host, &mut &**input, usize::MAX),
        (b"unpack_limit", [Text(input), Number(limit), Number(offset)]) => {
            return msgpack::unpack_limit(host, input, *limit, *offset);
        }
        (b"struct.pack", [Text(format), values @ ..]) => {
            Value::text(structs::pack(host, format, values)?)
        }
        (b"struct.unpack", [Text(format), Text(input), Number(position)]) => {
            return structs::unpack(host, format, input, *position);
        }
        (b"struct.size", [Text(format)]) => Number(structs::size(host, format)? as f64),
        _ => {
            let numbers: Option<Vec<f64>> = args.iter().map(to_number).collect();
            let result = numbers
                .and_then(|numbers| call_math(name, &numbers).or_else(|| call_bit(name, &numbers)));
            result.map_or_else(|| script_error(BAD_ARGUMENTS), |number| Ok(Number(number)))?
        }
    };
    Ok(vec![result])
}

/// Lua's operator `^`; see `portable.h`.
#[unsafe(no_mangle)]
extern "C" fn eraft_lua_pow(base: f64, exponent: f64) -> f64 {
    libm::pow(base, exponent)
}

/// Evaluates a `math` function with the `libm` crate, so that all replicas get the same result. The
/// C library's results differ in the last bit between platforms.
fn call_math(name: &[u8], args: &[f64]) -> Option<f64> {
    let x = *args.first()?;
    Some(match name {
        b"acos" => libm::acos(x),
        b"asin" => libm::asin(x),
        b"atan" => libm::atan(x),
        b"atan2" => libm::atan2(x, *args.get(1)?),
        b"cos" => libm::cos(x),
        b"cosh" => libm::cosh(x),
        b"exp" => libm::exp(x),
        b"log" => libm::log(x),
        b"log10" => libm::log10(x),
        b"pow" => libm::pow(x, *args.get(1)?),
        b"sin" => libm::sin(x),
        b"sinh" => libm::sinh(x),
        b"tan" => libm::tan(x),
        b"tanh" => libm::tanh(x),
        _ => return None,
    })
}

/// Evaluates a function of the `bit` library (LuaBitOp) on 32-bit integers.
fn call_bit(name: &[u8], args: &[f64]) -> Option<f64> {
    let mut operands = args
        .iter()
        .map(|number| number.round_ties_even() as i64 as u32);
    let x = operands.next()?;
    let result = match name {
        b"tobit" => x,
        b"bnot" => !x,
        b"bswap" => x.swap_bytes(),
        b"band" => operands.fold(x, |a, b| a & b),
        b"bor" => operands.fold(x, |a, b| a | b),
        b"bxor" => operands.fold(x, |a, b| a ^ b),
        b"lshift" => x.wrapping_shl(operands.next()?),
        b"rshift" => x.wrapping_shr(operands.next()?),
        b"arshift" => (x as i32).wrapping_shr(operands.next()?) as u32,
        b"rol" => x.rotate_left(operands.next()?),
        b"ror" => x.rotate_right(operands.next()?),
        _ => return None,
    };
    Some((result as i32).into())
}

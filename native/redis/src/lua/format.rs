//! `string.format`. Lua's own version passes its arguments to `sprintf` through casts and with
//! flags that C leaves undefined, so its output differs between platforms. This version uses the C
//! library only where the C standard defines the output.

use std::ffi::CString;

use super::value::to_number;
use super::{RedisResult, ScriptHost, Value, script_error};

// The costs of a directive, of each character of a number, and of each byte of a string.
const DIRECTIVE_COST: usize = 128;
const DIGIT_COST: usize = 8;
const TEXT_BYTE_COST: usize = 2;
/// As in C.
const PRECISION_DEFAULT: usize = 6;
const FLAGS: &[u8] = b"-+ #0";
/// Holds the longest number, which `%.99f` prints for -1e308.
const NUMBER_BYTES_MAX: usize = 512;

/// Formats `args` as Lua 5.1 does. A number that is too large for an integer directive saturates.
pub(super) fn format(
    host: &mut dyn ScriptHost,
    mut template: &[u8],
    args: &[Value<'_>],
) -> RedisResult<Vec<u8>> {
    host.charge(template.len())?;
    let mut out = Vec::new();
    let mut args = args.iter();
    loop {
        template = match template {
            [] => return Ok(out),
            [b'%', rest @ ..] if !rest.starts_with(b"%") => {
                let (directive, rest) = Directive::split_first(rest)?;
                let Some(arg) = args.next() else {
                    return script_error("bad argument to 'format' (no value)");
                };
                host.charge(DIRECTIVE_COST)?;
                out.extend(directive.apply(host, arg)?);
                rest
            }
            [byte @ b'%', _, rest @ ..] | [byte, rest @ ..] => {
                out.push(*byte);
                rest
            }
        };
    }
}

/// A directive such as `%-8.3f`.
#[derive(Default)]
struct Directive<'t> {
    flags: &'t [u8],
    width: usize,
    precision: Option<usize>,
    conversion: u8,
}

impl Directive<'_> {
    /// Parses the directive at the start of `text`, which follows a `%`. Also returns the remainder.
    fn split_first(text: &[u8]) -> RedisResult<(Directive<'_>, &[u8])> {
        let flag_count = text.iter().take_while(|byte| FLAGS.contains(byte)).count();
        let (flags, rest) = text.split_at(flag_count.min(FLAGS.len()));
        let (width, rest) = split_digits(rest);
        let (precision, rest) = match rest.strip_prefix(b".").map(split_digits) {
            Some((precision, rest)) => (Some(precision), rest),
            None => (None, rest),
        };
        match *rest {
            [conversion, ref rest @ ..] if b"cdiouxXeEfgGqs".contains(&conversion) => Ok((
                Directive {
                    flags,
                    width,
                    precision,
                    conversion,
                },
                rest,
            )),
            _ => script_error("invalid option to 'format'"),
        }
    }

    fn apply(&self, host: &mut dyn ScriptHost, arg: &Value<'_>) -> RedisResult<Vec<u8>> {
        let text = match (self.conversion, arg) {
            (b's' | b'q', Value::Text(text)) => text.to_vec(),
            (b's' | b'q', Value::Number(number)) => {
                // The format in which Lua converts numbers to strings: `%.14g`.
                let default = Directive {
                    precision: Some(14),
                    conversion: b'g',
                    ..Directive::default()
                };
                default.print_number(host, *number)?
            }
            (b's' | b'q', _) => return script_error("bad argument to 'format' (string expected)"),
            _ => match to_number(arg) {
                Some(number) if self.conversion == b'c' => vec![number as i64 as u8],
                Some(number) => return self.print_number(host, number),
                None => return script_error("bad argument to 'format' (number expected)"),
            },
        };
        host.charge(TEXT_BYTE_COST * text.len())?;
        Ok(match (self.conversion, self.precision) {
            (b'q', _) => quote(&text),
            (b's', Some(precision)) => self.pad(&text[..precision.min(text.len())]),
            _ => self.pad(&text),
        })
    }

    fn print_number(&self, host: &mut dyn ScriptHost, number: f64) -> RedisResult<Vec<u8>> {
        let is_integer = b"diouxX".contains(&self.conversion);
        if !is_integer && !number.is_finite() {
            let text = number.to_string();
            return Ok(self.pad(
                match self.conversion.is_ascii_uppercase() {
                    true => text.to_uppercase(),
                    false => text.to_lowercase(),
                }
                .as_bytes(),
            ));
        }
        if self.conversion.eq_ignore_ascii_case(&b'g') {
            return self
                .resolve_general(host, number)?
                .print_number(host, number);
        }
        let template = self.to_c_template(is_integer);
        // As on x86-64, an unsigned directive prints a negative number in two's complement.
        let integer = match b"di".contains(&self.conversion) || number < 0.0 {
            true => number as i64,
            false => number as u64 as i64,
        };
        let mut text = [0u8; NUMBER_BYTES_MAX];
        // SAFETY: the template has one directive, which matches the type of the argument.
        let length = unsafe {
            let buffer = text.as_mut_ptr().cast();
            let template = template.as_ptr();
            match is_integer {
                true => libc::snprintf(buffer, NUMBER_BYTES_MAX, template, integer),
                false => libc::snprintf(buffer, NUMBER_BYTES_MAX, template, number),
            }
        } as usize;
        host.charge(DIGIT_COST * length)?;
        Ok(text[..length].to_vec())
    }

    /// Returns the `%e` or `%f` directive that `%g` stands for (C17, §7.21.6.1). C libraries disagree
    /// on the trailing zeros of `%g`: for `%#.2g` of 99.9, glibc prints `1.e+02` and musl `1.0e+02`.
    fn resolve_general(&self, host: &mut dyn ScriptHost, number: f64) -> RedisResult<Self> {
        let digits_max = self.precision.unwrap_or(PRECISION_DEFAULT).max(1);
        let scientific = Directive {
            precision: Some(digits_max - 1),
            conversion: b'e',
            ..Directive::default()
        };
        let text = scientific.print_number(host, number.abs())?;
        let text = String::from_utf8_lossy(&text);
        let (mantissa, exponent) = text.split_once('e').expect("%e prints an exponent");
        let exponent: isize = exponent.parse().expect("an exponent is an integer");
        let fraction = mantissa.split_once('.').map_or("", |(_, digits)| digits);
        let decimals = match self.flags.contains(&b'#') {
            true => fraction.len(),
            false => fraction.trim_end_matches('0').len(),
        };
        let (conversion, precision) = match self.conversion {
            _ if (-4..digits_max as isize).contains(&exponent) => {
                (b'f', decimals.saturating_add_signed(-exponent))
            }
            b'G' => (b'E', decimals),
            _ => (b'e', decimals),
        };
        Ok(Self {
            conversion,
            precision: Some(precision),
            ..*self
        })
    }

    /// Returns the directive for `snprintf`, without the flags that C leaves undefined for it.
    fn to_c_template(&self, is_integer: bool) -> CString {
        let is_defined = |flag: &&u8| **flag != b'#' || !b"diu".contains(&self.conversion);
        let mut template = vec![b'%'];
        template.extend(self.flags.iter().filter(is_defined));
        if self.width > 0 {
            template.extend(self.width.to_string().bytes());
        }
        if let Some(precision) = self.precision {
            template.extend(format!(".{precision}").bytes());
        }
        if is_integer {
            template.extend(b"ll");
        }
        template.push(self.conversion);
        CString::new(template).expect("a directive has no zero byte")
    }

    fn pad(&self, text: &[u8]) -> Vec<u8> {
        let padding = vec![b' '; self.width.saturating_sub(text.len())];
        match self.flags.contains(&b'-') {
            true => [text, &padding].concat(),
            false => [&padding, text].concat(),
        }
    }
}

/// Splits off a number of at most two digits, which is 0 if there are none.
fn split_digits(text: &[u8]) -> (usize, &[u8]) {
    let count = text
        .iter()
        .take(2)
        .take_while(|byte| byte.is_ascii_digit())
        .count();
    let (digits, rest) = text.split_at(count);
    let append = |number, digit: &u8| 10 * number + usize::from(digit - b'0');
    (digits.iter().fold(0, append), rest)
}

/// Implements `%q`: returns a Lua string literal.
fn quote(text: &[u8]) -> Vec<u8> {
    let mut literal = vec![b'"'];
    for &byte in text {
        match byte {
            b'"' | b'\\' | b'\n' => literal.extend([b'\\', byte]),
            b'\r' => literal.extend(b"\\r"),
            0 => literal.extend(b"\\000"),
            _ => literal.push(byte),
        }
    }
    literal.push(b'"');
    literal
}

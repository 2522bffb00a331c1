//! Redis replies and their RESP2 and RESP3 encodings.

pub enum Reply {
    Null,
    /// Differs from `Null` only in RESP2.
    NullArray,
    Status(Vec<u8>),
    Error(Vec<u8>),
    Integer(i64),
    Bulk(Vec<u8>),
    Array(Vec<Reply>),
    Boolean(bool),
    Double(f64),
    /// Alternating keys and values.
    Map(Vec<Reply>),
    Set(Vec<Reply>),
    /// An encoded part of a listing (`listing.rs`). `next_item` is `None` in the last part.
    Part {
        bytes: Vec<u8>,
        next_item: Option<u32>,
    },
}

/// The types of reply that contain others.
#[derive(Clone, Copy)]
pub(super) enum Aggregate {
    Array,
    Map,
    Set,
}

impl Aggregate {
    pub fn of(self, elements: Vec<Reply>) -> Reply {
        match self {
            Aggregate::Array => Reply::Array(elements),
            Aggregate::Map => Reply::Map(elements),
            Aggregate::Set => Reply::Set(elements),
        }
    }

    pub fn write_header(self, element_count: usize, resp3: bool, out: &mut Vec<u8>) {
        let count = element_count as i64;
        match self {
            Aggregate::Map if resp3 => write_number(b'%', count / 2, out),
            Aggregate::Set if resp3 => write_number(b'~', count, out),
            _ => write_number(b'*', count, out),
        }
    }

    fn encode(self, elements: &[Reply], resp3: bool, out: &mut Vec<u8>) {
        self.write_header(elements.len(), resp3, out);
        elements.iter().for_each(|each| each.encode(resp3, out));
    }
}

impl Reply {
    pub(super) fn status(text: &str) -> Reply {
        Reply::Status(text.into())
    }

    pub(super) fn ok() -> Reply {
        Reply::status("OK")
    }

    pub(super) fn bulk_or_null(bytes: Option<Vec<u8>>) -> Reply {
        bytes.map_or(Reply::Null, Reply::Bulk)
    }

    pub(super) fn try_array<E>(items: impl Iterator<Item = Result<Reply, E>>) -> Result<Reply, E> {
        items.collect::<Result<_, E>>().map(Reply::Array)
    }

    /// Returns an integer reply. `count` may also be a `bool`, which becomes 0 or 1.
    pub(super) fn count(count: impl Into<usize>) -> Reply {
        Reply::Integer(count.into() as i64)
    }

    /// Calls `test` on each of `words`, and returns how often it was true.
    pub(super) fn count_where<E>(
        words: &[&[u8]],
        mut test: impl FnMut(&[u8]) -> Result<bool, E>,
    ) -> Result<Reply, E> {
        let counts = words.iter().map(|word| test(word).map(i64::from));
        counts.sum::<Result<_, E>>().map(Reply::Integer)
    }

    pub fn encode(&self, resp3: bool, out: &mut Vec<u8>) {
        match self {
            Reply::Null | Reply::NullArray if resp3 => write_line(b'_', b"", out),
            Reply::Null => write_number(b'$', -1, out),
            Reply::NullArray => write_number(b'*', -1, out),
            Reply::Status(text) => write_line(b'+', text, out),
            Reply::Error(text) => write_line(b'-', text, out),
            Reply::Integer(integer) => write_number(b':', *integer, out),
            Reply::Bulk(bytes) => write_bulk(bytes, out),
            Reply::Boolean(boolean) if resp3 => {
                write_line(b'#', if *boolean { b"t" } else { b"f" }, out)
            }
            Reply::Boolean(boolean) => write_number(b':', (*boolean).into(), out),
            Reply::Double(double) => match format_double(*double) {
                text if resp3 => write_line(b',', text.as_bytes(), out),
                text => write_bulk(text.as_bytes(), out),
            },
            Reply::Array(elements) => Aggregate::Array.encode(elements, resp3, out),
            Reply::Map(elements) => Aggregate::Map.encode(elements, resp3, out),
            Reply::Set(elements) => Aggregate::Set.encode(elements, resp3, out),
            Reply::Part { bytes, .. } => out.extend_from_slice(bytes),
        }
    }
}

/// Prints the fewest digits that identify the number, with an exponent where `%.17g` has one.
pub(super) fn format_double(number: f64) -> String {
    if number == 0.0 || !number.is_finite() || (1e-4..1e17).contains(&number.abs()) {
        return number.to_string().to_ascii_lowercase();
    }
    let text = format!("{number:e}");
    let (digits, exponent) = text.split_once('e').unwrap_or_default();
    format!(
        "{digits}e{:+03}",
        exponent.parse::<i32>().unwrap_or_default()
    )
}

fn write_number(type_prefix: u8, number: i64, out: &mut Vec<u8>) {
    out.push(type_prefix);
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    out.extend_from_slice(b"\r\n");
}

pub(super) fn write_bulk(bytes: &[u8], out: &mut Vec<u8>) {
    write_number(b'$', bytes.len() as i64, out);
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// Writes a one-line reply. Line breaks in `text` would end it early, so they become spaces.
fn write_line(type_prefix: u8, text: &[u8], out: &mut Vec<u8>) {
    out.push(type_prefix);
    out.extend(text.iter().map(|&byte| match byte {
        b'\r' | b'\n' => b' ',
        _ => byte,
    }));
    out.extend_from_slice(b"\r\n");
}

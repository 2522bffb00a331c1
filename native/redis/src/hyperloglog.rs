//! HyperLogLog. A *sketch* is a string in the format that Redis documents, so it can be copied
//! between the two servers with GET and SET.
//!
//! ```text
//! header   | "HYLL" | 0 dense, 1 sparse | 3 unused bytes | cached count u64 LE, bit 63: stale |
//! dense    16,384 registers of 6 bits, least significant bits first
//! sparse   runs of equal registers, whose lengths (l) and values (v) are stored minus one:
//!          00llllll and 01llllll llllllll for zeros, and 1vvvvvll otherwise
//! ```
//! Unlike in Redis, PFCOUNT never updates the cached count, because it runs outside the log.

use super::generated::HyperLogLogCommand::{self, *};
use super::{Event, RedisError, RedisResult, Reply, Request};

const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The lowest `INDEX_BITS` of an element's hash select a register. The element's value is one more
/// than the number of trailing zeros in the other bits, and a register keeps its highest value.
const REGISTER_MAX: usize = (u64::BITS - INDEX_BITS + 1) as usize;
const REGISTER_BITS: usize = 6;
const REGISTER_MASK: u8 = (1 << REGISTER_BITS) - 1;
const MAGIC: &[u8] = b"HYLL";
const HEADER_BYTES: usize = 16;
const DENSE_ENCODING: u8 = 0;
const SPARSE_ENCODING: u8 = 1;
const DENSE_BYTES: usize = REGISTERS * REGISTER_BITS / 8;
/// The default of `hll-sparse-max-bytes` in Redis.
const SPARSE_BYTES_MAX: usize = 3000;
const STALE_COUNT: u64 = 1 << 63;
/// The cost of a pass over all registers.
const SKETCH_COST: usize = REGISTERS / 2;
const ELEMENT_COST: usize = 16;

const NOT_A_SKETCH: &str = "WRONGTYPE Key is not a valid HyperLogLog string value.";
const CORRUPT: &str = "INVALIDOBJ Corrupted HLL object detected";

pub(super) fn execute(request: &mut Request<'_>, command: HyperLogLogCommand<'_>) -> RedisResult {
    match command {
        Pfadd(key, elements) => add(request, key, elements),
        Pfcount(keys) => Ok(Reply::Integer(union(request, keys)?.estimate())),
        Pfmerge(destination, sources) => {
            let sketch = union(request, &[&[destination], sources].concat())?;
            let expires = request.keys.get(destination)?.and_then(|old| old.expires);
            request.put(destination, &sketch.encode(), expires, Event::PfAdd)?;
            Ok(Reply::ok())
        }
    }
}

fn add(request: &mut Request<'_>, key: &[u8], elements: &[&[u8]]) -> RedisResult {
    let old = request.get_string(key)?;
    let mut sketch = Sketch::new(request)?;
    if let Some(old) = &old {
        sketch.merge(&old.value)?;
    }
    let mut has_changed = old.is_none();
    for element in elements {
        request.keys.charge(ELEMENT_COST + element.len())?;
        has_changed |= sketch.insert(element);
    }
    if has_changed {
        let expires = old.and_then(|old| old.expires);
        request.put(key, &sketch.encode(), expires, Event::PfAdd)?;
    }
    Ok(Reply::count(has_changed))
}

fn union(request: &mut Request<'_>, keys: &[&[u8]]) -> RedisResult<Sketch> {
    let mut sketch = Sketch::new(request)?;
    for key in keys {
        if let Some(entry) = request.get_string(key)? {
            request.keys.charge(SKETCH_COST)?;
            sketch.merge(&entry.value)?;
        }
    }
    Ok(sketch)
}

struct Sketch {
    registers: Vec<u8>,
    /// True once a dense sketch has been merged into this one.
    is_dense: bool,
}

impl Sketch {
    fn new(request: &mut Request<'_>) -> RedisResult<Sketch> {
        request.keys.charge(SKETCH_COST)?;
        Ok(Sketch {
            registers: vec![0; REGISTERS],
            is_dense: false,
        })
    }

    /// Returns true if a register has changed.
    fn insert(&mut self, element: &[u8]) -> bool {
        let hash = murmur_hash_64a(element);
        let value = ((hash >> INDEX_BITS).trailing_zeros() + 1).min(REGISTER_MAX as u32) as u8;
        let register = &mut self.registers[hash as usize % REGISTERS];
        let has_changed = value > *register;
        *register = value.max(*register);
        has_changed
    }

    fn merge(&mut self, encoded: &[u8]) -> RedisResult<()> {
        let error = |message: &str| RedisError::Error(message.into());
        match (encoded.strip_prefix(MAGIC), encoded.get(HEADER_BYTES..)) {
            (Some([DENSE_ENCODING, ..]), Some(body)) if body.len() == DENSE_BYTES => {
                self.merge_dense(body);
                Ok(())
            }
            (Some([SPARSE_ENCODING, ..]), Some(body)) => {
                self.merge_sparse(body).ok_or_else(|| error(CORRUPT))
            }
            _ => Err(error(NOT_A_SKETCH)),
        }
    }

    fn merge_dense(&mut self, body: &[u8]) {
        self.is_dense = true;
        // Three bytes hold four registers.
        let groups = self.registers.as_chunks_mut::<4>().0;
        for (registers, &[a, b, c]) in groups.iter_mut().zip(body.as_chunks().0) {
            let bits = u32::from_le_bytes([a, b, c, 0]);
            for (i, register) in registers.iter_mut().enumerate() {
                *register = (*register).max((bits >> (REGISTER_BITS * i)) as u8 & REGISTER_MASK);
            }
        }
    }

    /// Fails unless the runs cover the registers exactly.
    fn merge_sparse(&mut self, body: &[u8]) -> Option<()> {
        let mut bytes = body.iter().copied();
        let mut rest = &mut self.registers[..];
        while let Some(byte) = bytes.next() {
            let (value, length_minus_one) = match byte >> 6 {
                0b00 => (0, byte.into()),
                0b01 => (0, u16::from_be_bytes([byte & 0b11_1111, bytes.next()?])),
                _ => ((byte >> 2 & 0b1_1111) + 1, (byte & 0b11).into()),
            };
            for register in rest.split_off_mut(..=usize::from(length_minus_one))? {
                *register = value.max(*register);
            }
        }
        rest.is_empty().then_some(())
    }

    fn encode(&self) -> Vec<u8> {
        let sparse = (!self.is_dense).then(|| self.sparse_body()).flatten();
        let (encoding, body) = match sparse {
            Some(body) => (SPARSE_ENCODING, body),
            None => (DENSE_ENCODING, self.dense_body()),
        };
        [
            MAGIC,
            &[encoding, 0, 0, 0],
            &STALE_COUNT.to_le_bytes(),
            &body,
        ]
        .concat()
    }

    fn dense_body(&self) -> Vec<u8> {
        let pack = |&[a, b, c, d]: &[u8; 4]| [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2];
        self.registers.as_chunks().0.iter().flat_map(pack).collect()
    }

    /// Returns `None` if the sketch has outgrown the sparse encoding.
    fn sparse_body(&self) -> Option<Vec<u8>> {
        let mut body = Vec::new();
        for run in self.registers.chunk_by(u8::eq) {
            match (run[0], run.len() as u16 - 1) {
                // 00llllll
                (0, length_minus_one @ ..64) => body.push(length_minus_one as u8),
                // 01llllll llllllll
                (0, length_minus_one) => body.extend((0x4000 | length_minus_one).to_be_bytes()),
                // 1vvvvvll holds a value of up to 32, for up to four registers.
                (value @ ..=32, _) => body.extend(
                    run.chunks(4)
                        .map(|part| 0x80 | (value - 1) << 2 | (part.len() as u8 - 1)),
                ),
                _ => return None,
            }
        }
        (HEADER_BYTES + body.len() <= SPARSE_BYTES_MAX).then_some(body)
    }

    /// Algorithm 6 of Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches"
    /// (2017). It uses only operations that IEEE 754 rounds exactly, so all platforms agree.
    fn estimate(&self) -> i64 {
        let mut histogram = [0u32; 1 << REGISTER_BITS];
        for run in self.registers.chunk_by(u8::eq) {
            histogram[usize::from(run[0])] += run.len() as u32;
        }
        let m = REGISTERS as f64;
        let counts = histogram.map(f64::from);
        let saturated = m * tau(1.0 - counts[REGISTER_MAX] / m);
        let halve = |sum: f64, count: &f64| (sum + count) / 2.0;
        let sum = counts[1..REGISTER_MAX].iter().rfold(saturated, halve) + m * sigma(counts[0] / m);
        (std::f64::consts::LOG2_E / 2.0 * m * m / sum).round() as i64
    }
}

/// Adds terms to `sum` until they no longer change it.
fn series(mut sum: f64, mut next_term: impl FnMut() -> f64) -> f64 {
    loop {
        let next = sum + next_term();
        if next == sum {
            return sum;
        }
        sum = next;
    }
}

/// The correction for empty registers. It is infinite if all are empty.
fn sigma(mut x: f64) -> f64 {
    let mut weight = 0.5;
    series(x, || {
        (x, weight) = (x * x, weight * 2.0);
        x * weight
    })
}

/// The correction for registers that have reached `REGISTER_MAX`.
fn tau(mut x: f64) -> f64 {
    let mut weight = 1.0;
    let sum = series(1.0 - x, || {
        (x, weight) = (x.sqrt(), weight / 2.0);
        -(1.0 - x) * (1.0 - x) * weight
    });
    sum / 3.0
}

/// Austin Appleby's MurmurHash64A, with the seed that the format requires.
fn murmur_hash_64a(bytes: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    let multiply = |number: u64| number.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |number: u64| number ^ number >> 47;
    let (words, tail) = bytes.as_chunks();
    let mut hash = SEED ^ multiply(bytes.len() as u64);
    for word in words {
        hash = multiply(hash ^ multiply(fold(multiply(u64::from_le_bytes(*word)))));
    }
    if !tail.is_empty() {
        let word = tail
            .iter()
            .rfold(0, |word, byte| word << 8 | u64::from(*byte));
        hash = multiply(hash ^ word);
    }
    fold(multiply(fold(hash)))
}

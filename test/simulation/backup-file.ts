// An independent parser for backup files, written from docs/snapshot-format.md.
import assert from 'node:assert/strict';

export interface BackedUp {
  readonly value: string;
  readonly revision: number;
}

const HEADER_BYTES_AT = 12;
const CONF_LENGTH_AT = 120;
const BOUNDS_AT = 124;
const TEXT_AT = 128;
const CHUNK_HEAD_BYTES = 32;
const TRAILER_BYTES = 40;
const DATA = 3;
const KEY_AT = 1; // after the row kind
const VALUE_AT = 9; // after the version and the revision

/**
 * Returns a backup's entries by key. A backup is a sequence of snapshots whose ranges cover all keys without overlap.
 */
export function entriesOf(file: Buffer): Map<string, BackedUp> {
  const entries = new Map<string, BackedUp>();
  let next = '';
  for (let at = 0; at === 0 || next !== ''; ) {
    const { start, end } = boundsAt(file, at);
    assert.equal(start, next, `the snapshot at byte ${at} does not start where the previous key range ended`);
    at = takeSnapshot(file, at, entries);
    next = end;
    if (next === '') assert.equal(file.length, at);
  }
  return entries;
}

/** Returns the key range of the snapshot that starts at `offset`. */
function boundsAt(file: Buffer, at: number): { readonly start: string; readonly end: string } {
  const lengths = file.readUInt32LE(at + BOUNDS_AT);
  const startAt = at + TEXT_AT + file.readUInt32LE(at + CONF_LENGTH_AT);
  const endAt = startAt + (lengths & 0x7fff);
  return {
    start: file.toString('latin1', startAt, endAt),
    end: file.toString('latin1', endAt, endAt + ((lengths >> 15) & 0x7fff)),
  };
}

/** Adds the rows of the snapshot at `from` to `entries`. Returns the offset of the snapshot's end. */
function takeSnapshot(file: Buffer, from: number, entries: Map<string, BackedUp>): number {
  assert.equal(file.toString('latin1', from, from + 8), 'ERAFTSNP');
  let at = from + file.readUInt32LE(from + HEADER_BYTES_AT);
  for (; file.toString('latin1', at, at + 4) === 'eCHK'; ) {
    const stored = file.readUInt32LE(at + 20);
    const bytes = file.subarray(at + CHUNK_HEAD_BYTES, at + CHUNK_HEAD_BYTES + stored);
    const packed = file.readUInt32LE(at + 8) === 1;
    takeRows(packed ? unpack(bytes, file.readUInt32LE(at + 16)) : bytes, entries);
    at += CHUNK_HEAD_BYTES + Math.ceil(stored / 8) * 8;
  }
  assert.equal(file.toString('latin1', at, at + 8), 'eSNPTAIL');
  return at + TRAILER_BYTES;
}

function takeRows(rows: Buffer, entries: Map<string, BackedUp>): void {
  for (let at = 0; at < rows.length; ) {
    const keyEnd = at + 8 + rows.readUInt32LE(at);
    const end = keyEnd + rows.readUInt32LE(at + 4);
    if (rows[at + 8] === DATA) {
      const value = rows.toString('utf8', keyEnd + VALUE_AT, end);
      entries.set(rows.toString('utf8', at + 8 + KEY_AT, keyEnd), {
        value,
        revision: Number(rows.readBigUInt64LE(keyEnd + 1)),
      });
    }
    at = end;
  }
}

/** Decompresses one LZ4 block: a series of literal runs, each followed by a match that copies earlier output. */
function unpack(block: Buffer, length: number): Buffer {
  const out = Buffer.alloc(length);
  let [at, end] = [0, 0];
  const more = (count: number): number => {
    let total = count;
    if (count === 15) {
      let byte: number;
      do {
        byte = block[at++] ?? 0;
        total += byte;
      } while (byte === 255);
    }
    return total;
  };
  while (at < block.length) {
    const token = block[at++] ?? 0;
    const literals = more(token >> 4);
    end += block.copy(out, end, at, at + literals);
    at += literals;
    if (at >= block.length) break; // the last run has no match
    const from = end - block.readUInt16LE(at);
    at += 2;
    const copied = 4 + more(token & 15);
    for (let i = 0; i < copied; i++) out[end++] = out[from + i] ?? 0; // source and target may overlap
  }
  assert.equal(end, length);
  return out;
}

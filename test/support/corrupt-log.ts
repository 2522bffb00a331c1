// Corrupts the write-ahead log of a real data directory. docs/internals/log-format.md specifies the offsets.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

const FRAME = { alignment: 8, magicOffset: 4, kindOffset: 72, bodyOffset: 80 };
const BATCH_KIND = 1;

function batchFrameOffsets(segment: Buffer): number[] {
  const offsets: number[] = [];
  for (let offset = 0; offset + FRAME.bodyOffset < segment.length; offset += FRAME.alignment) {
    const magic = segment.toString('latin1', offset + FRAME.magicOffset, offset + FRAME.magicOffset + 4);
    if (magic === 'eFRM' && segment[offset + FRAME.kindOffset] === BATCH_KIND) offsets.push(offset);
  }
  return offsets;
}

/**
 * Flips eight bytes in the middle of the writes of the oldest segment. Later frames prove that this one was synced, so
 * it cannot be taken for a torn write. The node must not be running.
 */
export function corruptLog(dataDir: string): void {
  const logDir = join(dataDir, 'log');
  const [name = assert.fail(`${logDir} has no segment`)] = readdirSync(logDir)
    .filter((file) => file.endsWith('.log'))
    .sort();
  const segment = readFileSync(join(logDir, name));
  const offsets = batchFrameOffsets(segment);
  assert.ok(offsets.length >= 3, `${name} has only ${offsets.length} writes`);
  const body = (offsets[offsets.length >> 1] ?? 0) + FRAME.bodyOffset;
  segment.writeBigInt64LE(~segment.readBigInt64LE(body), body);
  writeFileSync(join(logDir, name), segment, { flag: 'r+' });
}

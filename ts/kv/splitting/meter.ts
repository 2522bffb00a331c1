import { toLatin1 } from '../../base/bytes.js';
import type { Random } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import { decodeCommands, SMALLEST_KEY } from '../../proto/command-batch.js';
import { frameBody } from '../../proto/frame.js';
import { decodeReadKeys } from '../../proto/read-batch.js';
import { decodeScanRequest } from '../../proto/scan-frames.js';

/** The smallest and the largest key of one operation. */
export interface Span {
  readonly least: string;
  readonly greatest: string;
}

/** Returns the keys of each operation in a request. */
type Operations = (request: Uint8Array) => readonly (readonly Uint8Array[])[];

const SAMPLES = 200;
const NEVER = Number.POSITIVE_INFINITY;

/**
 * Counts the operations that a shard's leader receives, at the cost of one addition per frame. Keys are decoded only
 * for the few frames that are sampled.
 */
export class Meter {
  operations = 0;
  writtenBytes = 0;
  readonly #random: Random;
  readonly #sample: Span[] = [];
  /** The value of `operations` at which the next operation is sampled. */
  #nextAt = NEVER;
  #stride = 0;

  constructor(random: Random) {
    this.#random = random;
  }

  onWrite(frame: Uint8Array, commands: number): void {
    this.writtenBytes += frame.length;
    this.#count(commands, frame, ofWrite);
  }

  onRead(body: Uint8Array, keys: number): void {
    this.#count(keys, body, ofRead);
  }

  onScan(body: Uint8Array): void {
    this.#count(1, body, ofScan);
  }

  /** Starts a sample that is spread over the next `expectedOperations` operations. */
  sample(expected: number): void {
    this.#stride = expected / SAMPLES;
    this.#nextAt = this.operations;
  }

  /** Stops sampling, and returns the sample. */
  take(): readonly Span[] {
    this.#nextAt = NEVER;
    return this.#sample.splice(0);
  }

  #count(count: number, request: Uint8Array, operationsOf: Operations): void {
    this.operations += count;
    if (this.operations <= this.#nextAt) return;
    try {
      this.#draw(operationsOf(request));
    } catch (error) {
      if (!EraftError.is(error)) throw error; // a malformed request is rejected later, by its handler
    }
  }

  #draw(operations: ReturnType<Operations>): void {
    for (let drawn = 0; this.#nextAt < this.operations && drawn < Math.min(SAMPLES, operations.length); drawn++) {
      this.#nextAt += 2 * this.#stride * this.#random(); // a random interval avoids aliasing with a periodic load
      const keys = operations[Math.floor(this.#random() * operations.length)] ?? [];
      if (keys.length > 0) this.#sample.push({ least: outermost(keys, -1), greatest: outermost(keys, 1) });
    }
    this.#nextAt = this.#sample.length < 2 * SAMPLES ? Math.max(this.#nextAt, this.operations) : NEVER;
  }
}

function outermost(keys: readonly Uint8Array[], side: number): string {
  return toLatin1(keys.reduce((a, b) => (Buffer.compare(a, b) === side ? a : b)).subarray(0, LIMITS.keyBytesMax));
}

const ofRead: Operations = (body) => decodeReadKeys(body).map((key) => (key.length > 0 ? [key] : []));

const ofScan: Operations = (body) => {
  const { first, end, reverse } = decodeScanRequest(body);
  const start = reverse && end.length > 0 ? end : first;
  return [[start.length > 0 ? start : SMALLEST_KEY]];
};

const ofWrite: Operations = (frame) => {
  const operations: Uint8Array[][] = [];
  let partsLeft = 0;
  for (const { key, parts } of decodeCommands(frameBody(frame))) {
    if (partsLeft-- === 0) {
      operations.push([]);
      partsLeft = parts;
    }
    if (key.length > 0) operations.at(-1)?.push(key);
  }
  return operations;
};

import { toLatin1 } from '../../base/bytes.js';
import type { Random } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import { decodeCommands, SMALLEST_KEY } from '../../proto/command-batch.js';
import { frameBody } from '../../proto/frame.js';
import { decodeReadKeys } from '../../proto/read-batch.js';
import { decodeScanRequest } from '../../proto/scan-frames.js';

/** The smallest and the largest key of one operation, as Latin-1 strings (one character per byte). */
export interface SampledOperation {
  readonly minKey: string;
  readonly maxKey: string;
}

/** Returns the keys of each operation in a request. */
type OperationDecoder = (request: Uint8Array) => readonly (readonly Uint8Array[])[];

/** The target number of operations in a sample. If the load rises, sampling stops at twice this number. */
const SAMPLE_SIZE = 200;
const NEVER = Number.POSITIVE_INFINITY;

/**
 * Counts the operations that a shard's leader receives, and samples their keys, for splitting by load (by-load.ts).
 * Counting costs one addition per request. Keys are decoded only for the few requests that are sampled.
 */
export class LoadMeter {
  operations = 0;
  /** Steps of cross-shard transactions. They count for leader placement, but a split would only multiply them. */
  txnSteps = 0;
  writtenBytes = 0;
  readonly #random: Random;
  readonly #sample: SampledOperation[] = [];
  /** The next sampling point: the request that raises the `operations` counter above this value is sampled. */
  #nextSampleAt = NEVER;
  /** The average number of operations between two sampled ones. */
  #sampleInterval = 0;

  constructor(random: Random) {
    this.#random = random;
  }

  /** `frame` is a whole request with its header. `onRead` and `onScan` receive only the body. */
  onWrite(frame: Uint8Array, commandCount: number): void {
    this.writtenBytes += frame.length;
    this.#countAndSample(commandCount, frame, decodeWriteOperations);
  }

  onTxnStep(frame: Uint8Array): void {
    this.writtenBytes += frame.length;
    this.txnSteps++;
  }

  onRead(body: Uint8Array, keyCount: number): void {
    this.#countAndSample(keyCount, body, decodeReadOperations);
  }

  onScan(body: Uint8Array): void {
    this.#countAndSample(1, body, decodeScanOperations);
  }

  /** Starts a sample that is spread over the next `expectedOperations` operations. */
  startSample(expectedOperations: number): void {
    this.#sampleInterval = expectedOperations / SAMPLE_SIZE;
    this.#nextSampleAt = this.operations;
  }

  /** Stops sampling, and returns the sample. */
  finishSample(): readonly SampledOperation[] {
    this.#nextSampleAt = NEVER;
    return this.#sample.splice(0);
  }

  #countAndSample(count: number, request: Uint8Array, operationsOf: OperationDecoder): void {
    this.operations += count;
    if (this.operations <= this.#nextSampleAt) return;
    try {
      this.#addToSample(operationsOf(request));
    } catch (error) {
      if (!EraftError.is(error)) throw error; // a malformed request is rejected later, by its handler
    }
  }

  /**
   * Samples one of a request's operations, at random, for each sampling point that the counter passed with this
   * request.
   */
  #addToSample(requestOperations: ReturnType<OperationDecoder>): void {
    for (
      let drawn = 0;
      this.#nextSampleAt < this.operations && drawn < Math.min(SAMPLE_SIZE, requestOperations.length);
      drawn++
    ) {
      // A random interval avoids aliasing with a periodic load.
      this.#nextSampleAt += 2 * this.#sampleInterval * this.#random();
      const keys = requestOperations[Math.floor(this.#random() * requestOperations.length)] ?? [];
      if (keys.length > 0) this.#sample.push(sampleOf(keys));
    }
    this.#nextSampleAt = this.#sample.length < 2 * SAMPLE_SIZE ? Math.max(this.#nextSampleAt, this.operations) : NEVER;
  }
}

/** Truncates keys that are too long, because the request may not have been validated yet. */
function sampleOf(keys: readonly Uint8Array[]): SampledOperation {
  const toText = (key: Uint8Array): string => toLatin1(key.subarray(0, LIMITS.keyBytesMax));
  return {
    minKey: toText(keys.reduce((a, b) => (Buffer.compare(a, b) < 0 ? a : b))),
    maxKey: toText(keys.reduce((a, b) => (Buffer.compare(a, b) > 0 ? a : b))),
  };
}

const decodeReadOperations: OperationDecoder = (body) =>
  decodeReadKeys(body).map((key) => (key.length > 0 ? [key] : []));

/**
 * A scan of the range `[first, end)` counts as one operation, on the key at which it starts. An empty bound is
 * unbounded.
 */
const decodeScanOperations: OperationDecoder = (body) => {
  const { first, end, reverse } = decodeScanRequest(body);
  const start = reverse && end.length > 0 ? end : first;
  return [[start.length > 0 ? start : SMALLEST_KEY]];
};

/**
 * A command and its sub-commands, such as a transaction and its writes, count as one operation. A command's `parts`
 * field is the number of sub-commands that follow it.
 */
const decodeWriteOperations: OperationDecoder = (frame) => {
  const operations: Uint8Array[][] = [];
  let subcommandsLeft = 0;
  for (const { key, parts } of decodeCommands(frameBody(frame))) {
    if (subcommandsLeft-- === 0) {
      operations.push([]);
      subcommandsLeft = parts;
    }
    if (key.length > 0) operations.at(-1)?.push(key);
  }
  return operations;
};

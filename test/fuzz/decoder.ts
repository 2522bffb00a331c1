// Fuzz tests: for any input, a decoder must either return a value or reject the input with its documented error. See
// docs/internals/testing.md for an overview.
//
// This file defines a decoder under test and the invariants that every decoder must satisfy. fuzzer.ts generates the
// inputs, and targets/ lists the decoders.
import assert from 'node:assert/strict';
import { EraftError, type ErrorCode } from '../../ts/base/errors.js';
import { readText } from '../support/sources.js';

/** A fuzz input. A string is read as Latin-1, with one character per byte. */
export type Input = string | Uint8Array;

export interface Decoder<T = unknown> {
  /** Valid inputs, from which the mutations start. */
  readonly samples: readonly Input[];
  /**
   * Decodes `input`. Rejects it by throwing an expected error or by returning undefined. May first recompute the
   * checksums in the input, so that mutated inputs get past them.
   */
  decode(input: Buffer): T | undefined | Promise<T>;
  /** Returns whether `error` is a legitimate rejection of the input. By default, only ERAFT_BAD_REQUEST is. */
  isExpectedError?(error: unknown): boolean;
  /** Encodes a decoded value. Decoding the result must give the same value. */
  encode?(value: T): Input;
  /** Throws if the value violates an assumption of the code that uses it. */
  check?(value: T, input: Buffer): unknown;
  /** Set if decoded numbers need not be safe integers. */
  readonly allowsUnsafeNumbers?: true;
}

/** A set of decoders that are fuzzed together, keyed by decoder name. */
export type Target = Readonly<Record<string, Decoder>>;

/** An identity function that lets TypeScript infer the type of the decoded value. */
export const decoder = <T>(definition: Decoder<T>): Decoder => definition;

export const bufferOf = (input: Input): Buffer =>
  typeof input === 'string' ? Buffer.from(input, 'latin1') : Buffer.from(input);

export function hasErrorCode(...codes: ErrorCode[]): (error: unknown) => boolean {
  return (error) => EraftError.is(error) && codes.includes(error.code);
}

/** Inputs that once made a decoder fail, as `[decoder name, input]` for each line of corpus.txt. */
export const CORPUS_ENTRIES = [...readText('test/fuzz/corpus.txt').matchAll(/^([\w-]+):(.*)$/gm)].map(
  ([, name = '', hex = '']) => [name, Buffer.from(hex, 'hex')] as const,
);

/** A decoded value, as JSON, may be `OUTPUT_GROWTH_MAX` times as large as its input, plus this many bytes. */
const OUTPUT_SLACK_BYTES = 1024;
const OUTPUT_GROWTH_MAX = 16;
/** Placed before and after an input. A decoder that reads outside the input then returns a different result. */
const GUARD_BYTES = Buffer.alloc(64, 0xee);

/**
 * Checks an accepted input: bounded output size, no reads outside the input, the encode round trip, and the decoder's
 * own `check`.
 */
export async function checkInvariants(subject: Decoder, input: Buffer, value: unknown): Promise<void> {
  const normalized = normalize(subject, value);
  const bytes = JSON.stringify(normalized).length;
  assert.ok(
    bytes <= OUTPUT_SLACK_BYTES + OUTPUT_GROWTH_MAX * input.length,
    `OutputTooLarge: ${input.length} bytes were decoded to ${bytes}`,
  );
  const guardedInput = Buffer.concat([GUARD_BYTES, input, GUARD_BYTES]).subarray(
    GUARD_BYTES.length,
    -GUARD_BYTES.length,
  );
  assert.deepEqual(
    normalize(subject, await subject.decode(guardedInput)),
    normalized,
    'ReadOutOfBounds: the result depends on bytes outside the input',
  );
  if (subject.encode)
    assert.deepEqual(normalize(subject, await subject.decode(bufferOf(subject.encode(value)))), normalized);
  await subject.check?.(value, input);
}

/** Converts a decoded value to plain JSON data for comparison, and asserts that its numbers are safe integers. */
function normalize(subject: Decoder, value: unknown): unknown {
  if (typeof value === 'number' && !subject.allowsUnsafeNumbers)
    assert.ok(Number.isSafeInteger(value), `UnsafeInteger: ${value}`);
  if (typeof value !== 'object' || value === null) return String(value);
  if (value instanceof Uint8Array) return Buffer.from(value).toString('hex');
  if (value instanceof Map || Array.isArray(value)) return [...value].map((item) => normalize(subject, item));
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, normalize(subject, item)]));
}

/**
 * Builds a decoder from `read`, a function that consumes a stream of chunks. Checks that its result does not depend on
 * how the input is split into chunks.
 */
export function streamDecoder<T>(
  read: (chunks: readonly Buffer[]) => T | undefined | Promise<T>,
): Pick<Decoder<T>, 'decode' | 'check'> {
  return {
    decode: (input) => read([input]),
    async check(value, input) {
      // Derive a chunk size of 1 to 29 bytes from the input, so that a failure can be reproduced.
      const chunkBytes = 1 + (input.reduce((sum, byte) => sum + byte, 0) % 29);
      const chunks = Array.from({ length: Math.ceil(input.length / chunkBytes) }, (_, i) =>
        Buffer.from(input.subarray(i * chunkBytes, (i + 1) * chunkBytes)),
      );
      assert.deepEqual(await read(chunks), value);
    },
  };
}

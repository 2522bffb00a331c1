// Fuzz tests: for any input, a decoder must either return a value or reject the input with its documented error. See
// docs/fuzzing.md for an overview.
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
   * Decodes `input`. Rejects it by throwing an expected error or by returning undefined. May repair checksums in the
   * input first.
   */
  decode(input: Buffer): T | undefined | Promise<T>;
  /** Returns whether `error` is a legitimate rejection of the input. By default, only ERAFT_BAD_REQUEST is. */
  isRefusal?(error: unknown): boolean;
  /** Encodes a decoded value. Decoding the result must give the same value. */
  encode?(value: T): Input;
  /** Throws if the value violates an assumption of the code that uses it. */
  check?(value: T, input: Buffer): unknown;
  /** Set if decoded numbers need not be safe integers. */
  readonly anyNumbers?: true;
}

/** Decoders that are fuzzed together, by name. */
export type Target = Readonly<Record<string, Decoder>>;

/** An identity function that lets TypeScript infer the type of the decoded value. */
export const decoder = <T>(described: Decoder<T>): Decoder => described;

export const bufferOf = (input: Input): Buffer =>
  typeof input === 'string' ? Buffer.from(input, 'latin1') : Buffer.from(input);

export function withCode(...codes: ErrorCode[]): (error: unknown) => boolean {
  return (error) => EraftError.is(error) && codes.includes(error.code);
}

/** The inputs of past findings, as `[decoder name, input]` for each line of corpus.txt. */
export const FINDINGS = [...readText('test/fuzz/corpus.txt').matchAll(/^([\w-]+):(.*)$/gm)].map(
  ([, name = '', hex = '']) => [name, Buffer.from(hex, 'hex')] as const,
);

const SPARE_BYTES = 1024;
const GROWTH_MAX = 16;
const MARGIN = Buffer.alloc(64, 0xee);

/**
 * Checks an accepted input: bounded output size, no reads outside the input, the encode round trip, and the decoder's
 * own `check`.
 */
export async function examine(d: Decoder, input: Buffer, value: unknown): Promise<void> {
  const plain = plainOf(d, value);
  const bytes = JSON.stringify(plain).length;
  assert.ok(
    bytes <= SPARE_BYTES + GROWTH_MAX * input.length,
    `OutputTooLarge: ${input.length} bytes were decoded to ${bytes}`,
  );
  const moved = Buffer.concat([MARGIN, input, MARGIN]).subarray(MARGIN.length, -MARGIN.length);
  assert.deepEqual(
    plainOf(d, await d.decode(moved)),
    plain,
    'ReadOutOfBounds: the result depends on bytes outside the input',
  );
  if (d.encode) assert.deepEqual(plainOf(d, await d.decode(bufferOf(d.encode(value)))), plain);
  await d.check?.(value, input);
}

/** Converts a decoded value to plain JSON data for comparison, and asserts that its numbers are safe integers. */
function plainOf(d: Decoder, value: unknown): unknown {
  if (typeof value === 'number' && !d.anyNumbers) assert.ok(Number.isSafeInteger(value), `UnsafeInteger: ${value}`);
  if (typeof value !== 'object' || value === null) return String(value);
  if (value instanceof Uint8Array) return Buffer.from(value).toString('hex');
  if (value instanceof Map || Array.isArray(value)) return [...value].map((each) => plainOf(d, each));
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, plainOf(d, each)]));
}

/**
 * Wraps a stream reader as a decoder, and checks that its result does not depend on how the input is split into chunks.
 */
export function stream<T>(
  read: (chunks: readonly Buffer[]) => T | undefined | Promise<T>,
): Pick<Decoder<T>, 'decode' | 'check'> {
  return {
    decode: (input) => read([input]),
    async check(value, input) {
      const size = 1 + (input.reduce((sum, byte) => sum + byte, 0) % 29);
      const chunks = Array.from({ length: Math.ceil(input.length / size) }, (_, i) =>
        Buffer.from(input.subarray(i * size, (i + 1) * size)),
      );
      assert.deepEqual(await read(chunks), value);
    },
  };
}

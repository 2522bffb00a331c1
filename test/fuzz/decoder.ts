// test/fuzz: whatever the input, a decoder answers or refuses in its own way. docs/fuzzing.md has the whole picture.
//
// Here: what a decoder is, and what has to hold for each of them. fuzzer.ts makes the inputs, targets/ has the decoders.
import assert from 'node:assert/strict';
import { EraftError, type ErrorCode } from '../../ts/base/errors.js';
import { readText } from '../support/sources.js';

/** A string has one character for each byte. */
export type Input = string | Uint8Array;

export interface Decoder<T = unknown> {
  /** Inputs that it accepts. */
  readonly samples: readonly Input[];
  /** undefined is a refusal, too. May repair checksums first. */
  decode(input: Buffer): T | undefined | Promise<T>;
  /** Default: ERAFT_BAD_REQUEST alone. */
  isRefusal?(error: unknown): boolean;
  /** What is decoded from this must be the same value again. */
  encode?(value: T): Input;
  /** Throws unless the value is as its users take it to be. */
  check?(value: T, input: Buffer): unknown;
  /** Its numbers need not be safe integers. */
  readonly anyNumbers?: true;
}

/** Decoders that are fuzzed together, by name. */
export type Target = Readonly<Record<string, Decoder>>;

/** Infers the type of the value. */
export const decoder = <T>(described: Decoder<T>): Decoder => described;

export const bufferOf = (input: Input): Buffer =>
  typeof input === 'string' ? Buffer.from(input, 'latin1') : Buffer.from(input);

export function withCode(...codes: ErrorCode[]): (error: unknown) => boolean {
  return (error) => EraftError.is(error) && codes.includes(error.code);
}

/** The decoder and the input of each line. */
export const FINDINGS = [...readText('test/fuzz/corpus.txt').matchAll(/^([\w-]+):(.*)$/gm)].map(
  ([, name = '', hex = '']) => [name, Buffer.from(hex, 'hex')] as const,
);

const SPARE_BYTES = 1024;
const GROWTH_MAX = 16;
const MARGIN = Buffer.alloc(64, 0xee);

/** All that must hold for an input that was accepted. */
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

function plainOf(d: Decoder, value: unknown): unknown {
  if (typeof value === 'number' && !d.anyNumbers) assert.ok(Number.isSafeInteger(value), `UnsafeInteger: ${value}`);
  if (typeof value !== 'object' || value === null) return String(value);
  if (value instanceof Uint8Array) return Buffer.from(value).toString('hex');
  if (value instanceof Map || Array.isArray(value)) return [...value].map((each) => plainOf(d, each));
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, plainOf(d, each)]));
}

/** A reader of a stream: it must say the same wherever the network divides the bytes. */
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

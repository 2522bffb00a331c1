// Encodes replies in RESP, the Redis protocol. A `resp3` argument is true if the client uses version 3 of it instead of
// 2. Throughout the Redis server, binary data is held in Latin-1 strings, with one character per byte.
import { toLatin1 } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { DEBUG_ASSERTIONS, invariant } from '../../base/invariant.js';
import { errorOfReply, RedisError, throwRedisError } from '../client/result.js';
import { isOutage } from './outage.js';

/** A RESP-encoded reply. */
export type Reply = string;
export type ReplyOrPromise = Reply | Promise<Reply>;

export const OK: Reply = '+OK\r\n';
export const QUEUED: Reply = '+QUEUED\r\n';

export function toByteString(bytes: Uint8Array | undefined): string {
  return bytes === undefined ? '' : toLatin1(bytes);
}

/**
 * Returns a command or option name in lower case. It is cut off after 128 bytes, which is longer than any valid name.
 */
export const lowerCaseArg = (arg: Buffer | undefined): string => arg?.toString('latin1', 0, 128).toLowerCase() ?? '';

export const integer = (number: number): Reply => `:${number}\r\n`;
/** Returns the number in a reply that `integer` has encoded. */
export const integerOfReply = (reply: Reply): number => Number.parseInt(reply.slice(1), 10);
export const bulk = (text: string): Reply => `$${text.length}\r\n${text}\r\n`;
export const nil = (resp3: boolean): Reply => (resp3 ? '_\r\n' : '$-1\r\n');
export const nilArray = (resp3: boolean): Reply => (resp3 ? '_\r\n' : '*-1\r\n');
export const array = (items: readonly Reply[]): Reply => `*${items.length}\r\n${items.join('')}`;
/** Encodes an out-of-band message, such as one from pub/sub. */
export const push = (resp3: boolean, items: readonly Reply[]): Reply =>
  `${resp3 ? '>' : '*'}${items.length}\r\n${items.join('')}`;

export function map(resp3: boolean, fields: Readonly<Record<string, Reply>>): Reply {
  const pairs = Object.entries(fields).map(([name, value]) => bulk(name) + value);
  return `${resp3 ? `%${pairs.length}` : `*${2 * pairs.length}`}\r\n${pairs.join('')}`;
}

/**
 * Encodes text as a verbatim string in RESP3, whose length includes the 4-byte `txt:` prefix, and as a bulk string in
 * RESP2.
 */
export function verbatimText(resp3: boolean, text: string): Reply {
  return resp3 ? `=${text.length + 4}\r\ntxt:${text}\r\n` : bulk(text);
}

export { errorOfReply, RedisError, throwRedisError };

export const NO_AUTH = 'NOAUTH Authentication required.';
export const SYNTAX_ERROR = 'ERR syntax error';

export const wrongArityMessage = (name: string): string => `ERR wrong number of arguments for '${name}' command`;

export function throwWrongArity(name: string): never {
  return throwRedisError(wrongArityMessage(name));
}

/** Accepts a decimal integer of up to 19 digits, the length of a 64-bit integer. @throws RedisError */
export function parseInteger(arg: Buffer | undefined): number {
  const text = lowerCaseArg(arg);
  return /^(0|-?[1-9]\d{0,18})$/.test(text)
    ? Number(text)
    : throwRedisError('ERR value is not an integer or out of range');
}

/**
 * Encodes a RedisError or EraftError as a reply. Returns undefined if the connection must close instead: for an outage,
 * and for any other exception, which indicates a bug.
 */
export function errorReply(error: unknown): Reply | undefined {
  if (isOutage(error)) return undefined;
  const errorLine = (text: string): Reply => `-${text.replaceAll(/[\r\n]/g, ' ')}\r\n`;
  if (error instanceof RedisError) return errorLine(error.message);
  if (!EraftError.is(error)) return undefined;
  if (DEBUG_ASSERTIONS)
    invariant(error.outcome !== 'unknown', 'a write that gets an error reply does not commit later');
  // The message is sent as UTF-8, so it must be converted to one character per byte.
  return errorLine(`${errorPrefix(error)} ${toByteString(Buffer.from(error.message))} (${error.code})`);
}

export function errorReplyOrThrow(error: unknown): Reply {
  const reply = errorReply(error);
  if (reply === undefined) throw error;
  return reply;
}

function errorPrefix({ code, retryable }: EraftError): string {
  if (code === 'ERAFT_FORBIDDEN') return 'NOPERM';
  if (code === 'ERAFT_DISK_FULL') return 'OOM';
  return retryable ? 'TRYAGAIN' : 'ERR';
}

/** Calls `run`. If it throws an error that has a reply, returns that reply. Other exceptions propagate. */
export async function catchToReply(run: () => ReplyOrPromise): Promise<Reply> {
  try {
    return await run();
  } catch (error) {
    return errorReplyOrThrow(error);
  }
}

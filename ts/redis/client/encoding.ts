// Converts JavaScript values to the words of a Redis command, and a RESP2 reply to a JavaScript value.
import { isUtf8 } from 'node:buffer';
import { assertBytes, copyBytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import type { RedisReply } from '../../client/key-value.js';
import { RedisError } from './result.js';

/** Copies the word, because a request is encoded again for each attempt. */
export function encodeWord(word: unknown): Buffer {
  if (typeof word === 'number' || typeof word === 'bigint') return Buffer.from(String(word).replace('Infinity', 'inf'));
  assertBytes(word, 'each word of a Redis command that is not a number');
  return Buffer.from(word);
}

/** Decodes one RESP2 reply. An error is returned, not thrown. Without `asBytes`, valid UTF-8 becomes a string. */
export function decodeReply(reply: Buffer, asBytes: boolean): RedisReply {
  let offset = 0;
  const next = (): RedisReply => {
    const lineEnd = reply.indexOf('\r', offset);
    if (lineEnd < 0) throw malformedReply();
    const type = String.fromCharCode(reply[offset] ?? 0);
    const line = reply.toString('utf8', offset + 1, lineEnd);
    offset = lineEnd + 2;
    if (type === '+') return line;
    if (type === '-') return new RedisError(line);
    // The other types start with a 64-bit integer: the value of `:`, or the length of an array or a bulk string.
    if (!/^-?\d{1,19}$/.test(line)) throw malformedReply();
    const number = Number(line);
    if (type === ':') return Number.isSafeInteger(number) ? number : BigInt(line);
    if (number < 0) return null;
    if (number > reply.length - offset) throw malformedReply();
    if (type === '*') return Array.from({ length: number }, next);
    const bytes = reply.subarray(offset, offset + number);
    offset += number + 2;
    return asBytes || !isUtf8(bytes) ? copyBytes(bytes) : bytes.toString();
  };
  return next();
}

function malformedReply(): EraftError {
  return new EraftError('ERAFT_OUTCOME_UNKNOWN', 'the command was executed, but its reply is malformed');
}

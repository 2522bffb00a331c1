// Fuzz targets for the Redis protocol. The semantics of Redis commands are fuzzed in Rust.
import assert from 'node:assert/strict';
import { literalPrefix, matchesGlob, validatePattern } from '../../../ts/server/redis/glob.js';
import { array, bulk, errorReply, parseInteger, RedisError } from '../../../ts/server/redis/replies.js';
import { RequestReader } from '../../../ts/server/redis/request-reader.js';
import { decoder, streamDecoder, type Target } from '../decoder.js';
import { textOf } from './helpers.js';

/** A rejection must be a single-line error reply, so that quoted input cannot inject a second reply. */
const isExpectedError = (error: unknown): boolean =>
  error instanceof RedisError && /^-ERR [^\r\n]*\r\n$/.test(errorReply(error) ?? '');

function readRequests(chunks: readonly Buffer[]): string[][] | undefined {
  const reader = new RequestReader();
  const results = [];
  let bytes = 0;
  for (const chunk of chunks) {
    reader.append(chunk);
    bytes += chunk.length;
    for (let args = reader.next(); args !== undefined; args = reader.next()) results.push(args);
    assert.ok(reader.memoryBytes <= 2 * bytes, 'the reader allocated memory for bytes that have not arrived');
  }
  return results.length === 0 ? undefined : results.map((args) => args.map(textOf));
}

const encode = (commands: readonly string[][]): string => commands.map((args) => array(args.map(bulk))).join('');

export const RESP: Target = {
  'resp-arrays': decoder({
    samples: [encode([['SET', '', 'a\r\nb']]), `*-1\r\n${encode([['PING'], ['GET', 'key']])}`],
    ...streamDecoder(readRequests),
    // Accepts only arrays. Otherwise most mutation sequences would end up as inline commands.
    decode: (input) => (input.indexOf('*') === 0 ? readRequests([input]) : undefined),
    encode,
    isExpectedError,
  }),
  'resp-inline': decoder({
    samples: [`set "a\\x41\\n" 'b\\''\r\n`, '\nping\n'],
    ...streamDecoder(readRequests),
    encode,
    isExpectedError,
  }),
  'resp-integer': { samples: ['0', '-42'], decode: parseInteger, isExpectedError, allowsUnsafeNumbers: true },
  'resp-glob': decoder({
    samples: ['user:*:[a-c]? user:12:bx', '\\*[^x\\]]* *ab'],
    decode(input) {
      const [pattern = '', text = ''] = textOf(input).split(' ');
      return matchesGlob(validatePattern(pattern), text) ? { pattern, text } : undefined;
    },
    // Only keys with this prefix are scanned and access-checked, so every match must have it.
    check: ({ pattern, text }) => assert.ok(text.startsWith(literalPrefix(pattern))),
    isExpectedError,
  }),
};

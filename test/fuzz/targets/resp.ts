// Fuzz targets for the Redis protocol. The semantics of Redis commands are fuzzed in Rust.
import assert from 'node:assert/strict';
import { validatePattern, matchesGlob, literalPrefix } from '../../../ts/redis/glob.js';
import { array, bulk, errorReply, parseInteger, RedisError } from '../../../ts/redis/replies.js';
import { RequestReader } from '../../../ts/redis/request-reader.js';
import { decoder, stream, type Target } from '../decoder.js';
import { textOf } from './forms.js';

/** A rejection must be a single-line error reply, so that quoted input cannot inject a second reply. */
const isRefusal = (error: unknown): boolean =>
  error instanceof RedisError && /^-ERR [^\r\n]*\r\n$/.test(errorReply(error) ?? '');

function requests(chunks: readonly Buffer[]): string[][] | undefined {
  const reader = new RequestReader();
  const found = [];
  let bytes = 0;
  for (const chunk of chunks) {
    reader.append(chunk);
    bytes += chunk.length;
    for (let words = reader.next(); words !== undefined; words = reader.next()) found.push(words);
    assert.ok(reader.memoryBytes <= 2 * bytes, 'the reader allocated memory for bytes that have not arrived');
  }
  return found.length === 0 ? undefined : found.map((words) => words.map(textOf));
}

const encode = (all: readonly string[][]): string => all.map((words) => array(words.map(bulk))).join('');

export const RESP: Target = {
  'resp-arrays': decoder({
    samples: [encode([['SET', '', 'a\r\nb']]), `*-1\r\n${encode([['PING'], ['GET', 'key']])}`],
    ...stream(requests),
    // Accepts only arrays. Otherwise most mutation sequences would end up as inline commands.
    decode: (input) => (input.indexOf('*') === 0 ? requests([input]) : undefined),
    encode,
    isRefusal,
  }),
  'resp-inline': decoder({
    samples: [`set "a\\x41\\n" 'b\\''\r\n`, '\nping\n'],
    ...stream(requests),
    encode,
    isRefusal,
  }),
  'resp-integer': { samples: ['0', '-42'], decode: parseInteger, isRefusal, anyNumbers: true },
  'resp-glob': decoder({
    samples: ['user:*:[a-c]? user:12:bx', '\\*[^x\\]]* *ab'],
    decode(input) {
      const [pattern = '', text = ''] = textOf(input).split(' ');
      return matchesGlob(validatePattern(pattern), text) ? { pattern, text } : undefined;
    },
    // Only keys with this prefix are scanned and access-checked, so every match must have it.
    check: ({ pattern, text }) => assert.ok(text.startsWith(literalPrefix(pattern))),
    isRefusal,
  }),
};

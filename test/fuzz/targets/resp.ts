// Fuzz targets for the Redis protocol (RESP). The fuzzer mutates each decoder's `samples`. `decode` rejects an input by
// returning undefined or by throwing an expected error. The semantics of Redis commands are fuzzed in Rust.
import assert from 'node:assert/strict';
import { decodeReply } from '../../../ts/redis/client/encoding.js';
import { parseDatabase } from '../../../ts/redis/listener/databases.js';
import { literalPrefix, matchesGlob, validatePattern } from '../../../ts/redis/listener/glob.js';
import { array, bulk, errorReply, parseInteger, RedisError } from '../../../ts/redis/listener/replies.js';
import { RequestReader, sliceArgs } from '../../../ts/redis/listener/request-reader.js';
import { decoder, hasErrorCode, streamDecoder, type Target } from '../decoder.js';
import { textOf } from './helpers.js';

/**
 * A rejection must be a single-line error reply, so that client input quoted in the message cannot inject a second
 * reply.
 */
const isExpectedError = (error: unknown): boolean =>
  error instanceof RedisError && /^-ERR [^\r\n]*\r\n$/.test(errorReply(error) ?? '');

/** Returns the arguments of each complete command in the byte stream, or undefined if there is none. */
function readRequests(chunks: readonly Buffer[]): string[][] | undefined {
  const reader = new RequestReader();
  const commands = [];
  let receivedBytes = 0;
  for (const chunk of chunks) {
    reader.append(chunk);
    receivedBytes += chunk.length;
    for (let request = reader.next(); request !== undefined; request = reader.next())
      if (request !== 'too-large') commands.push(sliceArgs(request.bytes, request.start));
    assert.ok(reader.memoryBytes <= 2 * receivedBytes, 'the reader allocated memory for bytes that have not arrived');
  }
  return commands.length === 0 ? undefined : commands.map((args) => args.map(textOf));
}

const encode = (commands: readonly string[][]): string => commands.map((args) => array(args.map(bulk))).join('');

export const RESP: Target = {
  'resp-arrays': decoder({
    samples: [encode([['SET', '', 'a\r\nb']]), `*-1\r\n${encode([['PING'], ['GET', 'key']])}`],
    ...streamDecoder(readRequests),
    // Overrides the `decode` of `streamDecoder` to accept only RESP arrays. Otherwise most mutated inputs would be read
    // as inline (plain text) commands.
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
  'resp-database': { samples: ['0', '15'], decode: parseDatabase, isExpectedError },
  'resp-reply': {
    samples: [array([bulk('a'), ':-12\r\n', '+OK\r\n', '$-1\r\n'])],
    decode: (input) => String(decodeReply(input, /* asBytes */ false)),
    isExpectedError: hasErrorCode('ERAFT_OUTCOME_UNKNOWN'),
  },
  'resp-glob': decoder({
    samples: ['user:*:[a-c]? user:12:bx', '\\*[^x\\]]* *ab'],
    decode(input) {
      // The input is a glob pattern and a key, separated by a space.
      const [pattern = '', text = ''] = textOf(input).split(' ');
      return matchesGlob(validatePattern(pattern), text) ? { pattern, text } : undefined;
    },
    // The server scans, and checks access to, only the keys that start with the pattern's literal prefix (the part
    // before its first wildcard). Every matching key must therefore start with it.
    check: ({ pattern, text }) => assert.ok(text.startsWith(literalPrefix(pattern))),
    isExpectedError,
  }),
};

// Small mutations of an input: boundary values for binary input, and token substitutions for text.
import { seededRandom } from '../../ts/base/random.js';

/** Returns a random integer from 0 to `bound` - 1. */
type RandomInt = (bound: number) => number;

/** Replacement tokens that often break parsers: JSON values, boundary numbers, and special characters. */
const DICTIONARY = [
  ...'null true [] {} [null] [{}] "" "x" "\\ud800" "__proto__" constructor {"toString":0} {"base64":"/w=="}'.split(' '),
  ...'0 -0 -1 1.5 1e999 65536 2147483648 4294967296 9007199254740993'.split(' '),
  ...'% %00 %ff + = & , : ~ . * \\ " \' [ ] \r\n \n \0 \xff \xc3\xa9'.split(' '),
  ' ',
  '',
].map((word) => Buffer.from(word, 'latin1'));
/** Matches a JSON string, a flat array or object, or a word or number. */
const TOKEN = /"[^"]*"|\[[^[\]]*\]|\{[^{}]*\}|-?\w+/g;
const EMPTY = Buffer.alloc(0);

/**
 * Returns a mutated copy of `input`.
 *
 * @param seed - Determines the mutation.
 * @param corpus - Other inputs, from which bytes may be spliced in.
 */
export function mutate(input: Buffer, seed: number, corpus: readonly Buffer[], isText: boolean): Buffer {
  const random = seededRandom(seed);
  const randomInt: RandomInt = (bound) => Math.floor(random() * bound);
  const mutateOnce = (bytes: Buffer): Buffer => {
    const offset = randomInt(bytes.length + 1);
    // Four times in five, changes a token or a number. Otherwise, splices in bytes from another input.
    if (randomInt(5) > 0)
      return isText && randomInt(4) > 0
        ? replaceToken(bytes, offset, randomInt)
        : overwriteNumber(bytes, offset, randomInt);
    // An index past the end selects no input, so that the splice only deletes.
    const other = corpus[randomInt(corpus.length + 1)] ?? EMPTY;
    const from = randomInt(other.length);
    return splice(bytes, offset, offset + randomInt(16), other.subarray(from, from + randomInt(32)));
  };
  return randomInt(4) === 0 ? mutateOnce(mutateOnce(input)) : mutateOnce(input);
}

/**
 * Overwrites 1, 2 or 4 aligned bytes with a little-endian number: a small one, a power of two, or one less than a power
 * of two.
 */
function overwriteNumber(input: Buffer, offset: number, randomInt: RandomInt): Buffer {
  const bytes = Buffer.from(input);
  const width = 1 << randomInt(3);
  const number = randomInt(2) === 0 ? randomInt(16 << randomInt(5)) : 2 ** randomInt(8 * width + 1) - randomInt(2);
  for (let i = 0; i < width; i++) bytes[offset - (offset % width) + i] = number >>> (8 * i);
  return bytes;
}

/** Replaces a token after `offset` with a dictionary word, or sometimes inserts the word at `offset`. */
function replaceToken(input: Buffer, offset: number, randomInt: RandomInt): Buffer {
  const text = input.toString('latin1');
  // Usually starts after the next colon, to hit a JSON value.
  TOKEN.lastIndex = randomInt(3) === 0 ? offset : text.indexOf(':', offset) + 1 || offset;
  const token = randomInt(4) === 0 ? null : TOKEN.exec(text);
  const from = token?.index ?? offset;
  return splice(input, from, from + (token?.[0].length ?? 0), DICTIONARY[randomInt(DICTIONARY.length)] ?? EMPTY);
}

/** Returns a copy of `input` in which the bytes in [from, to) are replaced. */
function splice(input: Buffer, from: number, to: number, replacement: Buffer): Buffer {
  const bytes = Buffer.allocUnsafe(input.length + replacement.length);
  bytes.set(input);
  bytes.copyWithin(from + replacement.length, to, input.length).set(replacement, from);
  return bytes.subarray(0, bytes.length - Math.min(to, input.length) + from);
}

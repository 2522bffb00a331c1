// Small mutations of an input: boundary values for binary input, and token substitutions for text.
import { seededRandom } from '../../ts/base/random.js';

type Below = (bound: number) => number;

const WORDS = [
  ...'null true [] {} [null] [{}] "" "x" "\\ud800" "__proto__" constructor {"toString":0} {"base64":"/w=="}'.split(' '),
  ...'0 -0 -1 1.5 1e999 65536 2147483648 4294967296 9007199254740993'.split(' '),
  ...'% %00 %ff + = & , : ~ . * \\ " \' [ ] \r\n \n \0 \xff \xc3\xa9'.split(' '),
  ' ',
  '',
].map((word) => Buffer.from(word, 'latin1'));
const TOKEN = /"[^"]*"|\[[^[\]]*\]|\{[^{}]*\}|-?\w+/g;
const NOTHING = Buffer.alloc(0);

/**
 * Returns a mutated copy of `input`.
 *
 * @param seed - Determines the mutation.
 * @param corpus - Other inputs, from which bytes may be spliced in.
 */
export function edited(input: Buffer, edit: number, others: readonly Buffer[], isText: boolean): Buffer {
  const random = seededRandom(edit);
  const below: Below = (bound) => Math.floor(random() * bound);
  const once = (bytes: Buffer): Buffer => {
    const at = below(bytes.length + 1);
    if (below(5) > 0) return isText && below(4) > 0 ? withWord(bytes, at, below) : withNumber(bytes, at, below);
    const other = others[below(others.length + 1)] ?? NOTHING;
    const from = below(other.length);
    return spliced(bytes, at, at + below(16), other.subarray(from, from + below(32)));
  };
  return below(4) === 0 ? once(once(input)) : once(input);
}

function withNumber(input: Buffer, at: number, below: Below): Buffer {
  const bytes = Buffer.from(input);
  const width = 1 << below(3);
  const number = below(2) === 0 ? below(16 << below(5)) : 2 ** below(8 * width + 1) - below(2);
  for (let i = 0; i < width; i++) bytes[at - (at % width) + i] = number >>> (8 * i);
  return bytes;
}

function withWord(input: Buffer, at: number, below: Below): Buffer {
  const text = input.toString('latin1');
  TOKEN.lastIndex = below(3) === 0 ? at : text.indexOf(':', at) + 1 || at; // Usually picks a JSON value.
  const token = below(4) === 0 ? null : TOKEN.exec(text);
  const from = token?.index ?? at;
  return spliced(input, from, from + (token?.[0].length ?? 0), WORDS[below(WORDS.length)] ?? NOTHING);
}

function spliced(input: Buffer, from: number, to: number, piece: Buffer): Buffer {
  const bytes = Buffer.allocUnsafe(input.length + piece.length);
  bytes.set(input);
  bytes.copyWithin(from + piece.length, to, input.length).set(piece, from);
  return bytes.subarray(0, bytes.length - Math.min(to, input.length) + from);
}

// Splits the bytes of a connection into requests.
//
// redis-parser does the decoding, but it was designed for replies and trusts every length and nesting depth. It is
// therefore given only complete requests whose lengths were validated here. Inline commands, as typed in telnet, are
// parsed here.

import Parser from 'redis-parser';
import { fromLatin1 } from '../base/bytes.js';
import { KiB, LIMITS, MiB } from '../base/limits.js';
import { refuse } from './replies.js';

/** A command name and its arguments. An empty array stands for a request that was skipped because it was too large. */
export type Words = readonly Buffer[];

export const REQUEST_BYTES_MAX = LIMITS.batchBytesMax;
/** The largest lengths that Redis accepts. Larger ones are protocol errors. */
const WORDS_MAX = 2 ** 31 - 1;
const WORD_BYTES_MAX = 512 * MiB;
const LINE_BYTES_MAX = 64 * KiB;
const DIGITS_MAX = 11;
const [STAR, DOLLAR, MINUS, ZERO, CR, LF] = [42, 36, 45, 48, 13, 10];
const NOTHING = Buffer.alloc(0);

export class RequestReader {
  readonly #parser: Parser;
  /**
   * The received bytes, followed in memory by `#spareCapacity` unused ones. They are never overwritten, because parsed
   * arguments point into them.
   */
  #bytes: Buffer = NOTHING;
  #room = 0;
  /**
   * The offsets at which the current request starts, and up to which it is validated. The latter may lie beyond the
   * received bytes.
   */
  #start = 0;
  #at = 0;
  /** The arguments of the current request that are not yet validated. Undefined until its header line has been read. */
  #wordsLeft: number | undefined;
  #isTooLarge = false;
  #words: Words = [];

  constructor() {
    this.#parser = new Parser({
      returnBuffers: true,
      returnReply: (words: Words) => {
        this.#words = words;
      },
      returnError: (error) => broken(error.message),
    });
  }

  get heldBytes(): number {
    return this.#bytes.length + this.#room;
  }

  take(chunk: Buffer): void {
    const from = Math.min(this.#isTooLarge ? this.#at : this.#start, this.#bytes.length);
    const kept = this.#bytes.length - from;
    const length = kept + chunk.length;
    if (kept === 0) {
      [this.#bytes, this.#room] = [chunk, 0];
    } else if (chunk.length <= this.#room) {
      this.#bytes = Buffer.from(this.#bytes.buffer, this.#bytes.byteOffset + from, length);
      this.#room -= chunk.copy(this.#bytes, kept);
    } else {
      this.#bytes = Buffer.concat([this.#bytes.subarray(from), chunk], length + kept).subarray(0, length);
      this.#room = kept;
    }
    this.#start -= from;
    this.#at -= from;
  }

  /**
   * Returns the next request, or undefined if it is not yet complete.
   *
   * @throws RedisError on a protocol violation, after which the reader is unusable.
   */
  next(): Words | undefined {
    while (this.#wordsLeft === undefined) {
      if (this.#start === this.#bytes.length) {
        this.take(NOTHING);
        return undefined;
      }
      if (this.#bytes[this.#start] !== STAR) {
        const words = this.#inline();
        if (words?.length !== 0) return words;
        continue;
      }
      const count = this.#length('multibulk', -WORDS_MAX, WORDS_MAX);
      if (count === undefined) return undefined;
      if (count > 0) this.#wordsLeft = count;
      else this.#start = this.#at;
    }
    for (; this.#wordsLeft > 0; this.#wordsLeft--) {
      if (this.#at >= this.#bytes.length) return undefined;
      if (this.#bytes[this.#at] !== DOLLAR)
        broken(`expected '$', got '${this.#bytes.toString('latin1', this.#at, this.#at + 1)}'`);
      const length = this.#length('bulk', 0, WORD_BYTES_MAX);
      if (length === undefined) return undefined;
      this.#at += length + 2;
      this.#isTooLarge ||= this.#at - this.#start > REQUEST_BYTES_MAX;
    }
    return this.#at > this.#bytes.length ? undefined : this.#decode();
  }

  #decode(): Words {
    if (!this.#isTooLarge) this.#parser.execute(this.#bytes.subarray(this.#start, this.#at));
    const words = this.#words;
    this.#words = [];
    this.#start = this.#at;
    this.#wordsLeft = undefined;
    this.#isTooLarge = false;
    return words;
  }

  /** Consumes a line such as `*3` or `$5` and returns its number. Returns undefined if the line is incomplete. */
  #length(what: string, least: number, most: number): number | undefined {
    const bytes = this.#bytes;
    const isNegative = least < 0 && bytes[this.#at + 1] === MINUS;
    const first = this.#at + (isNegative ? 2 : 1);
    let number = 0;
    for (let at = first; at + 1 < bytes.length; at++) {
      if (at > first && bytes[at] === CR && bytes[at + 1] === LF) {
        this.#at = at + 2;
        return isNegative ? -number : number;
      }
      const digit = (bytes[at] ?? 0) - ZERO;
      number = 10 * number + digit;
      if (digit < 0 || digit > 9 || number > most || at - first > DIGITS_MAX) broken(`invalid ${what} length`);
    }
    return undefined;
  }

  #inline(): Words | undefined {
    const end = this.#bytes.indexOf(LF, this.#at);
    this.#at = end < 0 ? this.#bytes.length : end + 1;
    if (this.#at - this.#start > LINE_BYTES_MAX) broken('too big inline request');
    if (end < 0) return undefined;
    const line = this.#bytes.toString('latin1', this.#start, end);
    this.#start = this.#at;
    if (line.length === 0) return [];
    // Reject HTTP, because a web page could make a browser send Redis commands in the body of a request.
    if (/^(post|host:) /i.test(line)) broken('this port speaks the Redis protocol, not HTTP');
    return Array.from(line.matchAll(WORD), unquoted).map(fromLatin1);
  }
}

const WORD = /(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)')(?![^ \t\r])|[^ \t\r]+/g;
const ESCAPES: Readonly<Record<string, string>> = { n: '\n', r: '\r', t: '\t', b: '\b', a: '\x07' };

function unquoted([word, double, single]: RegExpMatchArray): string {
  if (single !== undefined) return single.replaceAll("\\'", "'");
  if (double === undefined) return /^["']/.test(word) ? broken('unbalanced quotes in request') : word;
  return double.replaceAll(/\\(x[\da-fA-F]{2}|.)/g, (_, sign: string) =>
    sign.length > 1 ? String.fromCharCode(Number(`0${sign}`)) : (ESCAPES[sign] ?? sign),
  );
}

function broken(why: string): never {
  return refuse(`ERR Protocol error: ${why}`);
}

/** Estimates the memory that the arguments occupy. */
export function weightOf(words: Words): number {
  let bytes = 0;
  for (const word of words) bytes += 128 + word.length;
  return bytes;
}

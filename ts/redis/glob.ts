// Glob patterns for KEYS, SCAN and PSUBSCRIBE: `*`, `?`, `[a-c]`, `[^a]` and `\`. Scripts use
// native/core/src/redis/glob.rs instead.
import { LIMITS } from '../base/limits.js';
import { refuse } from './replies.js';

/**
 * Limits the pattern's length from its first star on, because backtracking may compare that part with every byte of a
 * key.
 */
const SEARCHED_BYTES_MAX = 256;

/** Returns `pattern`. @throws RedisError if it is too long. */
export function demandPattern(pattern: string): string {
  const star = pattern.indexOf('*');
  if (pattern.length <= LIMITS.keyBytesMax && (star < 0 || pattern.length - star <= SEARCHED_BYTES_MAX)) return pattern;
  return refuse(
    `ERR a pattern may have at most ${LIMITS.keyBytesMax} bytes, and at most ${SEARCHED_BYTES_MAX} from its first * on`,
  );
}

/** Returns the part before the first special character, which is a prefix of every match. */
export function prefixOf(pattern: string): string {
  return pattern.slice(0, pattern.search(/[*?[\\]|$/));
}

/** Backtracks only to the most recent star, so the time is at most the product of both lengths. */
export function matches(pattern: string, text: string): boolean {
  let [place, behindStar, tried] = [0, -1, 0];
  for (let at = 0; at < text.length; ) {
    if (pattern[place] === '*') {
      behindStar = ++place;
      tried = at;
      if (place === pattern.length) return true;
      continue;
    }
    place = step(pattern, place, text.charAt(at++));
    if (place >= 0) continue;
    if (behindStar < 0) return false;
    place = behindStar;
    at = ++tried;
  }
  while (pattern[place] === '*') place++;
  return place >= pattern.length;
}

/**
 * Matches one pattern item (a literal, `?` or a class) against `byte`. Returns the index after the item, or -1 on a
 * mismatch.
 */
function step(pattern: string, place: number, byte: string): number {
  const plain = (at: number): number => (pattern[at] === '\\' && at + 1 < pattern.length ? at + 1 : at);
  if (pattern[place] === '?') return place + 1;
  if (pattern[place] !== '[') return pattern[plain(place)] === byte ? plain(place) + 1 : -1;
  const isWanted = pattern[place + 1] !== '^';
  let [at, isIn] = [place + (isWanted ? 1 : 2), false];
  while (at < pattern.length && pattern[at] !== ']') {
    const from = plain(at);
    const to = from === at && pattern[at + 1] === '-' && at + 2 < pattern.length ? at + 2 : from;
    const [a, b] = [pattern.charAt(from), pattern.charAt(to)];
    isIn ||= (a <= byte && byte <= b) || (b <= byte && byte <= a);
    at = to + 1;
  }
  return isIn === isWanted ? at + 1 : -1;
}

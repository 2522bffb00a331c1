// The patterns of KEYS, SCAN and PSUBSCRIBE: `*`, `?`, `[a-c]`, `[^a]` and `\`. Scripts use native/core/src/redis/glob.rs.
import { LIMITS } from '../base/limits.js';
import { refuse } from './replies.js';

/** Behind the first star: each of them may be compared with each byte of a key. */
const SEARCHED_BYTES_MAX = 256;

/** @throws RedisError */
export function demandPattern(pattern: string): string {
  const star = pattern.indexOf('*');
  if (pattern.length <= LIMITS.keyBytesMax && (star < 0 || pattern.length - star <= SEARCHED_BYTES_MAX)) return pattern;
  return refuse(
    `ERR a pattern has at most ${LIMITS.keyBytesMax} bytes, ${SEARCHED_BYTES_MAX} of them from its first * on`,
  );
}

/** What all its matches begin with. */
export function prefixOf(pattern: string): string {
  return pattern.slice(0, pattern.search(/[*?[\\]|$/));
}

/** Only the last star is ever tried again. */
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

/** The place behind the item, if that takes the byte; else -1. */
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

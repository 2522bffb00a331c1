// Calls that need several keys at one moment: only within one shard.
import { isUtf8 } from 'node:buffer';
import type { Bytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import type { Shard, Shards } from './shards.js';

const SHOWN_MAX = 40;

/** @param what - names the call in the message. @throws ERAFT_CROSS_SHARD */
export function shardOfAll(shards: Shards, keys: readonly Bytes[], what: string): Shard {
  if (shards.only !== undefined) return shards.only;
  const first = keys[0] ?? '';
  const shard = shards.of(first);
  for (let i = 1; i < keys.length; i++) {
    const key = keys[i] ?? '';
    if (shards.of(key).group !== shard.group) throw crossShard(what, `${shown(first)} and ${shown(key)} are in two`);
  }
  return shard;
}

/** @param where - the keys that are apart */
export function crossShard(what: string, where: string): EraftError {
  return new EraftError(
    'ERAFT_CROSS_SHARD',
    `${what} needs all its keys at one moment, which works within one shard alone: ${where}. ` +
      'Choose keys that are in one shard; or make single calls, which are not atomic together',
  );
}

/** A key for people: text where it is text. */
export function shown(key: Bytes): string {
  const bytes = Buffer.from(key);
  if (!isUtf8(bytes)) return `0x${bytes.toString('hex', 0, SHOWN_MAX / 2)}${bytes.length > SHOWN_MAX / 2 ? '…' : ''}`;
  const text = bytes.toString();
  return text.length > SHOWN_MAX ? `${JSON.stringify(text.slice(0, SHOWN_MAX))}…` : JSON.stringify(text);
}

// Divides the store of a local cluster into shards.
import { Client } from '../../client/client.js';

const PATIENCE_MS = 60_000;
const SYMBOLS = 36;

/**
 * Where to split a store whose keys are not known yet: into `shards` ranges, even for keys that begin with digits and small letters, as
 * names, paths, numbers and hexadecimal ids do. Divided by all printable characters, more than half of the shards would stay empty.
 *
 * @returns for 4: 9, i, r. With more than 36 shards, of two characters each
 */
export function splitPoints(shards: number): string[] {
  const length = shards <= SYMBOLS ? 1 : 2;
  return Array.from({ length: shards - 1 }, (_, i) =>
    Math.floor(((i + 1) * SYMBOLS ** length) / shards)
      .toString(SYMBOLS)
      .padStart(length, '0'),
  );
}

/** Does nothing to a store that was split before: shards are never joined, so it could only get more than that. @returns how many it has */
export async function splitStore(endpoints: readonly string[], count: number, token?: string): Promise<number> {
  const client = await Client.connect(endpoints, { timeoutMs: PATIENCE_MS, token });
  try {
    let { shards } = await client.cluster.shards();
    if (shards.length === 1) for (const key of splitPoints(count)) ({ shards } = await client.cluster.split(key));
    return shards.length;
  } finally {
    await client.close({ timeoutMs: 1 });
  }
}

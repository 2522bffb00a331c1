// Accounts in several shards. Money only moves between them, so their sum is 0 at every moment.
import type { KeyValue } from '../../ts/client/key-value.js';
import type { Chance } from '../../ts/simulation/chance.js';

export type Text = KeyValue<string, string>;

/** Each may begin a shard. */
export const PLACES = [...'abcdefghij'];
export const ACCOUNTS = PLACES.map((place) => `${place}/account`);

/** @param tally - a key that counts the transfers */
export async function transfer(kv: Text, chance: Chance, tally: string): Promise<void> {
  const [from = '', to = ''] = chance.shuffled(ACCOUNTS);
  const amount = 1 + chance.below(1_000);
  await kv.transact([
    { increment: from, by: -amount },
    { increment: to, by: amount },
    { increment: tally, by: 1 },
  ]);
}

export async function sumByGetMany(kv: Text): Promise<number> {
  return (await kv.getMany(ACCOUNTS)).reduce((sum, entry) => sum + Number(entry?.value ?? 0), 0);
}

export async function sumByScan(kv: Text): Promise<number> {
  let sum = 0;
  for await (const { key, value } of kv.scan({ snapshot: true })) if (ACCOUNTS.includes(key)) sum += Number(value);
  return sum;
}

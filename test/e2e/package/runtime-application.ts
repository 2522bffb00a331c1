// An application that runtimes.test.ts copies into a project and runs on each runtime. It therefore imports only the
// installed package. Its arguments are the name of a scenario and the scenario's input as JSON. Only one
// scenario calls `process.exit`, so a handle that is left open makes the others hang.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { connect } from 'node:net';
import { Store, type TlsOptions } from 'eraft';
import { Client, type ClientTlsOptions } from 'eraft/client';

export interface ScenarioInput {
  readonly addresses?: readonly string[];
  readonly nodeTls?: readonly TlsOptions[] | undefined;
  readonly clientTls?: ClientTlsOptions | undefined;
}

const timeoutMs = 60_000;
const ANY_PORT = '127.0.0.1:0';
const LARGE_VALUE = '0123456789'.repeat(100_000);

/** Uses each kind of call, and adds 1 to the key `count`. */
async function exercise(handle: Store | Client): Promise<void> {
  const kv = handle.as('utf8', 'utf8');
  await kv.put('large', LARGE_VALUE);
  assert.ok((await kv.get('large')) === LARGE_VALUE);

  await using lock = await kv.lock('lock', { ttlMs: timeoutMs });
  assert.equal((await kv.holder('lock'))?.token, lock.token);

  let count: string | undefined;
  for await (const change of kv.watch({ key: 'count', initial: true })) {
    if (change.type === 'put' && change.value === count) break;
    if (change.type !== 'ready' || count !== undefined) continue;
    count = await kv.transaction(async (tx) => {
      const next = String(Number((await tx.get('count')) ?? 0) + 1);
      tx.put('count', next);
      return next;
    });
  }
  assert.equal((await kv.scan({ prefix: 'count' }).page()).entries[0]?.value, count);
}

async function exerciseListeners(store: Store): Promise<void> {
  await using server = await store.serve({ listen: ANY_PORT, redisListen: ANY_PORT });
  await using client = await Client.connect(server.address, { timeoutMs });
  await exercise(client);
  assert.ok((await (await fetch(`http://${server.address}/v1/kv/large`)).text()) === LARGE_VALUE);
  assert.match(await (await fetch(`http://${server.address}/metrics`)).text(), /^eraft_/m);
  const redis = connect(Number(server.redisAddress?.split(':')[1]), '127.0.0.1');
  redis.write(`EVAL "return redis.call('STRLEN', KEYS[1])" 1 large\r\n`);
  assert.equal(String(await once(redis, 'data')), `:${LARGE_VALUE.length}\r\n`);
  redis.destroy();
}

const SCENARIOS = {
  /** Returns the key `count`, after four calls of `exercise`. Leaves a backup in backup.snap. */
  async embedded() {
    for (const thread of ['caller', 'worker'] as const) {
      await using store = await Store.open({ dir: 'data', thread, timeoutMs });
      await exercise(store);
      await exerciseListeners(store);
    }
    // These stay open, because idle stores must let the process exit.
    const owner = await Store.open({ dir: 'data', shared: true, timeoutMs });
    const other = await Store.open({ dir: 'data', shared: true, thread: 'caller', timeoutMs });
    await writeFile('backup.snap', owner.backup());
    return await other.as('utf8', 'utf8').get('count');
  },

  async exitWhileClosing() {
    const store = await Store.open({ dir: 'closing', thread: 'worker', timeoutMs });
    await store.put('large', LARGE_VALUE);
    void store.close();
    setTimeout(() => process.exit(0), 3); // lets the worker start its flush
    return null;
  },

  /** Returns the key `count`, after two calls of `exercise`. */
  async cluster({ addresses = [], nodeTls, clientTls }: ScenarioInput) {
    const peers = Object.fromEntries(addresses.map((address, i) => [i + 1, address]));
    const stores = await Promise.all(
      addresses.map((_, i) =>
        Store.open({ dir: `node-${i}`, id: i + 1, peers, tls: nodeTls?.[i], thread: 'worker', timeoutMs }),
      ),
    );
    const endpoints = await Promise.all(stores.map(async (store) => (await store.serve({ listen: ANY_PORT })).address));
    const client = await Client.connect(endpoints, { tls: clientTls, timeoutMs });
    await exercise(client);
    await (stores.find(({ role }) => role === 'leader') ?? stores[0])?.close();
    await exercise(client);
    const count = await client.as('utf8', 'utf8').get('count');
    await client.close();
    await Promise.all(stores.map((store) => store.close()));
    return count;
  },

  /** Returns the error code of a connection to each address. */
  connect: ({ addresses = [], clientTls }: ScenarioInput) =>
    Promise.all(addresses.map((address) => errorCodeOf(Client.connect(address, { tls: clientTls, timeoutMs })))),

  /** Returns the error codes of the two ways to listen with TLS. */
  async listen({ nodeTls: [tls] = [] }: ScenarioInput) {
    await using store = await Store.open({ dir: 'plain', timeoutMs });
    return [
      await errorCodeOf(Store.open({ dir: 'tls', peerListen: ANY_PORT, tls })),
      await errorCodeOf(store.serve({ listen: ANY_PORT, tls })),
    ];
  },
};

export type Scenario = keyof typeof SCENARIOS;

function errorCodeOf(opening: Promise<{ close(): Promise<void> }>): Promise<unknown> {
  return opening.then(
    (opened) => opened.close(),
    (error) => error.code,
  );
}

const [scenario, input = '{}'] = process.argv.slice(2);
const result = await SCENARIOS[scenario as Scenario](JSON.parse(input));
process.stdout.write(`${JSON.stringify(result)}\n`);

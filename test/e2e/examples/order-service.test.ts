// Runs two processes of examples/order-service on three real nodes with four shards, and kills leaders under load.
import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { get, type IncomingMessage } from 'node:http';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { ProcessCluster } from '../../support/process-cluster.js';
import { ROOT } from '../../support/sources.js';
import { Program } from './program.js';

interface Order {
  readonly id: string;
  readonly customer: string;
  readonly items: Record<string, number>;
}

// One name is a prefix of the other, which the index must tell apart.
const CUSTOMERS = ['ada', 'adam'];
const STOCK = { cup: 100_000, tea: 100_000, urn: 7 };
/** The first key of each shard but the first. */
const SPLIT_KEYS = ['orders/', 'stock/', 'stock/t'];

const sorted = (orders: readonly Order[]): Order[] => orders.toSorted((a, b) => a.id.localeCompare(b.id));

/**
 * Sends a GET, or a PUT of `body`, until the status is not 503. Each attempt reverses `urls` in place, so that attempts
 * alternate between the two servers, also across calls.
 */
async function request(urls: string[], path: string, body?: object): Promise<{ status: number; json: unknown }> {
  const init = body && { method: 'PUT', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) };
  for (let attempt = 1; ; attempt++) {
    const response = await fetch(`${urls.reverse()[0]}${path}`, init);
    const json = await response.json();
    if (response.status !== 503) return { status: response.status, json };
    assert.ok(attempt < 20, JSON.stringify(json));
  }
}

async function listOrders(urls: string[], customer: string, query = ''): Promise<Order[]> {
  const { json } = await request(urls, `/customers/${customer}/orders${query}`);
  const { orders, cursor } = json as { orders: Order[]; cursor?: string };
  assert.ok(orders.length <= 10);
  return cursor === undefined ? orders : [...orders, ...(await listOrders(urls, customer, `?cursor=${cursor}`))];
}

/** Reads the feed up to and including the first event for which `isLast` holds. */
async function readFeed(url: string, lastId: string | undefined, isLast: (orders: Order[]) => boolean) {
  const headers = lastId === undefined ? {} : { 'last-event-id': lastId };
  const [input] = (await once(get(`${url}/feed`, { headers }), 'response')) as [IncomingMessage];
  const feed = { lastId, orders: [] as Order[] };
  for await (const line of createInterface({ input }).on('error', () => undefined)) {
    if (line.startsWith('id: ')) feed.lastId = line.slice('id: '.length);
    if (!line.startsWith('data: ')) continue;
    feed.orders.push(...JSON.parse(line.slice('data: '.length)));
    if (isLast(feed.orders)) break;
  }
  input.destroy();
  return feed;
}

/**
 * Places orders concurrently while `faults` runs, and returns those that were accepted. `progress` waits until some
 * more orders have been answered.
 */
async function placeOrdersDuring(
  urls: string[],
  faults: (progress: () => Promise<void>) => Promise<void>,
): Promise<Order[]> {
  const accepted: Order[] = [];
  const events = new EventEmitter();
  let count = 0;
  let isStopped = false;
  const shop = async (customer: string): Promise<void> => {
    while (!isStopped) {
      const wantsUrn = ++count % 3 === 0;
      const order = { id: `${count}`, customer, items: wantsUrn ? { cup: 1, urn: 1 } : { cup: 1, tea: 2 } };
      const { status, json } = await request(urls, `/orders/${order.id}`, order);
      if (status === 200) accepted.push(order);
      else assert.deepEqual([status, json, wantsUrn], [409, { error: 'out of stock' }, true]);
      events.emit('answer');
    }
  };
  const progress = async (): Promise<void> => {
    for (let i = 0; i < 15; i++) await once(events, 'answer');
  };
  const stop = (): void => {
    isStopped = true;
  };
  await Promise.all([...[...CUSTOMERS, ...CUSTOMERS].map(shop), faults(progress).finally(stop)]);
  return accepted;
}

test('order service: stock, orders, index and feed agree after leaders are killed under load', async (t) => {
  const cluster = await ProcessCluster.start();
  t.after(() => cluster.stop());
  const client = await cluster.client(cluster.endpoints, { timeoutMs: 60_000 });
  for (const key of SPLIT_KEYS) await client.cluster.split(key);
  const startServer = (): Promise<string> => {
    const env = { ERAFT_ENDPOINTS: cluster.endpoints.join(), PORT: '0' };
    const program = new Program([join(ROOT, 'examples/order-service/main.mjs')], env);
    t.after(() => program.child.kill('SIGKILL'));
    return program.nextLine();
  };
  const urls = await Promise.all([startServer(), startServer()]);
  assert.deepEqual((await request(urls, '/stock', STOCK)).json, { count: 3 });
  const last = { id: 'last', customer: 'ada', items: { tea: 1 } };
  const { lastId } = await readFeed(urls[0], undefined, () => true);
  const feed = readFeed(urls[1], lastId, (orders) => orders.at(-1)?.id === last.id);

  const accepted = await placeOrdersDuring(urls, async (progress) => {
    const { shards } = await client.cluster.shards();
    // Node 1 dies as the leader of the orders, and node 3 as the leader of the shard that coordinates the commits.
    for (const { node, start } of [
      { node: 1, start: 'orders/' },
      { node: 3, start: 'stock/t' },
    ]) {
      await client.cluster.lead(node, { shard: shards[1 + SPLIT_KEYS.indexOf(start)]?.id as number });
      await progress();
      await cluster.kill(node);
      await progress();
      await cluster.start(node);
    }
  });

  // Repeated and invalid requests change nothing.
  for (const [items, status] of [
    [last.items, 200],
    [last.items, 200],
    [{ tea: 2 }, 409],
    [{ tea: -1 }, 400],
  ] as const)
    assert.equal((await request(urls, '/orders/last', { ...last, items })).status, status);
  accepted.push(last);
  assert.equal((await request(urls, '/customers/ada/orders?cursor=x')).status, 400);
  assert.equal((await fetch(`${urls[0]}/feed`, { headers: { 'last-event-id': 'x' } })).status, 400);

  const kv = client.as('utf8', 'json');
  for (const [product, initial] of Object.entries(STOCK))
    assert.equal(
      await kv.get(`stock/${product}`),
      accepted.reduce((left, { items }) => left - (items[product] ?? 0), initial),
    );
  assert.equal(await kv.get('stock/urn'), 0);
  const stored: Order[] = [];
  for await (const { value } of kv.scan({ prefix: 'orders/' })) stored.push(value as Order);
  assert.deepEqual(sorted(stored), sorted(accepted));
  for (const name of CUSTOMERS)
    assert.deepEqual(
      sorted(await listOrders(urls, name)),
      sorted(accepted.filter(({ customer }) => customer === name)),
    );
  assert.deepEqual(sorted((await feed).orders), sorted(accepted));
});

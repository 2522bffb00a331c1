// Clients and replicas of a test that talk over real sockets.
import { after, afterEach } from 'node:test';
import { Client, type ClientOptions } from '../../ts/client/client.js';
import { Model } from '../support/client/model.js';
import { FakeReplica } from './fake-replica.js';

/** What a test has opened: closed when it ends, the newest first. */
export const open: { close(): Promise<unknown> }[] = [];

// An idle client does not keep a process alive, and some tests wait for one.
const awake = setInterval(() => undefined, 1_000);
after(() => clearInterval(awake));

afterEach(async () => {
  for (const thing of open.splice(0).reverse()) await thing.close();
});

export async function replica(id = 1, model = new Model()): Promise<FakeReplica> {
  const server = await FakeReplica.listen(id, model);
  open.push(server);
  return server;
}

export async function connect(endpoints: string | string[], options: ClientOptions = {}): Promise<Client> {
  const client = await Client.connect(endpoints, options);
  open.push({ close: () => client.close({ timeoutMs: 1 }) });
  return client;
}

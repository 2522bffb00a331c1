// Starts fake nodes and clients on real sockets, and closes them after each test.
import { after, afterEach } from 'node:test';
import { Client, type ClientOptions } from '../../ts/client/client.js';
import { Model } from '../support/client/model.js';
import { FakeReplica } from './fake-replica.js';

/** Resources that are closed after the current test, in reverse order. */
export const open: { close(): Promise<unknown> }[] = [];

// An idle client does not keep the process alive, but some tests wait for an event from an idle client.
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

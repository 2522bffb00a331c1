// Starts fake nodes and clients on real sockets, and closes them after each test.
import { after, afterEach } from 'node:test';
import { Client, type ClientOptions } from '../../../ts/client/client.js';
import { FakeNode } from '../../support/client/fake-node.js';
import { GroupModel } from '../../support/client/model.js';

/** Resources that are closed after the current test, in reverse order. */
export const toClose: { close(): Promise<unknown> }[] = [];

// An idle client does not keep the process alive, but some tests wait for an event from an idle client.
const keepAlive = setInterval(() => undefined, 1_000);
after(() => clearInterval(keepAlive));

afterEach(async () => {
  for (const resource of toClose.splice(0).reverse()) await resource.close();
});

export async function startFakeNode(id = 1, model = new GroupModel()): Promise<FakeNode> {
  const node = await FakeNode.listen(id, model);
  toClose.push(node);
  return node;
}

export async function connect(endpoints: string | string[], options: ClientOptions = {}): Promise<Client> {
  const client = await Client.connect(endpoints, options);
  toClose.push({ close: () => client.close({ timeoutMs: 1 }) });
  return client;
}

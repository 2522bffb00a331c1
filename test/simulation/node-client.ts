// Clients that use one listener of one node, and never move to another node. They show what that node itself does,
// which a client that fails over would hide.

import type { Random } from '../../ts/base/clock.js';
import { EraftError } from '../../ts/base/errors.js';
import { Client } from '../../ts/client/client.js';
import type { Dial } from '../../ts/client/transport/node-socket.js';
import type { ClientNetwork, ClientProcess } from './client-network.js';
import { sendOnce } from './http-client.js';
import { buildRequest, errorOfResponse, pathOf } from './http-requests.js';
import { clientAddressOf, type SimulatedNode } from './node.js';
import { RedisClient, type RedisCommand } from './redis-client.js';

/** The ways to reach a node. A `Redis script` does not declare its key. `embedded` bypasses access control. */
export type Listener = 'WebSocket' | 'HTTP' | 'Redis' | 'Redis script' | 'embedded';

/** Both calls reject with an `EraftError` if they fail or time out. */
export interface NodeClient {
  read(key: string): Promise<unknown>;
  write(key: string): Promise<unknown>;
  close(): void;
}

export interface NodeClientOptions {
  readonly network: ClientNetwork;
  readonly client: ClientProcess;
  readonly random: Random;
  readonly node: SimulatedNode;
  readonly token: string;
  readonly timeoutMs: number;
}

const VALUE = 'x';

export function createNodeClient(listener: Listener, options: NodeClientOptions): NodeClient {
  switch (listener) {
    case 'WebSocket':
      return webSocketClient(options);
    case 'HTTP':
      return httpClient(options);
    case 'Redis':
      return redisClient(options, (command) => command);
    case 'Redis script':
      return redisClient(options, (command) => ['EVAL', 'return redis.call(unpack(ARGV))', '0', ...command]);
    case 'embedded':
      return embeddedClient(options);
  }
}

/** Connects the real client to one node. Its attempts to reach the leaders directly get no response. */
export function connectToNode({ network, client, random, node, token, timeoutMs }: NodeClientOptions): Promise<Client> {
  const { id, clock } = client;
  const address = clientAddressOf(node.machineId);
  const ignore = (): void => undefined;
  const dial: Dial = (socketOptions, events) =>
    socketOptions.address === address
      ? network.dialerFor(id, clock)(socketOptions, events)
      : { send: ignore, ping: ignore, close: ignore, terminate: ignore };
  return Client.connect(address, { token, timeoutMs }, { clock, keepAliveClock: clock, random, dial });
}

function webSocketClient(options: NodeClientOptions): NodeClient {
  const connecting = connectToNode(options);
  return {
    read: async (key) => (await connecting).get(key),
    write: async (key) => (await connecting).put(key, VALUE),
    close: () =>
      void connecting.then(
        (client) => client.close({ timeoutMs: 1 }),
        () => undefined,
      ),
  };
}

function httpClient({ network, client, node, token, timeoutMs }: NodeClientOptions): NodeClient {
  const send = async (method: string, key: string, body: string): Promise<void> => {
    const request = buildRequest(method, pathOf(key), { timeout: timeoutMs }, body);
    const headers = { authorization: `Bearer ${token}` };
    const response = await sendOnce(
      network,
      client,
      clientAddressOf(node.machineId),
      { ...request, headers },
      timeoutMs,
    );
    if (response === null) throw new EraftError('ERAFT_OUTCOME_UNKNOWN', 'the request got no response');
    if (response.status >= 300 && response.status !== 404) throw errorOfResponse(response.body.toString());
  };
  return { read: (key) => send('GET', key, ''), write: (key) => send('PUT', key, VALUE), close: () => undefined };
}

function redisClient(options: NodeClientOptions, wrap: (command: RedisCommand) => RedisCommand): NodeClient {
  const client = new RedisClient({ ...options, address: clientAddressOf(options.node.machineId) });
  const send = async (command: RedisCommand): Promise<void> => {
    const [reply] = await client.send([wrap(command)]);
    if (reply instanceof EraftError) throw reply;
  };
  return { read: (key) => send(['GET', key]), write: (key) => send(['SET', key, VALUE]), close: () => client.close() };
}

function embeddedClient({ network, client, node, timeoutMs }: NodeClientOptions): NodeClient {
  const embedded = network.listenersOf(node)?.embedded;
  if (embedded === undefined) throw new Error(`node ${node.id} has not started`);
  // The call never settles if the node's process ends, so its own timeout is not enough.
  const withTimeout = (call: Promise<unknown>): Promise<unknown> =>
    new Promise((resolve, reject) => {
      call.then(resolve, reject);
      client.clock.after(2 * timeoutMs, () => reject(new EraftError('ERAFT_OUTCOME_UNKNOWN', 'the call did not end')));
    });
  return {
    read: (key) => withTimeout(embedded.get(key, { timeoutMs })),
    write: (key) => withTimeout(embedded.put(key, VALUE, { timeoutMs })),
    close: () => undefined,
  };
}

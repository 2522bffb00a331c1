// The kinds of client that one write can wake in large numbers.
import { connect, type Socket } from 'node:net';
import { Client } from '../../ts/client.js';
import { HOST } from './redis.js';

export interface Ports {
  readonly http: number;
  readonly redis: number;
}

export interface Receiver {
  /** Resolves when the whole value has arrived, and rejects if the connection ends first. */
  readonly received: Promise<unknown>;
  close(): unknown;
}

export interface FanOutKind {
  /** The Redis command to which the value is appended. */
  readonly write: readonly [command: string, ...args: string[]];
  /** Resolves once the receiver cannot miss the write. */
  open(ports: Ports, index: number, valueBytes: number): Promise<Receiver>;
}

function readBytes(socket: Socket, count: number): Promise<void> {
  return new Promise((resolve, reject) => {
    socket.on('data', () => socket.bytesRead >= count && resolve());
    socket.on('error', reject).on('close', () => reject(new Error('the receiver was disconnected')));
  });
}

/** The node confirms the request with its first bytes. */
function rawReceiver(port: keyof Ports, request: (index: number) => string): FanOutKind['open'] {
  return async (ports, index, valueBytes) => {
    const socket = connect(ports[port], HOST);
    socket.write(request(index));
    await readBytes(socket, 1);
    return { received: readBytes(socket, valueBytes), close: () => socket.destroy() };
  };
}

async function openWatch({ http }: Ports): Promise<Receiver> {
  const client = await Client.connect(`${HOST}:${http}`, { timeoutMs: 60_000, silenceMs: 60_000 });
  const batches = client.watch({ key: 'key' }).batches()[Symbol.asyncIterator]();
  await batches.next();
  const receive = async (): Promise<void> => {
    while ((await batches.next()).value.changes.length === 0);
  };
  return { received: receive(), close: () => client.close() };
}

const [SET, PUBLISH, XADD] = [
  ['set', 'key'],
  ['publish', 'channel'],
  ['xadd', 'stream', '*', 'field'],
] as const;

export const FAN_OUT_KINDS: Readonly<Record<string, FanOutKind>> = {
  'native watchers': { write: SET, open: openWatch },
  'HTTP watchers': {
    write: SET,
    open: rawReceiver('http', () => `GET /v1/watch?key=key HTTP/1.1\r\nHost: ${HOST}\r\n\r\n`),
  },
  'subscribers of a channel': { write: PUBLISH, open: rawReceiver('redis', () => 'SUBSCRIBE channel\r\n') },
  'subscribers of different patterns': {
    write: PUBLISH,
    open: rawReceiver('redis', (i) => `PSUBSCRIBE [c${i}]hannel\r\n`),
  },
  'readers of a stream': {
    write: XADD,
    open: rawReceiver('redis', () => 'PING\r\nXREAD BLOCK 0 STREAMS stream 0\r\n'),
  },
  'consumer groups': {
    write: XADD,
    open: rawReceiver(
      'redis',
      (i) => `XGROUP CREATE stream g${i} 0 MKSTREAM\r\nXREADGROUP GROUP g${i} c BLOCK 0 STREAMS stream >\r\n`,
    ),
  },
};

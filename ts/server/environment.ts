// The server's sources of time and randomness, and its listening sockets. The simulator replaces them, so that it can
// run the whole server in virtual time.
import { createServer } from 'node:net';
import { systemClock } from '../base/clock.js';
import { openBackend } from './backends/open-backend.js';
import type { RedisEnvironment } from './redis/server.js';

/** The server also passes this object to its in-process clients, which take their clocks and `random` from it. */
export interface ServerEnvironment extends RedisEnvironment {
  /** Runs `callback` before control returns to the event loop. */
  readonly defer: (callback: () => void) => void;
  /** Listens for HTTP and WebSocket clients. */
  readonly openBackend: typeof openBackend;
}

export const SYSTEM_ENVIRONMENT: ServerEnvironment = {
  clock: systemClock({ keepAlive: false }),
  keepAliveClock: systemClock({ keepAlive: true }),
  defer: queueMicrotask,
  unixMs: () => Date.now(),
  openBackend,
  createTcpServer: createServer,
};

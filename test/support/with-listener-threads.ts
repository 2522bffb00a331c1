// The test runner loads this file first if ERAFT_LISTENER_THREADS is set. Servers in the test's own thread then use that
// many listener threads, unless the test sets a number or simulates their environment. `eraft serve` reads the variable
// itself.
import { Server } from '../../ts/server/server.js';

const { listen } = Server;
Server.listen = (options = {}) => {
  const defaultThreads = options.environment === undefined ? Number(process.env.ERAFT_LISTENER_THREADS) : 0;
  return listen({ ...options, listenerThreads: options.listenerThreads ?? defaultThreads });
};

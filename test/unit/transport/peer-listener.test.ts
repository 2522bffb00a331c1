// Tests the peer listener while its address is not yet available.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Clock } from '../../../ts/base/clock.js';
import { SILENT_LOGGER } from '../../../ts/base/logger.js';
import { PeerListener } from '../../../ts/transport/peer-listener.js';
import type { TcpConnectionEvents } from '../../../ts/transport/tcp-connection.js';

test('retrying to bind an unavailable address does not leak event listeners', async () => {
  const warnings: string[] = [];
  const onWarning = ({ name }: Error): void => void warnings.push(name);
  process.on('warning', onWarning);
  let tries = 0;
  const done = new Promise<void>((resolve) => {
    const after = (_: number, run: () => void): { cancel(): void } => {
      tries += 1;
      setImmediate(tries < 20 ? run : resolve);
      return { cancel: () => undefined };
    };
    const clock: Clock = { now: () => 0, after, endOfTurn: setImmediate };
    // An address that is reserved for documentation (RFC 5737), and so is never local.
    const options = {
      listen: '203.0.113.1:4000',
      clock,
      logger: SILENT_LOGGER,
      keepAlive: false,
      events: {} as TcpConnectionEvents,
    };
    void new PeerListener({ ...options, onListenStatus: () => undefined }).open();
  });
  await done;
  process.off('warning', onWarning);
  assert.deepEqual([tries, warnings], [20, []]);
});

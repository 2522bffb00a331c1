// One write with a large value, for receivers that together need more memory than their pool has.
import assert from 'node:assert/strict';
import { Redis } from 'ioredis';
import { MiB } from '../../../ts/base/limits.js';
import { parseHostPort } from '../../../ts/transport/address.js';
import { FAN_OUT_KINDS } from '../../support/fan-out.js';
import { HOST } from '../../support/redis.js';
import { storeTest } from '../../support/stores.js';

const RECEIVERS = 150;
const VALUE = 'v'.repeat(1_000_000);

for (const [name, kind] of Object.entries(FAN_OUT_KINDS))
  storeTest(`a large value reaches all ${name}, and other requests do not wait for them`, async (open) => {
    const store = await open({ memoryBytes: 512 * MiB });
    await store.ready();
    const { address, redisAddress = '' } = await store.serve({ listen: `${HOST}:0`, redisListen: `${HOST}:0` });
    const ports = { http: parseHostPort(address).port, redis: parseHostPort(redisAddress).port };
    const receivers = await Promise.all(Array.from({ length: RECEIVERS }, (_, i) => kind.open(ports, i, VALUE.length)));
    const redis = new Redis(ports.redis, HOST);
    try {
      let receivedCount = 0;
      const deliveries = receivers.map(({ received }) => received.then(() => receivedCount++));
      const [command, ...args] = kind.write;
      const written = redis.call(command, ...args, VALUE);
      await Promise.race(deliveries);
      await store.scan({ prefix: 'other' }).page();
      // Subscribers share no queue with the scan, and may be faster than it.
      if (command !== 'publish') assert.ok(receivedCount < RECEIVERS - 20, `${receivedCount} went first`);
      await Promise.all([written, ...deliveries]);
    } finally {
      redis.disconnect();
      await Promise.all(receivers.map(({ close }) => close()));
    }
  });

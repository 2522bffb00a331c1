// Gives a simulated node's listeners the read path of a listener thread. Routes, barriers and the requests for them are
// delayed as between two threads.
import type { Clock, Random } from '../../ts/base/clock.js';
import type { KvService } from '../../ts/kv/service.js';
import { DirectReadQueue } from '../../ts/server/threads/direct-read-queue.js';
import type { Storage } from '../../ts/storage/index.js';
import { createReadSlots, DirectReads, publishRoutes } from '../../ts/threads/direct-reads.js';

const DELAY_MS_MAX = 3;

export function createDirectReadQueue(
  service: KvService,
  storage: Storage,
  clock: Clock,
  random: Random,
): DirectReadQueue {
  const later = (run: () => void) => clock.after(DELAY_MS_MAX * random() ** 4, run);
  const slots = createReadSlots();
  const reads = new DirectReads(slots);
  reads.use(storage);
  // The delay is constant, which keeps the routes in order.
  publishRoutes(service.readRoutes, slots, (routes, version) => clock.after(1, () => reads.setRoutes(routes, version)));
  return new DirectReadQueue({
    storage: reads,
    clock,
    send: (frame, requester) => service.handle(frame, requester),
    readBarrier: (group) =>
      new Promise((resolve) =>
        later(() => void service.readBarrier(group).then((barrier) => later(() => resolve(barrier)))),
      ),
    meterReads: (...args) => service.meterReads(...args),
  });
}

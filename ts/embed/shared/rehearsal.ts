// A process that may have to take over runs a replica in memory now and then, for a moment. Else a good part of its takeover would go
// into compiling code that it has never run, or that V8 has dropped as unused.
import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import type { Clock } from '../../base/clock.js';
import { MiB } from '../../base/limits.js';
import { LinkedKeyValue } from '../../client/linked-key-value.js';
import { LocalLink } from '../../client/local-link.js';
import { ReplicaNode } from '../../kv/replica.js';
import { forgetMemory, openStorage } from '../../storage/index.js';
import { FOLDER } from './socket-file.js';

/** Programs that only look in have ended by then. */
const FIRST_MS = 500;
const EVERY_MS = 60_000;

/** Returns how to stop it. */
export function keepRehearsing(dir: string, clock: Clock, isStandingBy: () => boolean): () => void {
  const run = (): void => {
    if (isStandingBy()) rehearse(dir).catch(() => undefined); // a takeover works without it
    timer = clock.after(EVERY_MS, run);
  };
  let timer = clock.after(FIRST_MS, run);
  return () => timer.cancel();
}

/** Touches no file. RocksDB makes its empty folder all the same, so that lies beside the socket. */
export async function rehearse(dir: string): Promise<void> {
  const memory = randomUUID();
  try {
    await using node = await ReplicaNode.open({
      dir: join(dir, FOLDER, 'rehearsal'),
      storage: { cacheBytes: MiB, memtableBytes: MiB },
      environment: { openStorage: (options) => openStorage({ ...options, memory }) },
    });
    await using kv = new LinkedKeyValue({ link: new LocalLink(node.service) });
    await kv.put('key', '');
    await kv.get('key');
    node.service.status();
  } finally {
    forgetMemory(memory);
  }
}

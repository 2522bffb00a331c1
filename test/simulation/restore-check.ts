// Restores a backup from a simulated run, and repeats the last writes that it contains, as a client would whose
// responses were lost with the old cluster.
//
// RestoreExactlyOnce: a write that is in the restored data is not applied again under its Idempotency-Key.
//
// A restore reads a real file, so this check runs after the simulation, in a temporary directory and in real time. Its
// result depends only on the backup.
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { KiB, MiB } from '../../ts/base/limits.js';
import { BUILD } from '../../ts/base/version.js';
import { KeyValueClient } from '../../ts/client/key-value-client.js';
import { LocalTransport } from '../../ts/client/local-transport.js';
import { ANONYMOUS_USER } from '../../ts/kv/auth/access-control.js';
import { ROOT } from '../../ts/kv/auth/user-table.js';
import { computeBootstrapId } from '../../ts/kv/bootstrap-id.js';
import { KvNode } from '../../ts/kv/kv-node.js';
import { encodeGroupConf, initialConf } from '../../ts/proto/group-conf.js';
import { IdempotentWriter } from '../../ts/server/http/idempotent-writer.js';
import { DEFAULT_SERVER_LIMITS } from '../../ts/server/limits.js';
import { restoreDataDir } from '../../ts/storage/offline-tools.js';
import { withTempDir } from '../support/directories.js';
import { COUNTER_KEY, type TakenBackup } from './backup-workload.js';
import { pathOf } from './http-requests.js';
import { Violation } from './invariant-checker.js';

const STORAGE = { segmentBytes: 256 * KiB, tailBytes: 64 * KiB, cacheBytes: 1 * MiB, memtableBytes: 4 * MiB };
const REPEATED_WRITES_MAX = 8;
const TIMEOUT_MS = 60_000;

/** Rejects with a `Violation` if the restored store is wrong. */
export function checkRestore(backup: TakenBackup): Promise<void> {
  return withTempDir(async (root) => {
    const [file, dir] = [join(root, 'backup'), join(root, 'data')];
    await writeFile(file, backup.file);
    const conf = encodeGroupConf(initialConf([1], BUILD.levels.at(-1) ?? BUILD.levels[0]));
    await restoreDataDir(file, conf, { ...STORAGE, dir, nodeId: 1, bootstrapId: computeBootstrapId('eraft', [1]) });
    await using node = await KvNode.open({ dir, storage: STORAGE });
    await node.ready();
    await repeatLastWrites(node, backup);
    await using kv = new KeyValueClient({ transport: new LocalTransport(node.service), timeoutMs: TIMEOUT_MS });
    const value = Number(await kv.as('utf8', 'utf8').get(COUNTER_KEY));
    if (value !== backup.value)
      throw new Violation(
        'RestoreExactlyOnce',
        `a backup contains ${backup.value} increments, but after a restore and their retries the counter is ${value}`,
      );
  });
}

async function repeatLastWrites(node: KvNode, { hasAccessControl, value }: TakenBackup): Promise<void> {
  const writer = new IdempotentWriter(node.service, DEFAULT_SERVER_LIMITS);
  const sender = { user: hasAccessControl ? ROOT : ANONYMOUS_USER.name, endpoint: `POST ${pathOf(COUNTER_KEY)}` };
  const write = { operations: [{ increment: COUNTER_KEY, by: 1 }], when: [] };
  for (let sequence = Math.max(1, value - REPEATED_WRITES_MAX + 1); sequence <= value; sequence++)
    await writer.write({ ...sender, key: `backup-${sequence}` }, write, TIMEOUT_MS);
}

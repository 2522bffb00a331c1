// Without `--timeout-ms`, a command that changes the cluster repeats its request while shards are moving.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { runClusterChange } from '../../../ts/cli/cluster-change.js';
import { PROCESS_IO } from '../../../ts/cli/io.js';
import type { Client } from '../../../ts/client.js';
import { withTempDir } from '../../support/directories.js';
import { freePort } from '../../support/ports.js';
import { ServerProcess } from '../../support/server-process.js';

const moving = async () => ({ shards: [{ id: 2, learners: [3] }] });
const withoutQuorum = () => Promise.reject(new EraftError('ERAFT_UNAVAILABLE', 'no leader'));

for (const [name, lastAnswer, shards, attempts] of [
  ['waits for a move', 'ERAFT_TIMEOUT', moving, 2],
  ['is refused during a move', 'ERAFT_UNAVAILABLE', moving, 1],
  ['meets overload during a move', 'ERAFT_OVERLOADED', moving, 1],
  ['times out, and so does the list of shards', 'ERAFT_TIMEOUT', withoutQuorum, 1],
] as const) {
  test(`a change that ${name} is made ${attempts === 1 ? 'once' : 'again'}`, (t) =>
    withTempDir(async (dir) => {
      const port = await freePort();
      await ServerProcess.start(dir, port, await freePort());
      const flags = { endpoints: `127.0.0.1:${port}` };
      const change = t.mock.fn(async ({ cluster }: Client): Promise<string> => {
        if (change.mock.callCount() > 0) return 'done';
        t.mock.method(cluster, 'shards', shards);
        throw new EraftError('ERAFT_TIMEOUT', 'timed out', { cause: new EraftError(lastAnswer, 'the last answer') });
      });
      const result = runClusterChange(flags, { ...PROCESS_IO, environment: {} }, change, 10_000);
      if (attempts === 1) await assert.rejects(result, { code: 'ERAFT_TIMEOUT', outcome: 'unknown' });
      else assert.equal(await result, 'done');
      assert.equal(change.mock.callCount(), attempts);
    }));
}

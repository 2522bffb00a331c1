// A child process of disk-full.test.ts. It fills a small disk with the journal of a replicated state machine.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { ReplicatedStateMachine } from '../../../ts/state-machine/replicated-state-machine.js';

const node = await ReplicatedStateMachine.open({
  dir: join(process.argv[2] ?? '', 'state'),
  snapshotAfterBytes: 2 ** 30,
  stateMachine: {
    apply: (commands) => commands.map(() => 0),
    query: () => 0,
    snapshot: () => [],
    restore: () => Promise.resolve(),
  },
});
const hasSpaceFor = (call: Promise<unknown>): Promise<boolean> =>
  call.then(
    () => true,
    (error: { code?: string }) => {
      assert.equal(error.code, 'ERAFT_DISK_FULL');
      return false;
    },
  );
const tryPropose = () => hasSpaceFor(node.propose(randomBytes(500_000)));

for (let i = 0; i < 150; i++) await tryPropose();
await node.snapshot();
while (await tryPropose());
while (!(await hasSpaceFor(node.snapshot()))) await setTimeout(200);
for (let i = 0; i < 50; i++) while (!(await tryPropose())) await setTimeout(50);
await node.close();
process.stdout.write('ok\n');

// A child process of disk-full.test.ts. It fills a small disk with the journal of a replicated state machine.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { ReplicatedStateMachine } from '../../../ts/state-machine/replicated-state-machine.js';

const PIECE_BYTES = 500_000;
/** A command of `PIECE_BYTES` adds a piece to the state, and any other command clears the state. */
let pieces: Uint8Array[] = [];
const node = await ReplicatedStateMachine.open({
  dir: join(process.argv[2] ?? '', 'state'),
  snapshotAfterBytes: 2 ** 30,
  stateMachine: {
    apply: (commands) =>
      commands.map((command) => {
        pieces = command.length === PIECE_BYTES ? [...pieces, command.slice()] : [];
        return 0;
      }),
    query: () => 0,
    snapshot: () => pieces,
    restore: () => Promise.resolve(),
  },
});
/** Resolves with true if the call succeeds, and with false if it fails because the disk is full. */
const hasSpaceFor = (call: Promise<unknown>): Promise<boolean> =>
  call.then(
    () => true,
    (error: { code?: string }) => {
      assert.equal(error.code, 'ERAFT_DISK_FULL');
      return false;
    },
  );
const tryPropose = () => hasSpaceFor(node.propose(randomBytes(PIECE_BYTES)));

while (await tryPropose());
// Refused snapshots must not use up the reserve.
for (let i = 0; i < 10; i++) assert.equal(await hasSpaceFor(node.snapshot()), false);
while (!(await hasSpaceFor(node.propose('clear', { useReserve: true })))) await setTimeout(200);
// Use up the part of the reserve that commands may take. A snapshot of the empty state must still fit, and free space.
while (await hasSpaceFor(node.propose(randomBytes(PIECE_BYTES / 2), { useReserve: true })));
while (!(await hasSpaceFor(node.snapshot()))) await setTimeout(200);
for (let i = 0; i < 50; i++) while (!(await tryPropose())) await setTimeout(50);
await node.close();
process.stdout.write('ok\n');

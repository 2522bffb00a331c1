// The child process of processes.test.ts. It proposes commands in a loop, and prints `<position> <command>` for each
// acknowledged one.
import { ReplicatedStateMachine } from '../../../ts/index.js';
import { FAST_OPTIONS } from '../../support/state-machine/fixture.js';
import { ListStateMachine } from '../../support/state-machine/state-machines.js';

const options = JSON.parse(process.argv[2] ?? '');
const node = await ReplicatedStateMachine.open({
  ...FAST_OPTIONS,
  ...options,
  stateMachine: new ListStateMachine(),
  snapshotAfterBytes: 1,
});
let count = 0;

async function proposeForever(): Promise<never> {
  for (;;) {
    const command = `${process.pid}-${count++}`;
    const position = await node.propose(command).catch(() => undefined);
    if (position !== undefined) process.stdout.write(`${position} ${command}\n`);
  }
}

await Promise.all(Array.from({ length: 8 }, proposeForever));

// The child process of processes.test.ts. It proposes commands in a loop, and prints `<position> <command>` for each
// acknowledged one.
import { ReplicatedStateMachine } from '../../ts/index.js';
import { List } from './machines.js';
import { QUICK } from './place.js';

const options = JSON.parse(process.argv[2] ?? '');
const replica = await ReplicatedStateMachine.open({ ...QUICK, ...options, stateMachine: new List(), snapshotAfterBytes: 1 });
let count = 0;

async function call(): Promise<never> {
  for (;;) {
    const command = `${process.pid}-${count++}`;
    const place = await replica.propose(command).catch(() => undefined);
    if (place !== undefined) process.stdout.write(`${place} ${command}\n`);
  }
}

await Promise.all(Array.from({ length: 8 }, call));

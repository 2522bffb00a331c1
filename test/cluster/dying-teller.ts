// A client that is killed with many transfers under way. Arguments: the endpoints.
import { Client } from '../../ts/client.js';
import { Chance } from '../../ts/simulation/chance.js';
import { transfer } from '../support/bank.js';

const CALLERS = 32;
const TRANSFERS = 100;

const kv = (await Client.connect(process.argv.slice(2))).as('utf8', 'utf8');
const chance = new Chance(1, 'teller');
let done = 0;
await Promise.all(
  Array.from({ length: CALLERS }, async () => {
    for (;;) {
      await transfer(kv, chance, 'a/dying');
      // In the next turn but one: by then the next transfers have left.
      if (++done === TRANSFERS) setImmediate(() => setImmediate(() => process.kill(process.pid, 'SIGKILL')));
    }
  }),
);

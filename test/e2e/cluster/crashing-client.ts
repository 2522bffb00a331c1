// A client process for transactions.test.ts. It kills itself while many bank transfers (see support/bank.ts) are in
// flight. Its arguments are the cluster's endpoints.
import { Client } from '../../../ts/client.js';
import { Prng } from '../../../ts/simulation/prng.js';
import { transfer } from '../../support/bank.js';

const CALLERS = 32;
const TRANSFERS_BEFORE_CRASH = 100;

const kv = (await Client.connect(process.argv.slice(2), { timeoutMs: 60_000 })).as('utf8', 'utf8');
const prng = new Prng(1, 'teller');
let completed = 0;
await Promise.all(
  Array.from({ length: CALLERS }, async () => {
    for (;;) {
      await transfer(kv, prng, 'a/dying');
      // Wait two event-loop iterations, so that the next transfers have been sent.
      if (++completed === TRANSFERS_BEFORE_CRASH)
        setImmediate(() => setImmediate(() => process.kill(process.pid, 'SIGKILL')));
    }
  }),
);

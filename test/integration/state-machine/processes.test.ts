// Tests applications' own state machines (`ReplicatedStateMachine`) by running them in child processes and killing
// those. One of them is the ledger in examples/.
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { ROOT } from '../../support/sources.js';
import { Fixture, threePeers } from '../../support/state-machine/fixture.js';

const LEDGER = join(ROOT, 'examples/ledger');
const IDS = [1, 2, 3];

/** Node.js child processes, indexed by node id. */
class ChildProcesses implements AsyncDisposable {
  /** The output lines of all processes. */
  readonly lines: string[] = [];
  readonly #stopFunctions = new Map<number, (signal: NodeJS.Signals) => Promise<unknown[]>>();

  /** Starts a child process, and resolves with line `lineNumber` of its output, counting from 1. */
  start(id: number, lineNumber: number, ...args: string[]): Promise<string> {
    const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] });
    const closed = once(child, 'close');
    this.#stopFunctions.set(id, (signal) => {
      child.kill(signal);
      return closed;
    });
    return new Promise((resolve, reject) => {
      let count = 0;
      void closed.then(() => reject(new Error(`the process of node ${id} has exited`)));
      createInterface({ input: child.stdout }).on('line', (line) => {
        this.lines.push(line);
        if (++count === lineNumber) resolve(line);
      });
    });
  }

  /** Resolves with the `[exit code, signal]` of each process. */
  stop(ids: readonly number[], signal: NodeJS.Signals = 'SIGKILL'): Promise<unknown[]> {
    return Promise.all(ids.map((id) => this.#stopFunctions.get(id)?.(signal)));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop(IDS);
  }
}

test('when nodes are killed under load, singly or together, no acknowledged command is lost or applied twice', async () => {
  await using fixture = new Fixture();
  await using children = new ChildProcesses();
  const peers = await threePeers();
  // The script proposes commands to a replicated list, and prints `<position> <command>` for each acknowledged one.
  const child = join(import.meta.dirname, 'child.js');
  for (const ids of [IDS, [1], [2], [3], IDS]) {
    // Kills and restarts these nodes, and waits until each has had 300 commands acknowledged.
    await children.stop(ids);
    await Promise.all(
      ids.map((id) => children.start(id, 300, child, JSON.stringify({ id, peers, dir: fixture.dir(id) }))),
    );
  }
  await children.stop(IDS);
  // Even without a quorum, `open` waits for the replay of all that the node knows to be committed.
  const alone = await fixture.open(1, { id: 1, peers });
  assert.ok((await alone.metrics()).appliedPosition > children.lines.length / 2);
  await alone.close();
  const nodes = await Promise.all(IDS.map((id) => fixture.open(id, { id, peers })));
  // A query returns the whole list.
  const [items = [], ...others] = await Promise.all(nodes.map((node) => node.query(null)));
  assert.deepEqual(others, [items, items]);
  assert.equal(new Set(items).size, items.length);
  for (const [position, command] of children.lines.map((line) => line.split(' ')))
    assert.equal(items[Number(position)], command);
});

test('the ledger example behaves as its README describes, and survives the loss of a node', async () => {
  await using fixture = new Fixture();
  await using children = new ChildProcesses();
  const args = [join(LEDGER, 'main.mjs'), '--port=0', `--peers=${Object.values(await threePeers())}`];
  // Resolves with the process's first output line, which is its URL.
  const start = (id: number) => children.start(id, 1, ...args, `--id=${id}`, `--dir=${fixture.dir(id)}`);
  const request = async (url: string, method = 'POST') => (await fetch(url, { method })).json();
  const [one, two, three] = await Promise.all(IDS.map(start));
  assert.deepEqual(await request(`${one}?to=ada&cents=100`), { ok: true, balance: 100 });
  await children.stop([1]);
  assert.deepEqual(await request(`${two}?from=ada&to=bob&cents=30`), { ok: true, balance: 70 });
  assert.deepEqual(await request(`${three}?from=ada&to=bob&cents=71`), { ok: false, reason: 'not enough money' });
  assert.deepEqual(await request(`${await start(1)}?account=bob`, 'GET'), { balance: 30 });
  assert.deepEqual(await children.stop([2], 'SIGTERM'), [[0, null]]);
});

test('the simulation tests of the ledger example pass', async () => {
  // Without NODE_TEST_CONTEXT, the child acts as an independent test runner and prints its own report.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined, SEED: undefined };
  const { stdout } = await promisify(execFile)(process.execPath, ['--test', '--test-reporter=tap'], {
    cwd: LEDGER,
    env,
  });
  assert.match(stdout, /^# pass 3$/m);
});

// Runs the programs in examples/ that use a store, and the related CLI commands, as real processes.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { describe, test } from 'node:test';
import { cleanEnvironment, eraft, MAIN } from '../support/cli.js';
import { TEST_MS } from '../support/directories.js';
import { withServed } from '../support/served-replica.js';
import { ROOT } from '../support/sources.js';

class Program {
  readonly child;
  readonly #lines: AsyncIterator<string>;

  constructor(args: readonly string[], env: Record<string, string>) {
    this.child = spawn(process.execPath, args, { env: cleanEnvironment(env), stdio: ['pipe', 'pipe', 'inherit'] });
    this.#lines = createInterface({ input: this.child.stdout })[Symbol.asyncIterator]();
  }

  /** Returns the next line of stdout that matches `pattern`, and skips the lines before it. */
  async says(pattern = /^/): Promise<string> {
    for (;;) {
      const { done, value } = await this.#lines.next();
      assert.ok(!done, `the program exited without printing ${pattern}`);
      if (pattern.test(value)) return value;
    }
  }
}

interface Stage {
  start(name: string, ...args: string[]): Program;
  cli(...args: string[]): ReturnType<typeof eraft>;
}

function example(title: string, body: (stage: Stage) => Promise<void>): void {
  test(title, () =>
    withServed('uws', async ({ server }) => {
      const env = { ERAFT_ENDPOINTS: server.address, PORT: '0' };
      const started: Program[] = [];
      const start = (name: string, ...args: string[]): Program => {
        const program = new Program([name === 'eraft' ? MAIN : join(ROOT, 'examples', name, 'main.mjs'), ...args], env);
        started.push(program);
        return program;
      };
      try {
        await body({ start, cli: (...args) => eraft(args, { env }) });
      } finally {
        for (const { child } of started) child.kill('SIGKILL');
      }
    }),
  );
}

describe('examples', { timeout: TEST_MS, concurrency: 2 }, () => {
  example('job queue: when a worker is killed, another worker takes over its job', async ({ start }) => {
    await start('job-queue', 'add', '600000', '1').says(/added 2/);
    const first = start('job-queue', 'work');
    await first.says(/begun .*1$/);
    const second = start('job-queue', 'work');
    await second.says(/done .*2$/);
    first.child.kill('SIGKILL');
    await second.says(/begun .*1$/);
  });

  example('rate limiter: two servers enforce one shared limit', async ({ start }) => {
    const urls = await Promise.all([1, 2].map(() => start('rate-limiter').says()));
    const answers = await Promise.all([...urls, ...urls, ...urls].map((url) => fetch(url)));
    assert.deepEqual(answers.map(({ status }) => status).sort(), [200, 200, 200, 200, 200, 429]);
  });

  example('session cache: signing in or out on one server takes effect on the other', async ({ start }) => {
    const [a, b] = await Promise.all([1, 2].map(() => start('session-cache').says()));
    const signed = await fetch(`${a}/sign-in/ada`, { method: 'POST' });
    const headers = { cookie: signed.headers.get('set-cookie')?.split(';')[0] ?? '' };
    assert.deepEqual(await (await fetch(`${b}/me`, { headers })).json(), { user: 'ada' });
    await fetch(`${b}/sign-out`, { method: 'POST', headers });
    assert.equal((await fetch(`${a}/me`, { headers })).status, 401);
  });

  example('cron: a paused leader is replaced, and notices that when it resumes', async ({ start, cli }) => {
    const alice = start('cron', 'alice');
    await alice.says(/has run/);
    alice.child.kill('SIGSTOP');
    await start('cron', 'bob').says(/has run/);
    alice.child.kill('SIGCONT');
    await alice.says(/leads no more/);
    assert.equal((await cli('get', 'cron/leader')).stdout, 'bob');
  });

  example('live configuration: the program sees puts and expirations', async ({ start, cli }) => {
    await cli('put', 'config/a', '1');
    const program = start('live-config');
    assert.equal(await program.says(), '{"a":"1"}');
    await cli('put', 'config/b', '2');
    assert.equal(await program.says(), '{"a":"1","b":"2"}');
    await cli('touch', 'config/a', '1');
    assert.equal(await program.says(), '{"b":"2"}');
    assert.equal((await cli('touch', 'config/a', 'never')).code, 4);
  });

  example('chat: a user who joins later sees earlier messages, and exits at the end of stdin', async ({ start }) => {
    const alice = start('chat', 'alice');
    alice.child.stdin.write('hello\n');
    await alice.says(/alice: hello/);
    const bob = start('chat', 'bob');
    assert.equal(await bob.says(), 'alice: hello');
    bob.child.stdin.end('bye\n');
    assert.deepEqual(await once(bob.child, 'exit'), [0, null]);
    await alice.says(/bob: bye/);
  });

  example('eraft watch resumes after a cursor, and exits when its stdout is closed', async ({ start, cli }) => {
    const { cursor } = JSON.parse(await start('eraft', 'watch', 'k', '--json').says());
    await cli('put', 'k', 'v', '--ttl-ms', '1');
    const watch = start('eraft', 'watch', 'k', '--cursor', cursor);
    assert.deepEqual([await watch.says(), await watch.says()], ['put\tk\tv', 'delete\tk']);
    watch.child.stdout.destroy();
    const [exit] = await Promise.all([once(watch.child, 'exit'), cli('put', 'k', 'w')]);
    assert.deepEqual(exit, [0, null]);
    assert.equal((await cli('watch', '--prefix', 'other', '--cursor', cursor)).code, 2);
  });
});

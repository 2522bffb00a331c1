// Tests `eraft lock` with real processes. `closed` resolves only when every process of the command has ended.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EXIT } from '../../../ts/cli/exit.js';
import { eraft } from '../../support/cli.js';
import { Session, serveStore } from './session.js';

const { kv, env } = await serveStore();
const TIMEOUT = { timeout: 60_000 };

async function startScript(name: string, script: string): Promise<Session> {
  const session = Session.withPipes(['lock', name, '--', 'sh', '-c', script], env);
  await session.waitFor(/started/);
  return session;
}

test('the command gets the token and the input, and its status is returned after the release', TIMEOUT, async () => {
  const session = await startScript('a', 'echo $ERAFT_LOCK_NAME $ERAFT_LOCK_TOKEN started; read code; exit $code');
  assert.equal(session.output, `a ${(await kv.holder('a'))?.token} started\n`);
  session.type('42\n');
  assert.equal(await session.closed, 42);
  assert.equal(await kv.holder('a'), undefined);
});

test('arguments reach the program unchanged, and a program that cannot start gives 126 or 127', TIMEOUT, async () => {
  const run = (...command: string[]) => eraft(['lock', 'b', '--wait-ms', '0', '--', ...command], { env });
  assert.equal((await run('/no/such/program')).code, 127);
  assert.equal((await run('/dev/null')).code, 126);
  assert.equal((await run('/dev/null/program')).code, 126);
  assert.equal((await run('printf', '%s,', '--help', '--', '-e', '$a b')).stdout, '--help,--,-e,$a b,');
});

test('the command inherits the umask of the caller', TIMEOUT, async (t) => {
  const previous = process.umask(0o027);
  t.after(() => process.umask(previous));
  const session = await startScript('umask', 'echo $(umask) started');
  await session.closed;
  assert.match(session.output, /027 started/);
});

test('if the lock is taken, --wait-ms 0 runs nothing and leaves the queue', TIMEOUT, async () => {
  const held = await kv.lock('c');
  const { code, stdout } = await eraft(['lock', 'c', '--wait-ms', '0', '--', 'echo', 'ran'], { env });
  assert.deepEqual([code, stdout], [EXIT.conditionNotMet, '']);
  await held.release();
  await (await kv.lock('c', { wait: false })).release();
});

test('signals are forwarded, and the lock is held until the command has ended', TIMEOUT, async () => {
  const session = await startScript('d', 'trap "echo trapped" TERM; echo started; for i in 1 2 3; do read _; done');
  session.process.kill('SIGTERM');
  await session.waitFor(/trapped/);
  assert.ok(await kv.holder('d'));
  session.process.kill('SIGINT');
  assert.equal(await session.closed, 130);
  assert.equal(await kv.holder('d'), undefined);
});

test('a lost lock stops the command and its children, even if they ignore SIGTERM', TIMEOUT, async () => {
  const session = await startScript('e', 'trap "echo trapped" TERM; (trap "" TERM; echo started; sleep 90) & wait');
  await kv.delete('e');
  assert.equal(await session.closed, EXIT.lockLost);
  assert.match(session.output, /trapped.*ERAFT_LOCK_LOST/s);
});

test('processes that the command leaves behind are stopped', TIMEOUT, async () => {
  assert.equal(await (await startScript('f', 'sleep 90 & echo started')).closed, 0);
});

test('the command is killed if eraft is killed', TIMEOUT, async () => {
  const session = await startScript('g', 'trap "echo trapped" USR2; echo started; read _; sleep 90');
  // A forwarded signal shows that eraft has finished starting the command.
  session.process.kill('SIGUSR2');
  await session.waitFor(/trapped/);
  session.process.kill('SIGKILL');
  await session.closed;
});

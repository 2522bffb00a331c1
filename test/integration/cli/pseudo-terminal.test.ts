// Tests confirmations, colour and control keys on a real pseudo-terminal.
//
// Needs: Linux, script
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { stripVTControlCharacters } from 'node:util';
import { EXIT } from '../../../ts/cli/exit.js';
import { Session, serveStore } from './session.js';

const { kv, env } = await serveStore();
const TIMEOUT = { timeout: 120_000 };
const CTRL = { c: '\x03', d: '\x04', z: '\x1a' };

async function outputOf(args: readonly string[], extraEnv = {}): Promise<string> {
  const session = Session.onTerminal(args, { ...env, ...extraEnv });
  await session.closed;
  return session.output;
}

test('deleting a prefix shows the count, and deletes only after a yes', TIMEOUT, async () => {
  for (const key of ['tmp/1', 'tmp/2', 'tmp0']) await kv.put(key, '');
  for (const [answer, code] of Object.entries({
    '\n': EXIT.failure,
    [CTRL.d]: EXIT.failure,
    [CTRL.c]: 130,
    'y\n': 0,
  })) {
    const session = Session.onTerminal(['del', '--prefix', 'tmp/'], env);
    await session.waitFor(/2 keys.*tmp\/.*\[y\/N\]/);
    session.type(answer);
    assert.equal(await session.closed, code, session.output);
    assert.deepEqual([await kv.has('tmp/1'), await kv.has('tmp0')], [code !== 0, true]);
  }
  assert.match(await outputOf(['del', '--prefix', 'tmp/']), /^deleted 0 keys/);
});

test('colour does not change the text, and is absent with NO_COLOR, a dumb terminal and JSON', TIMEOUT, async () => {
  await kv.put('c/\x1b[2J', 'v');
  const scan = ['scan', '--prefix', 'c/'];
  const coloured = await outputOf(scan);
  assert.equal(coloured, '\x1b[36mc/\\u001b[2J\x1b[39m\tv\r\n');
  for (const plain of [{ NO_COLOR: '1' }, { TERM: 'dumb' }])
    assert.equal(await outputOf(scan, plain), stripVTControlCharacters(coloured));
  assert.ok((await outputOf(['status'])).includes('\x1b[32mleader'));
  assert.ok((await outputOf(['delete'])).startsWith('\x1b[31meraft:'));
  assert.ok(!(await outputOf(['status', '--json'])).includes('\x1b'));
});

test('a command under a lock reads the terminal, is not suspended by Ctrl-Z, and ends at Ctrl-C', TIMEOUT, async () => {
  const script = 'test -t 0 && echo started; read word; echo "got $word"; read _';
  const session = Session.onTerminal(['lock', 'a', '--', 'sh', '-c', script], env);
  await session.waitFor(/started/);
  session.type(`${CTRL.z}hello\n`);
  await session.waitFor(/got hello/);
  session.type(CTRL.c);
  assert.equal(await session.closed, 130);
  assert.equal(await kv.holder('a'), undefined);
});

test('Ctrl-C ends the wait for a lock, and leaves the queue', TIMEOUT, async () => {
  const held = await kv.lock('b');
  const session = Session.onTerminal(['lock', 'b', '--', 'true'], env);
  await session.waitFor(/waiting/);
  session.type(CTRL.c);
  assert.equal(await session.closed, 130);
  await held.release();
  await (await kv.lock('b', { wait: false })).release();
});

test('a sweep reports Ctrl-C, and reads of keys that do not exist', TIMEOUT, async () => {
  const args = 'bench get --no-fill --sweep 20,40 --warmup 0 --duration 100 --connections 1';
  const session = Session.onTerminal(args.split(' '), env);
  await session.waitFor(/target 20\/s: \d+ s/);
  session.type(CTRL.c);
  await session.closed;
  assert.match(session.output, /^20 .* interrupted .*--no-fill.*interrupted after.*sweep was interrupted/ms);
});

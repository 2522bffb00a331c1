// The programs of docs/recipes.md, and the first one of the README, run as they stand there.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import type { KeyValue } from '../../ts/client/key-value.js';
import { Store } from '../../ts/embed/store.js';
import { codeBlocks } from '../checks/code-blocks.js';
import { ROOT } from '../checks/sources.js';
import { freePort } from '../cluster/ports.js';

type Kv = KeyValue<string, string>;
type Program = Record<string, (kv: Kv, ...args: unknown[]) => Promise<unknown>>;

const FOLDER = join(ROOT, 'build/recipes');
const dir = mkdtempSync(join(tmpdir(), 'eraft-recipes-'));
let store: Store;
let kv: Kv;

before(async () => {
  mkdirSync(FOLDER, { recursive: true });
  const programs = codeBlocks('docs/recipes.md').filter(({ name }) => name !== '');
  for (const { name, text } of programs) writeFileSync(join(FOLDER, `${name}.mts`), text);
  const entries = programs.map(({ name }) => join(FOLDER, `${name}.mts`));
  await promisify(execFile)(join(ROOT, 'node_modules/.bin/esbuild'), [
    ...entries,
    `--outdir=${FOLDER}`,
    '--out-extension:.js=.mjs',
  ]);
  store = await Store.open({ dir });
  kv = store.as('utf8', 'utf8');
});

after(async () => {
  await store.close();
  rmSync(dir, { recursive: true, force: true });
});

function program(name: string): Promise<Program> {
  return import(pathToFileURL(join(FOLDER, `${name}.mjs`)).href) as Promise<Program>;
}

test('job queue: each job goes to one worker, in order, and comes back if it is not done', async () => {
  const { add, take, done, putBack } = await program('job-queue');
  assert.ok(add && take && done && putBack);
  for (const job of ['a', 'b', 'c']) await add(kv, job);
  const taken = (await Promise.all(['w1', 'w2', 'w3'].map((worker) => take(kv, worker)))) as {
    id: string;
    job: string;
  }[];
  assert.deepEqual(taken.map(({ job }) => job).sort(), ['a', 'b', 'c']);
  assert.equal(await take(kv, 'w4'), undefined);
  const [first] = taken.filter(({ job }) => job === 'a');
  await done(kv, first?.id);
  await putBack(kv, 0);
  assert.equal(((await take(kv, 'w4')) as { job: string }).job, 'b');
});

test('rate limiter: so many in a window, and old counters go', async () => {
  const { allow, forget } = await program('rate-limiter');
  assert.ok(allow && forget);
  const answers = await Promise.all([1, 2, 3].map(() => allow(kv, 'ada', 2, 1e12)));
  assert.deepEqual(answers.sort(), [false, true, true]);
  assert.equal(await allow(kv, 'grace', 2, 1e12), true);
  await forget(kv, 1); // windows of a millisecond: those above are long past
  assert.deepEqual(
    await kv
      .scan({ prefix: 'rate/' })
      .pages()
      [Symbol.asyncIterator]()
      .next()
      .then(({ value }) => value ?? []),
    [],
  );
});

test('sessions: found until they expire or end', async () => {
  const { signIn, userOf, signOut, sweep } = await program('sessions');
  assert.ok(signIn && userOf && signOut && sweep);
  const long = await signIn(kv, 'ada', 1e9);
  const short = await signIn(kv, 'grace', -1);
  assert.equal(await userOf(kv, long), 'ada');
  assert.equal(await userOf(kv, short), undefined);
  await sweep(kv);
  assert.equal(await kv.has(`session/${short}`), false);
  await signOut(kv, long);
  assert.equal(await userOf(kv, long), undefined);
});

test('README: three replicas, of which one goes away', async () => {
  const [first] = codeBlocks('README.md');
  const ports = [await freePort(), await freePort(), await freePort()];
  const text = (first?.text ?? '').replaceAll(
    /127\.0\.0\.1:247(\d)/g,
    (_, i: string) => `127.0.0.1:${ports[Number(i) - 1]}`,
  );
  const file = join(FOLDER, 'readme.mjs');
  writeFileSync(file, text); // no types in it
  const { stdout } = await promisify(execFile)(process.execPath, [file], { cwd: dir });
  assert.equal(stdout, 'Ada\nuser:1\n');
});

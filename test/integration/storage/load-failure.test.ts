// Tests that a failure to load the addon is explained by its real cause.
import assert from 'node:assert/strict';
import { copyFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { test } from 'node:test';
import { summarizeLoadError } from '../../../ts/base/load-errors.js';
import { currentTarget, describeLoadFailure } from '../../../ts/storage/load-failure.js';
import { withTempDir } from '../../support/directories.js';
import { assertMentions } from '../../support/messages.js';
import { ROOT } from '../../support/sources.js';

const LOADER_ERROR = new Error('Cannot find native binding. npm has a bug related to optional dependencies.');
const LINUX = { platform: 'linux-x64', libc: 'gnu' } as const;

const loadError = (code: string, message = 'any text'): Error => Object.assign(new Error(message), { code });
const failWith = (error: Error) => (): never => {
  throw error;
};

test('only a missing package leads to the advice to build it, and nothing advises the npm registry', () => {
  const missing = loadError('MODULE_NOT_FOUND');
  const { advice = '' } = describeLoadFailure(LOADER_ERROR, LINUX, failWith(missing));
  assertMentions(advice, 'npm run pack:all', 'docs/tutorials/install.md');
  assert.doesNotMatch(advice, /npm install/);
  for (const [error, target, load, cause] of [
    [LOADER_ERROR, { ...LINUX, libc: 'musl' }, failWith(missing), 'musl'],
    [LOADER_ERROR, LINUX, failWith(loadError('ERR_DLOPEN_FAILED', "version `GLIBC_2.36' not found")), 'GLIBC_2.36'],
    [LOADER_ERROR, LINUX, () => undefined, 'same version'],
    [LOADER_ERROR, { platform: 'win32-x64' }, failWith(missing), 'linux-x64'],
    [missing, LINUX, failWith(missing), 'bundle'],
  ] as const) {
    const text = JSON.stringify(describeLoadFailure(error, target, load));
    assert.ok(text.includes(cause) && !/npm install|pack:all/.test(text), text);
  }
});

test("the dynamic linker's message is reported for an addon that cannot be loaded", () =>
  withTempDir(async (dir) => {
    const target = currentTarget();
    const addon = join(dir, `eraft.${target.platform}${target.libc ? `-${target.libc}` : ''}.node`);
    writeFileSync(addon, 'not a library');
    for (const name of ['index.js', 'require-addon.js']) copyFileSync(join(ROOT, 'native', name), join(dir, name));
    const { requireAddon, requireBesideAddon } = createRequire(import.meta.url)(join(dir, 'require-addon.js'));
    assert.throws(requireAddon, (error) =>
      describeLoadFailure(error, target, requireBesideAddon).reason?.includes(addon),
    );
  }));

test('the summary of a load error keeps a cause on a later line', () => {
  const error = new Error("Only some versions are supported.\n\nError: version `GLIBC_2.38' not found");
  assert.match(summarizeLoadError(error), /^Only .* `GLIBC_2.38' not found$/);
});

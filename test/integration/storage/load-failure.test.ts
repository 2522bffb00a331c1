// Tests that a failure to load the addon is explained by its real cause.
import assert from 'node:assert/strict';
import { copyFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { test } from 'node:test';
import { summarizeLoadError } from '../../../ts/base/load-errors.js';
import { describeLoadFailure } from '../../../ts/storage/load-failure.js';
import { withTempDir } from '../../support/directories.js';
import { assertMentions } from '../../support/messages.js';
import { ROOT } from '../../support/sources.js';

/** Returns an error like that of the generated loader, whose attempts failed with `messages`. */
function loaderError(...messages: string[]): Error | undefined {
  const chain = [...messages, 'Cannot find native binding. npm has a bug related to optional dependencies.'];
  return chain.reduce<Error | undefined>((cause, message) => new Error(message, { cause }), undefined);
}

test('only a missing package leads to the advice to build it, and nothing advises the npm registry', () => {
  const missing = "Cannot find module 'eraft-linux-x64-gnu'\nRequire stack:\n- /app/index.js";
  const advice = describeLoadFailure(loaderError(missing), 'linux-x64');
  assertMentions(advice, 'npm run pack:all', 'docs/tutorials/install.md');
  assert.doesNotMatch(advice, /npm install/);
  for (const [error, platform, cause] of [
    [loaderError("Cannot find module 'eraft-linux-x64-musl'"), 'linux-x64', 'musl'],
    [loaderError('eraft.linux-x64-musl.node: Exec format error'), 'linux-x64', 'Exec format error'],
    [loaderError(missing, "libc.so.6: version `GLIBC_2.36' not found", missing), 'linux-x64', 'GLIBC_2.36'],
    [loaderError("Cannot find module 'eraft-win32-x64-msvc'"), 'win32-x64', 'linux-x64'],
    [new Error("Cannot find module 'eraft/native'"), 'linux-x64', 'bundle'],
  ] as const) {
    const message = describeLoadFailure(error, platform);
    assert.ok(message.includes(cause) && !/npm install|pack:all/.test(message), message);
  }
});

test("the dynamic linker's message is found in the error of the generated loader", () =>
  withTempDir(async (dir) => {
    const platform = `${process.platform}-${process.arch}`;
    const addon = join(dir, `eraft.${platform}${process.platform === 'linux' ? '-gnu' : ''}.node`);
    writeFileSync(addon, 'not a library');
    copyFileSync(join(ROOT, 'native/index.js'), join(dir, 'index.cjs'));
    assert.throws(
      () => createRequire(import.meta.url)(join(dir, 'index.cjs')),
      (error) => describeLoadFailure(error, platform).includes(addon),
    );
  }));

test('the summary of a load error keeps a cause on a later line', () => {
  const error = new Error("Only some versions are supported.\n\nError: version `GLIBC_2.38' not found");
  assert.match(summarizeLoadError(error), /^Only .* `GLIBC_2.38' not found$/);
});

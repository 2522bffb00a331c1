// The first program of the README runs as it stands there.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { codeBlocks } from '../checks/code-blocks.js';
import { ROOT } from '../checks/sources.js';
import { freePort } from '../cluster/ports.js';
import { withFolder } from '../embed/folder.js';

test('README: three replicas, of which one goes away', () =>
  withFolder(async (dir) => {
    const [first] = codeBlocks('README.md');
    const ports = [await freePort(), await freePort(), await freePort()];
    const text = (first?.text ?? '').replaceAll(
      /127\.0\.0\.1:247(\d)/g,
      (_, i: string) => `127.0.0.1:${ports[Number(i) - 1]}`,
    );
    const file = join(ROOT, 'build/readme.mjs');
    writeFileSync(file, text); // no types in it
    const { stdout } = await promisify(execFile)(process.execPath, [file], { cwd: dir });
    assert.equal(stdout, 'Ada\nuser:1\n');
  }));

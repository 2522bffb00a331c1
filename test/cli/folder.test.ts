// Tests that an unusable data directory causes exit code 3 and an error with a cause, advice and outcome.
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { EXIT } from '../../ts/cli/exit.js';
import { eraft } from '../support/cli.js';
import { goldenFile } from '../support/golden.js';
import { assertMentions, firstLine, lastLine } from '../support/messages.js';

const assertGolden = goldenFile(import.meta.url);
const folder = mkdtempSync(join(tmpdir(), 'eraft-folder-'));
after(() => rmSync(folder, { recursive: true, force: true }));

for (const [what, path] of [
  ['a path that cannot be created', '/proc/eraft'],
  ['a file', join(folder, 'file')],
] as const) {
  test(`serve exits with ERAFT_IO when the data directory is ${what}`, async () => {
    if (path.startsWith(folder)) writeFileSync(path, '');
    const ran = await eraft(['serve', '--data-dir', path, '--listen', '127.0.0.1:0', '--log-level', 'silent']);
    assert.equal(ran.code, EXIT.environment);
    assertMentions(firstLine(ran.stderr), path);
    assertMentions(lastLine(ran.stderr), 'ERAFT_IO', EXIT.environment);
    // The cause quotes the operating system, so only the layout is checked: what failed, cause, advice, code and outcome.
    assert.match(ran.stderr, /^eraft: .+\n( {2}\w+: +.+\n){3}$/);
    assertGolden('outcome', lastLine(ran.stderr));
  });
}

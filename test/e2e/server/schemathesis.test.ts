// Schemathesis generates valid and invalid requests from the OpenAPI description that a real node serves. It checks
// that invalid requests are rejected, that none causes an internal error, and that all responses match the description.
//
// Needs: eraft-python
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { Store } from '../../../ts/index.js';
import { ROOT_TOKEN } from '../../support/access-control.js';
import { withTempDir } from '../../support/directories.js';
import { freePort } from '../../support/ports.js';
import { SEED, seededTest } from '../../support/seeds.js';
import { ROOT } from '../../support/sources.js';

seededTest('the server conforms to its OpenAPI description', SEED, () =>
  withTempDir(async (dir) => {
    await using store = await Store.open({ dir: join(dir, 'data'), auth: true, rootToken: ROOT_TOKEN });
    const { address } = await store.serve({ listen: `127.0.0.1:${await freePort()}`, server: 'ws' });
    const args = [
      ...['-m', 'schemathesis.cli', '--no-color', '--config-file', join(ROOT, 'test/e2e/server/schemathesis.toml')],
      ...['run', `http://${address}/v1/openapi.json`, `--seed=${SEED}`, `--header=Authorization: Bearer ${ROOT_TOKEN}`],
    ];
    const env = { ...process.env, no_proxy: '127.0.0.1', PYTHONHASHSEED: '0' };
    const child = spawn('eraft-python', args, { cwd: dir, env, stdio: ['ignore', 'pipe', 'inherit'] });
    const [report, [exitCode]] = await Promise.all([text(child.stdout), once(child, 'exit')]);
    assert.equal(exitCode, 0, report);
    assert.match(report, /\d{3,} generated/);
    await store.put('still', 'serving');
  }),
);

// The read lease setting on the command line, and after a restore or a recovery.
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { EXIT } from '../../../ts/cli/exit.js';
import { Store } from '../../../ts/index.js';
import { eraft } from '../../support/cli.js';
import { Supervisor } from './supervisor.js';

const TIMEOUT = { timeout: 120_000 };
const tempDir = mkdtempSync(join(tmpdir(), 'eraft-read-leases-'));
after(() => rmSync(tempDir, { recursive: true, force: true }));

test('the flag turns leases on, and a later change is audited', TIMEOUT, async (t) => {
  const supervisor = new Supervisor(
    join(tempDir, 'cluster'),
    '--nodes',
    '1',
    '--read-lease-ms',
    '500',
    '--log-level',
    'info',
  );
  t.after(() => supervisor.end('SIGTERM'));
  await supervisor.ready();
  const runCli = (...args: string[]) => eraft(args, { env: { ERAFT_ENDPOINTS: supervisor.endpoints } });
  // Wherever leases are enabled, a warning says that the clock of a paused virtual machine makes them unsafe.
  await supervisor.waitForOutput(/500 ms.*virtual machine/);
  assert.match((await runCli('status')).stdout, /read leases: 500 ms/);
  assert.match((await runCli('cluster', 'set', 'read-lease-ms', '200')).stderr, /virtual machine/);
  await supervisor.waitForOutput(/nodes\.readLease.*200/);
  // The flag now differs from the cluster's setting, so the node logs the command that would make them agree.
  await supervisor.waitForOutput(/eraft cluster set read-lease-ms 500/);
});

test('an invalid duration is rejected at startup', TIMEOUT, async () => {
  const dir = join(tempDir, 'never');
  const { code } = await eraft(['serve', '--dir', dir], { env: { ERAFT_READ_LEASE_MS: '5' } });
  assert.equal(code, EXIT.usage);
  await assert.rejects(Store.open({ dir, readLeaseMs: 5 }), { code: 'ERAFT_CONFIG' });
});

test('a recovery keeps the setting, and a restore reports that it does not', TIMEOUT, async ({ signal }) => {
  const [dir, backup, restoredDir] = [join(tempDir, 'store'), join(tempDir, 'backup'), join(tempDir, 'restored')];
  await using store = await Store.open({ dir, readLeaseMs: 500 });
  while ((await store.status()).readLeaseMs !== 500) await sleep(20, undefined, { signal });
  await store.put('key', 'value');
  await writeFile(backup, store.backup());
  await store.close();

  assert.match((await eraft(['restore', backup, '--dir', restoredDir])).stderr, /read-lease-ms 500/);
  await using restored = await Store.open({ dir: restoredDir });
  assert.equal((await restored.status()).readLeaseMs, null);

  await Store.recover({ dir, confirm: () => true, force: true });
  await using recovered = await Store.open({ dir });
  assert.equal((await recovered.status()).readLeaseMs, 500);
});

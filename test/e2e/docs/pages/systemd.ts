// Checks the unit in deploy/systemd with `systemd-analyze`. secure-cluster.ts runs its command line without systemd.
import { EXIT } from '../../../../ts/cli/exit.js';
import type { Sandbox } from '../sandbox.js';
import { addDeployMachine, linkServer } from './deployed-cluster.js';
import type { TakeSnippet } from './doc-test.js';

const INSTALLED_UNIT = '/etc/systemd/system/eraft.service';

export async function testSystemd(sandbox: Sandbox, takeSnippet: TakeSnippet): Promise<void> {
  const machine = await addDeployMachine(sandbox, 'systemd', 1);
  await machine.run(linkServer('/opt'));
  await machine.run('mount -t tmpfs tmpfs /etc/systemd/system && cp deploy/systemd/eraft.service .');
  await machine.run(takeSnippet('install'));
  await machine.run(`systemd-analyze verify --recursive-errors=no ${INSTALLED_UNIT}`, /^$/);
  // `verify` has accepted the setting. The test of replace-node.md checks that a corrupt log gives this status.
  await machine.run(`grep -x RestartPreventExitStatus=${EXIT.logLost} ${INSTALLED_UNIT}`);
  // Fails if the unit's exposure level, which systemd rates from 0 (safest) to 100, is above the threshold.
  await machine.run(`systemd-analyze security --offline=yes --threshold=20 ${INSTALLED_UNIT}`);
}

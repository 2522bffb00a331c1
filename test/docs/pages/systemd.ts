// Tests deploy/systemd. `systemd-analyze` checks the unit, and the unit's command line is run without systemd.
import { readText } from '../../support/sources.js';
import type { Sandbox } from '../sandbox.js';
import { addDeployMachine, type DeployedNode, testDeployedCluster } from './deployed-cluster.js';
import { stopAll, type TakeSnippet } from './doc-test.js';

const UNIT = 'deploy/systemd/eraft.service';

export async function testSystemd(sandbox: Sandbox, takeSnippet: TakeSnippet): Promise<void> {
  const operator = await addDeployMachine(sandbox, 'systemd', 9);
  await operator.run(`${takeSnippet('cert init 10.')} && ${takeSnippet('openssl')}`);
  await operator.run(
    'program=$(type -p eraft) && mount -t tmpfs tmpfs /usr/local/sbin && ln -s "$program" /usr/local/sbin',
  );
  await operator.run(`systemd-analyze verify --recursive-errors=no ${UNIT}`, /^$/);
  await operator.run(`systemd-analyze security --offline=yes --threshold=20 ${UNIT}`);
  const install = ['install -d', 'eraft.toml', 'for end', 'eraft.service'].map(takeSnippet).join(' && ');
  const command = /^ExecStart=(.*)/m.exec(readText(UNIT))?.[1] ?? '';
  const deployed: DeployedNode[] = [];
  for (const id of [1, 2, 3]) {
    const machine = await addDeployMachine(sandbox, 'systemd', id);
    // The user namespace has only one user and one group, so name that group `eraft`.
    await machine.run(
      'echo eraft:x:0: > /etc/group.new && mv /etc/group{.new,} && mount -t tmpfs tmpfs /etc/systemd/system',
    );
    await machine.run(install.replace('node-1', `node-${id}`));
    await machine.run(`sed -i 's/^id = 1/id = ${id}/; s/1:2460/${id}:2460/' /etc/eraft/eraft.toml`);
    deployed.push({ machine, name: `10.0.0.${id}`, command, probes: [] });
  }
  const processes = await testDeployedCluster(operator, deployed);
  await operator.run(`${takeSnippet('export')} && ${takeSnippet('user add')}`);
  await stopAll(processes);
}

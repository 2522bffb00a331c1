// Tests deploy/systemd. `systemd-analyze` checks the unit, and the unit's command line is run without systemd.
import { readText } from '../../support/sources.js';
import type { Lab } from '../lab.js';
import { type Host, machineIn, tryCluster } from './hosts.js';
import { stopAll, type Take } from './walk.js';

const UNIT = 'deploy/systemd/eraft.service';

export async function trySystemd(lab: Lab, take: Take): Promise<void> {
  const operator = await machineIn(lab, 'systemd', 9);
  await operator.run(`${take('cert init 10.')} && ${take('openssl')}`);
  await operator.run(
    'program=$(type -p eraft) && mount -t tmpfs tmpfs /usr/local/sbin && ln -s "$program" /usr/local/sbin',
  );
  await operator.run(`systemd-analyze verify --recursive-errors=no ${UNIT}`, /^$/);
  await operator.run(`systemd-analyze security --offline=yes --threshold=20 ${UNIT}`);
  const install = ['install -d', 'eraft.toml', 'for end', 'eraft.service'].map(take).join(' && ');
  const command = /^ExecStart=(.*)/m.exec(readText(UNIT))?.[1] ?? '';
  const hosts: Host[] = [];
  for (const id of [1, 2, 3]) {
    const machine = await machineIn(lab, 'systemd', id);
    // The user namespace has only one user and one group, so name that group `eraft`.
    await machine.run(
      'echo eraft:x:0: > /etc/group.new && mv /etc/group{.new,} && mount -t tmpfs tmpfs /etc/systemd/system',
    );
    await machine.run(install.replace('node-1', `node-${id}`));
    await machine.run(`sed -i 's/^id = 1/id = ${id}/; s/1:2460/${id}:2460/' /etc/eraft/eraft.toml`);
    hosts.push({ machine, name: `10.0.0.${id}`, command, probes: [] });
  }
  const nodes = await tryCluster(operator, hosts);
  await operator.run(`${take('export')} && ${take('user add')}`);
  await stopAll(nodes);
}

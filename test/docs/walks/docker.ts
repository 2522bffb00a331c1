// Tests deploy/docker. A sandbox machine emulates each container, with its environment, secrets, command and health
// check.
import assert from 'node:assert/strict';
import { parse } from 'yaml';
import { readText } from '../../support/sources.js';
import type { Lab } from '../lab.js';
import { AS_ROOT, type Host, machineIn, quoted, tryCluster } from './hosts.js';
import { stopAll, type Take } from './walk.js';

const DOCKERFILE = readText('deploy/docker/Dockerfile').replaceAll('\\\n', '');
const after = (start: string): string[] => DOCKERFILE.match(new RegExp(`(?<=^${start} ).*`, 'gm')) ?? [];
const words = (start: string): string[] => JSON.parse(after(start).join());

export const IMAGE = { variables: after('ENV'), entrypoint: words('ENTRYPOINT') };

export async function tryDocker(lab: Lab, take: Take): Promise<void> {
  const { services, secrets } = parse(readText('deploy/docker/compose.yaml'), { merge: true });
  const names = Object.keys(services);
  const dns = names.map((name, i) => `10.0.0.${11 + i} ${name}`);
  const operator = await machineIn(lab, 'docker', 19, dns);
  await operator.run(
    `! env ${quoted([...IMAGE.variables, ...IMAGE.entrypoint, ...words('CMD')])}`,
    /--insecure.*ERAFT_CONFIG/s,
  );
  await operator.run(['cert init eraft-1', 'openssl', 'chmod'].map(take).join(' && '));
  const hosts: Host[] = [];
  for (const [i, name] of names.entries()) {
    const { environment, command, secrets: mounted } = services[name];
    const machine = await machineIn(lab, 'docker', 11 + i, dns);
    for (const { source, target } of mounted)
      await machine.run(`install -D ${secrets[source].file} /run/secrets/${target}`);
    await machine.run(
      `export ${quoted([...IMAGE.variables, ...Object.entries(environment).map((pair) => pair.join('='))])}`,
    );
    hosts.push({
      machine,
      name,
      command: quoted([...IMAGE.entrypoint, ...command]),
      probes: [quoted(words('HEALTHCHECK .* CMD'))],
    });
  }
  const nodes = await tryCluster(operator, hosts);
  assert.ok(hosts[0]);
  const { machine } = hosts[0];
  await machine.run(take('compose exec').replace('docker compose exec eraft-1', ''), /leader/);
  // Emulate a client on the Docker host: 127.0.0.1 reaches one node, and the other nodes' names do not resolve.
  await machine.run(`unshare -m sh -c 'mount --bind /dev/null /etc/hosts && eraft put a b ${AS_ROOT}'`);
  await stopAll(nodes);
}

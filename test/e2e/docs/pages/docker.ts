// Tests the files and instructions in deploy/docker, without Docker. A sandbox machine emulates each container, with
// its environment, secrets, command and health check. Containers have the addresses 10.0.0.11 and up, and the
// operator's machine has 10.0.0.19.
import assert from 'node:assert/strict';
import { parse } from 'yaml';
import { readText } from '../../../support/sources.js';
import type { Sandbox } from '../sandbox.js';
import {
  addDeployMachine,
  type DeployedNode,
  linkServer,
  ROOT_AUTH_FLAGS,
  shellQuote,
  testDeployedCluster,
} from './deployed-cluster.js';
import { stopAll, type TakeSnippet } from './doc-test.js';

/** The Dockerfile, with continuation lines joined. */
const DOCKERFILE = readText('deploy/docker/Dockerfile').replaceAll('\\\n', '');
/** Returns the rest of each line that starts with `instruction`, which is a regular expression. */
const instructionArgs = (instruction: string): string[] =>
  DOCKERFILE.match(new RegExp(`(?<=^${instruction} ).*`, 'gm')) ?? [];
/** Parses the arguments of a Dockerfile instruction in exec form, which is a JSON array. */
const execFormArgs = (instruction: string): string[] => JSON.parse(instructionArgs(instruction).join());

export const IMAGE = { variables: instructionArgs('ENV'), entrypoint: execFormArgs('ENTRYPOINT') };

export async function testDocker(sandbox: Sandbox, takeSnippet: TakeSnippet): Promise<void> {
  const { services, secrets } = parse(readText('deploy/docker/compose.yaml'), { merge: true });
  const serviceNames = Object.keys(services);
  const hostsEntries = serviceNames.map((name, i) => `10.0.0.${11 + i} ${name}`);
  const operator = await addDeployMachine(sandbox, 'docker', 19, hostsEntries);
  await operator.run(
    // Without a configuration, the image's default command must fail, and name the two ways to proceed.
    `! env ${shellQuote([...IMAGE.variables, ...IMAGE.entrypoint, ...execFormArgs('CMD')])}`,
    /--insecure.*ERAFT_CONFIG/s,
  );
  // Create the certificates and other secrets that compose.yaml mounts.
  await operator.run(['cert init eraft-1', 'openssl', 'chmod'].map(takeSnippet).join(' && '));
  const deployed: DeployedNode[] = [];
  for (const [i, name] of serviceNames.entries()) {
    const { environment, command, secrets: mountedSecrets } = services[name];
    const machine = await addDeployMachine(sandbox, 'docker', 11 + i, hostsEntries);
    await machine.run(linkServer('/opt'));
    for (const { source, target } of mountedSecrets)
      await machine.run(`install -D ${secrets[source].file} /run/secrets/${target}`);
    await machine.run(
      `export ${shellQuote([...IMAGE.variables, ...Object.entries(environment).map((pair) => pair.join('='))])}`,
    );
    deployed.push({
      machine,
      name,
      command: shellQuote([...IMAGE.entrypoint, ...command]),
      probes: [shellQuote(execFormArgs('HEALTHCHECK .* CMD'))],
    });
  }
  const processes = await testDeployedCluster(operator, deployed);
  assert.ok(deployed[0]);
  const { machine } = deployed[0];
  await machine.run(takeSnippet('compose exec').replace('docker compose exec eraft-1', ''), /leader/);
  // Emulate a client on the Docker host by hiding /etc/hosts: 127.0.0.1 reaches one node, and the other nodes' names do
  // not resolve.
  await machine.run(`unshare -m sh -c 'mount --bind /dev/null /etc/hosts && eraft put a b ${ROOT_AUTH_FLAGS}'`);
  await stopAll(processes);
}

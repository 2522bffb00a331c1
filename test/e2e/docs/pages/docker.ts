// Tests the files and instructions in deploy/docker, without Docker. A sandbox machine emulates each container, with
// its environment, secrets, command and health check. Containers have the addresses 10.0.0.11 and up, and the
// operator's machine has 10.0.0.19.
import assert from 'node:assert/strict';
import { parse } from 'yaml';
import { EXIT } from '../../../../ts/cli/exit.js';
import { readText } from '../../../support/sources.js';
import type { BackgroundProcess, Machine, Sandbox } from '../sandbox.js';
import {
  addDeployMachine,
  type DeployedNode,
  linkServer,
  ROOT_AUTH_FLAGS,
  shellQuote,
  startNode,
  testDeployedCluster,
  waitUntilHealthy,
} from './deployed-cluster.js';
import { stopAll, type TakeSnippet } from './doc-test.js';
import { assertRefusesToStart, corruptLogOn, waitForMembers } from './lost-log.js';

/** The Dockerfile, with continuation lines joined. */
const DOCKERFILE = readText('deploy/docker/Dockerfile').replaceAll('\\\n', '');
/** Returns the rest of each line that starts with `instruction`, which is a regular expression. */
const instructionArgs = (instruction: string): string[] =>
  DOCKERFILE.match(new RegExp(`(?<=^${instruction} ).*`, 'gm')) ?? [];
/** Parses the arguments of a Dockerfile instruction in exec form, which is a JSON array. */
const execFormArgs = (instruction: string): string[] => JSON.parse(instructionArgs(instruction).join());

export const IMAGE = { variables: instructionArgs('ENV'), entrypoint: execFormArgs('ENTRYPOINT') };

const COMPOSE = readText('deploy/docker/compose.yaml');
const VOLUMES_DIR = '/var/lib/docker-volumes';

/** Gives `machine` the secrets, the data volume and the environment of a service in this text of compose.yaml. */
async function createContainer(machine: Machine, compose: string, name: string): Promise<DeployedNode> {
  const { name: project, services, secrets, volumes } = parse(compose, { merge: true });
  const { environment, command, secrets: mountedSecrets, volumes: mountedVolumes } = services[name];
  for (const { source, target } of mountedSecrets)
    await machine.run(`install -D ${secrets[source].file} /run/secrets/${target}`);
  const [volume, mountPath] = mountedVolumes[0].split(':');
  assert.ok(volume in volumes);
  const volumeDir = `${VOLUMES_DIR}/${project}_${volume}`;
  await machine.run(`mkdir -p ${volumeDir} && ln -sfn ${volumeDir} ${mountPath}`);
  await machine.run(
    `export ${shellQuote([...IMAGE.variables, ...Object.entries(environment).map((pair) => pair.join('='))])}`,
  );
  return {
    machine,
    name,
    command: shellQuote([...IMAGE.entrypoint, ...command]),
    probes: [shellQuote(execFormArgs('HEALTHCHECK .* CMD'))],
  };
}

/** Corrupts the log of `lost`, the stopped service eraft-3. Then replaces its node from the container `first`. */
async function replaceNode(
  operator: Machine,
  first: Machine,
  lost: DeployedNode,
  takeSnippet: TakeSnippet,
): Promise<BackgroundProcess> {
  await corruptLogOn(lost.machine, '/var/lib/eraft/data');
  await assertRefusesToStart(lost.machine, lost.command, EXIT.logLost);
  assert.equal(takeSnippet('compose stop'), `docker compose stop ${lost.name}`);
  await operator.run(['cert node', 'chmod'].map(takeSnippet).join(' && '));
  const edited = await operator.run(`cp deploy/docker/compose.yaml . && ${takeSnippet('sed')} && cat compose.yaml`);
  const compose = edited.replace(/command: .*--id=3.*\n/, takeSnippet('--join'));
  const replacement = await createContainer(lost.machine, compose, lost.name);
  const running = await startNode(replacement);
  await waitUntilHealthy(replacement);
  const takeExec = (fragment: string): string => takeSnippet(fragment).replace('docker compose exec eraft-1', '');
  await first.run(takeExec('node replace'));
  await waitForMembers(first, 'eraft node list --json --token-file /run/secrets/root.token', [1, 2, 4]);
  // The doctor may exit with 1, because its warnings depend on this machine.
  await first.retryUntil(`{ ${takeExec('eraft doctor')} --json || true; } | jq .state`, /^"(ok|warning)"/);
  await lost.machine.run(takeSnippet('volume rm').replace('docker volume rm ', `rm -r ${VOLUMES_DIR}/`));
  return running;
}

export async function testDocker(sandbox: Sandbox, takeSnippet: TakeSnippet): Promise<void> {
  const serviceNames = Object.keys(parse(COMPOSE).services);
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
    const machine = await addDeployMachine(sandbox, 'docker', 11 + i, hostsEntries);
    await machine.run(linkServer('/opt'));
    deployed.push(await createContainer(machine, COMPOSE, name));
  }
  const processes = await testDeployedCluster(operator, deployed);
  const [first, , third] = deployed;
  assert.ok(first && third);
  const { machine } = first;
  await machine.run(takeSnippet('compose exec').replace('docker compose exec eraft-1', ''), /leader/);
  // Emulate a client on the Docker host by hiding /etc/hosts: 127.0.0.1 reaches one node, and the other nodes' names do
  // not resolve.
  await machine.run(`unshare -m sh -c 'mount --bind /dev/null /etc/hosts && eraft put a b ${ROOT_AUTH_FLAGS}'`);

  await processes[2]?.stop('KILL');
  const replacement = await replaceNode(operator, machine, third, takeSnippet);
  // Without the second node, a read needs the replacement.
  await processes[1]?.stop('KILL');
  await operator.retryUntil(`eraft get greeting --endpoints eraft-3:2460 ${ROOT_AUTH_FLAGS}`, /^hello/);
  await stopAll([...processes.slice(0, 1), replacement]);
}

// Tests deploy/kubernetes with the commands of docs/how-to/deploy/kubernetes.md. A sandbox machine emulates each pod,
// with its environment, mounts, arguments and probes.
import assert from 'node:assert/strict';
import { EXIT } from '../../../../ts/cli/exit.js';
import { readText } from '../../../support/sources.js';
import type { BackgroundProcess, Machine, Sandbox } from '../sandbox.js';
import {
  addDeployMachine,
  type DeployedNode,
  shellQuote,
  startNode,
  testDeployedCluster,
  waitUntilHealthy,
} from './deployed-cluster.js';
import type { TakeSnippet } from './doc-test.js';
import { IMAGE } from './docker.js';
import { findByName, KubernetesApi, readManifest } from './kubernetes-api.js';
import { assertRefusesToStart, corruptLogOn } from './lost-log.js';

const MANIFEST = 'deploy/kubernetes/eraft.yaml';
// Of the two ConfigMaps, this takes the last one. The other is empty.
const { ConfigMap, Service, StatefulSet } = readManifest(MANIFEST);
const [CONTAINER] = StatefulSet.spec.template.spec.containers;

const mountPathOf = (volume: string): string => findByName(CONTAINER.volumeMounts, volume).mountPath;

/**
 * Emulates the pod's volumes. `files` maps the ConfigMap's file names to their contents, and `secretFiles` lists the
 * paths of the Secret's files as shell words.
 */
async function installMounts(machine: Machine, files: Record<string, string>, secretFiles: string): Promise<void> {
  await machine.run(
    `mkdir -p ${mountPathOf('nodes')} && install -D -m 440 -t ${mountPathOf('secrets')} ${secretFiles}`,
  );
  for (const [name, text] of Object.entries(files))
    await machine.run(`echo ${shellQuote([text])} > ${mountPathOf('nodes')}/${name}`);
}

async function setUpPod(machine: Machine, pod: string, address: string): Promise<DeployedNode> {
  const fields: Record<string, string> = {
    'metadata.name': pod,
    'metadata.namespace': 'default',
    // The Kubernetes worker node of the second pod has no zone label.
    "metadata.labels['topology.kubernetes.io/zone']": pod === 'eraft-2' ? '' : `zone-of-${pod}`,
  };
  await machine.run(`export ${shellQuote(IMAGE.variables)}`);
  for (const { name, value, valueFrom } of CONTAINER.env) {
    // The only variable from a ConfigMap is ERAFT_MUST_EXIST, which the page sets to false for the first start.
    const bootstrapValue = valueFrom?.configMapKeyRef && 'false';
    await machine.run(`export ${name}=${value ?? bootstrapValue ?? fields[valueFrom.fieldRef.fieldPath]}`);
  }
  // Kubernetes expands `$(NAME)` in arguments. Turn each one into a shell variable outside the single quotes.
  const command = shellQuote([...IMAGE.entrypoint, ...CONTAINER.args]).replaceAll(/\$\((\w+)\)/g, `'"$$$1"'`);
  // The kubelet connects to the pod's IP address and does not verify the certificate.
  const probes = [CONTAINER.livenessProbe, CONTAINER.readinessProbe].map(
    ({ httpGet: { scheme, port, path } }) =>
      `curl -k ${scheme}://${address}:${findByName(CONTAINER.ports, port).containerPort}${path}`,
  );
  return { machine, name: `${pod}.${Service.metadata.name}.default.svc`, command, probes };
}

/** Empties the volume of the third pod, which has stopped, and makes it node 4 with `joinCommand`. */
async function replaceEmptyVolume(
  operator: Machine,
  api: KubernetesApi,
  pod: DeployedNode,
  joinCommand: string,
): Promise<void> {
  // Without evidence that the volume is empty, the script changes nothing.
  await api.assertRefuses(joinCommand, /delete-volume/);
  const log = await pod.machine.run(`rm -r ${mountPathOf('data')} && ! ${pod.command}`, /ERAFT_DATA_MISSING/);
  await api.setLog('eraft-3', log);
  await api.assertRefuses(`${joinCommand} delete-volume 2`, /not node 2/);
  // The first run is interrupted after it has restarted the pod, whose log is then gone.
  await (await operator.start(joinCommand, /pod eraft-3 deleted/)).stop('KILL');
  await api.setLog('eraft-3', '');
  await api.join(joinCommand, 'eraft-3', pod.machine, () => startNode(pod));
  await waitUntilHealthy(pod);
  // A second run finds nothing to do, and deletes no volume.
  assert.doesNotMatch(await operator.run(`${joinCommand} delete-volume 3`), /deleted/);
  await pod.machine.run(`cat ${mountPathOf('nodes')}/eraft-3.json`, /"mustExist":true.*node-4/);
  await api.waitForMembers([1, 2, 4]);
}

/** Corrupts the log of the second pod, which has stopped, and makes it node 5 with `joinCommand`. */
async function replaceCorruptLog(
  api: KubernetesApi,
  pod: DeployedNode,
  joinCommand: string,
): Promise<BackgroundProcess> {
  await corruptLogOn(pod.machine, `${mountPathOf('data')}/data`);
  await api.setLog('eraft-2', await assertRefusesToStart(pod.machine, pod.command, EXIT.logLost));
  // The volume is deleted only if the operator names its node.
  await api.assertRefuses(joinCommand.replace(' delete-volume 2', ''), /lost part of its log.*delete-volume 2/);
  const running = await api.join(joinCommand, 'eraft-2', pod.machine, () => startNode(pod));
  await waitUntilHealthy(pod);
  await api.waitForMembers([1, 4, 5]);
  return running;
}

export async function testKubernetes(sandbox: Sandbox, takeSnippet: TakeSnippet): Promise<void> {
  const { replicas, ordinals, serviceName } = StatefulSet.spec;
  const pods = Array.from({ length: replicas }, (_, i) => `${StatefulSet.metadata.name}-${ordinals.start + i}`);
  const hostsEntries = pods.flatMap((pod, i) =>
    ['', '.default.svc', '.default.svc.cluster.local'].map(
      (suffix) => `10.0.0.${21 + i} ${pod}.${serviceName}${suffix}`,
    ),
  );
  // The operator's machine is 10.0.0.29. The pods start at 10.0.0.21.
  const operator = await addDeployMachine(sandbox, 'kubernetes', 29, hostsEntries);
  await operator.run(`${takeSnippet('cert init eraft-{')} && ${takeSnippet('openssl')}`);
  const [, secretFiles = ''] = /--from-file=(.*)/.exec(readText('docs/how-to/deploy/kubernetes.md')) ?? [];
  const deployed: DeployedNode[] = [];
  for (const [i, pod] of pods.entries()) {
    const machine = await addDeployMachine(sandbox, 'kubernetes', 21 + i, hostsEntries);
    await installMounts(machine, ConfigMap.data, secretFiles);
    deployed.push(await setUpPod(machine, pod, `10.0.0.${21 + i}`));
  }
  const processes = await testDeployedCluster(operator, deployed);
  const [first, second, third] = deployed;
  assert.ok(first && second && third);
  const takePodCommand = (fragment: string): string => takeSnippet(fragment).replace('kubectl exec eraft-1 --', '');
  await first.machine.retryUntil(takePodCommand('-- eraft status'), /leader/);
  await first.machine.retryUntil(takePodCommand('safe-to-stop'));
  // The operator deletes the ConfigMap eraft-bootstrap.
  for (const { machine } of deployed) await machine.run('unset ERAFT_MUST_EXIST');

  await processes[2]?.stop('KILL');
  const api = new KubernetesApi(operator, MANIFEST);
  await api.install();
  await operator.retryUntil(api.eraft('status --json'), /zone-of-eraft-1/);
  const joinThird = takeSnippet('join.sh eraft-3');
  await replaceEmptyVolume(operator, api, third, joinThird);
  await processes[1]?.stop('KILL');
  processes[1] = await replaceCorruptLog(api, second, takeSnippet('delete-volume 2'));
  // The volume of a running node is deleted too, if the operator names that node.
  await (await operator.start(`${joinThird} delete-volume 4`, /data-eraft-3 deleted/)).stop('KILL');

  // The replacements are voters, so they form a quorum when node 1 stops. When one of them stops too, the other still
  // passes its liveness probe (`probes[0]`), but fails its readiness probe (`probes[1]`).
  await processes[0]?.stop();
  await third.machine.retryUntil(`eraft get greeting --token-file ${mountPathOf('secrets')}/root.token`, /^hello/);
  await processes[1]?.stop('KILL');
  await third.machine.retryUntil(`${third.probes[0]} && ! ${third.probes[1]}`, /503/);
}

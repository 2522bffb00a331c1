// Tests deploy/kubernetes with the commands of docs/how-to/deploy/kubernetes.md. A sandbox machine emulates each pod,
// with its environment, mounts, arguments and probes.
import assert from 'node:assert/strict';
import { parseAllDocuments } from 'yaml';
import { ROOT, readText } from '../../../support/sources.js';
import type { Machine, Sandbox } from '../sandbox.js';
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

// Of the two ConfigMaps, this takes the last one. The other is empty.
const { ConfigMap, Service, StatefulSet } = Object.fromEntries(
  parseAllDocuments(readText('deploy/kubernetes/eraft.yaml')).map((object) => [object.get('kind'), object.toJS()]),
);
const [CONTAINER] = StatefulSet.spec.template.spec.containers;

// biome-ignore lint/suspicious/noExplicitAny: parsed YAML
const findByName = (list: any[], name: string): any => list.find((item) => item.name === name);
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

/**
 * Runs `joinCommand` for the third pod, which has stopped, and empties that pod's volume. kubectl.sh keeps the Secret,
 * the ConfigMap and the pod's log as files in api/. This function restarts the pod, as the kubelet would.
 */
async function rejoin(operator: Machine, pod: DeployedNode, joinCommand: string): Promise<void> {
  // Without evidence that the volume is empty, the script changes nothing.
  await operator.run(`! ${joinCommand} && test ! -e api/secret`, /delete-volume/);
  await pod.machine.run(
    `rm -r ${mountPathOf('data')} && ! ${pod.command} 2> api/log && cat api/log`,
    /ERAFT_DATA_MISSING/,
  );
  await operator.run(`! ${joinCommand} delete-volume 2 && test ! -e api/secret`, /not node 2/);
  // The first run is interrupted after it has restarted the pod, whose log is then gone.
  await (await operator.start(joinCommand, /pod eraft-3 deleted/)).stop('KILL');
  await operator.run('rm api/log');
  const script = await operator.start(`${joinCommand} && echo succeeded`, /pod eraft-3 deleted/);
  await installMounts(pod.machine, {}, 'api/secret/*');
  await pod.machine.run(`cp api/configmap/* ${mountPathOf('nodes')}`);
  await startNode(pod);
  await script.waitForOutput(/succeeded/);
  await waitUntilHealthy(pod);
  // A second run finds nothing to do, and deletes no volume.
  assert.doesNotMatch(await operator.run(`${joinCommand} delete-volume 3`), /deleted/);
  await operator.run('cat api/configmap/eraft-3.toml', /mustExist = true.*node-4/s);
  // The volume of a running node is deleted only if the operator names that node.
  await (await operator.start(`${joinCommand} delete-volume 4`, /data-eraft-3 deleted/)).stop('KILL');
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
  const [first, , third] = deployed;
  assert.ok(first && third);
  const takePodCommand = (fragment: string): string => takeSnippet(fragment).replace('kubectl exec eraft-1 --', '');
  await first.machine.retryUntil(takePodCommand('-- eraft status'), /leader/);
  await first.machine.retryUntil(takePodCommand('safe-to-stop'));
  // The operator deletes the ConfigMap eraft-bootstrap.
  for (const { machine } of deployed) await machine.run('unset ERAFT_MUST_EXIST');

  await processes[2]?.stop('KILL');
  await operator.run(`mkdir api && ln -s '${ROOT}/test/e2e/docs/pages/kubectl.sh' api/kubectl && PATH=$PWD/api:$PATH`);
  const status = `kubectl exec eraft-1 -- eraft status --json --token-file ${mountPathOf('secrets')}/root.token`;
  await operator.retryUntil(status, /zone-of-eraft-1/);
  await rejoin(operator, third, takeSnippet('join.sh'));
  await operator.retryUntil(`${status} | jq -c '[.nodes[].id]'`, /\[1,2,4]/);

  // The replacement is a voter, so it forms a quorum with node 2 when node 1 stops. When node 2 stops too, it still
  // passes its liveness probe (`probes[0]`), but fails its readiness probe (`probes[1]`).
  await processes[0]?.stop();
  await third.machine.retryUntil(`eraft get greeting --token-file ${mountPathOf('secrets')}/root.token`, /^hello/);
  await processes[1]?.stop('KILL');
  await third.machine.retryUntil(`${third.probes[0]} && ! ${third.probes[1]}`, /503/);
}

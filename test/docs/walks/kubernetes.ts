// Tests deploy/kubernetes. A sandbox machine emulates each pod, with its environment, mounts, arguments and probes.
import assert from 'node:assert/strict';
import { parseAllDocuments } from 'yaml';
import { readText } from '../../support/sources.js';
import type { Lab, Machine } from '../lab.js';
import { IMAGE } from './docker.js';
import { type Host, machineIn, probe, quoted, start, tryCluster } from './hosts.js';
import type { Take } from './walk.js';

const { ConfigMap, Service, StatefulSet } = Object.fromEntries(
  parseAllDocuments(readText('deploy/kubernetes/eraft.yaml')).map((object) => [object.get('kind'), object.toJS()]),
);
const [CONTAINER] = StatefulSet.spec.template.spec.containers;

// biome-ignore lint/suspicious/noExplicitAny: parsed YAML
const named = (list: any[], name: string): any => list.find((each) => each.name === name);
const mountOf = (volume: string): string => named(CONTAINER.volumeMounts, volume).mountPath;

async function configure(machine: Machine, files: Record<string, string>, secretFiles: string): Promise<void> {
  await machine.run(`mkdir -p ${mountOf('nodes')} && install -D -m 440 -t ${mountOf('secrets')} ${secretFiles}`);
  for (const [name, text] of Object.entries(files))
    await machine.run(`echo ${quoted([text])} > ${mountOf('nodes')}/${name}`);
}

async function podOn(machine: Machine, pod: string, address: string): Promise<Host> {
  const fields: Record<string, string> = { 'metadata.name': pod, 'metadata.namespace': 'default' };
  await machine.run(`export ${quoted(IMAGE.variables)}`);
  for (const { name, value, valueFrom } of CONTAINER.env)
    await machine.run(`export ${name}=${value ?? fields[valueFrom.fieldRef.fieldPath]}`);
  const command = quoted([...IMAGE.entrypoint, ...CONTAINER.args]).replaceAll(/\$\((\w+)\)/g, `'"$$$1"'`);
  // The kubelet connects to the pod's IP address and does not verify the certificate.
  const probes = [CONTAINER.livenessProbe, CONTAINER.readinessProbe].map(
    ({ httpGet: { scheme, port, path } }) =>
      `curl -k ${scheme}://${address}:${named(CONTAINER.ports, port).containerPort}${path}`,
  );
  return { machine, name: `${pod}.${Service.metadata.name}.default.svc`, command, probes };
}

export async function tryKubernetes(lab: Lab, take: Take): Promise<void> {
  const { replicas, ordinals, serviceName } = StatefulSet.spec;
  const pods = Array.from({ length: replicas }, (_, i) => `${StatefulSet.metadata.name}-${ordinals.start + i}`);
  const dns = pods.flatMap((pod, i) =>
    ['', '.default.svc', '.default.svc.cluster.local'].map((end) => `10.0.0.${21 + i} ${pod}.${serviceName}${end}`),
  );
  const operator = await machineIn(lab, 'kubernetes', 29, dns);
  await operator.run(`${take('cert init eraft-{')} && ${take('openssl')}`);
  const [, secretFiles = ''] = /--from-file=(.*)/.exec(readText('docs/deployment.md')) ?? [];
  const hosts: Host[] = [];
  for (const [i, pod] of pods.entries()) {
    const machine = await machineIn(lab, 'kubernetes', 21 + i, dns);
    await configure(machine, ConfigMap.data, secretFiles);
    hosts.push(await podOn(machine, pod, `10.0.0.${21 + i}`));
  }
  const nodes = await tryCluster(operator, hosts);
  const [first, , third] = hosts;
  assert.ok(first && third);
  const inPod = (part: string): string => take(part).replace('kubectl exec eraft-1 --', '');
  await first.machine.run(inPod('-- eraft status'), /leader/);

  await nodes[2]?.stop('KILL');
  await third.machine.run(`rm -r ${mountOf('data')}`);
  await operator.run(take('cert node 4'));
  await configure(third.machine, { 'eraft-3.toml': take('join =') }, 'eraft-certs/node-4.*');
  await start(third);
  await probe(third);
  await first.machine.run(inPod('node replace'));

  // The replacement node is a voter. Without a quorum it fails its readiness probe, but still passes its liveness
  // probe.
  await nodes[0]?.stop();
  await third.machine.until(`eraft get greeting --token-file ${mountOf('secrets')}/root.token`, /^hello/);
  await nodes[1]?.stop('KILL');
  await third.machine.until(`${third.probes[0]} && ! ${third.probes[1]}`, /503/);
}

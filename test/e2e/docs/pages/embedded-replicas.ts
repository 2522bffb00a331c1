// Tests the guides for embedded replicas: under the real PM2, and on machines that emulate the pods of a StatefulSet.
// Both deploy a new version while requests arrive, and check that each request is counted exactly once.
import assert from 'node:assert/strict';
import { parseAllDocuments } from 'yaml';
import { readText } from '../../../support/sources.js';
import type { Machine, Sandbox } from '../sandbox.js';
import { addDeployMachine } from './deployed-cluster.js';
import type { TakeSnippet } from './doc-test.js';

const nextVersion = (program: string): string => program.replace('`visits:', '`new visits:');

/** Sends requests one after another while `action` runs. Each must succeed, and add one to the counter. */
async function assertServesDuring(client: Machine, url: () => string, action: () => Promise<unknown>): Promise<void> {
  const visit = async () => Number(/visits: (\d+)/.exec(await client.run(`curl -m 60 ${url()} && sleep 0.02`))?.[1]);
  let visits = await visit();
  let isDone = false;
  const sendRequests = async () => {
    while (!isDone) assert.equal(await visit(), ++visits);
  };
  await Promise.all([sendRequests(), action().finally(() => (isDone = true))]);
}

export async function testPm2(sandbox: Sandbox, takeSnippet: TakeSnippet): Promise<void> {
  const machines = await sandbox.addThreeMachines();
  const [first, second] = machines;
  for (const machine of machines) await machine.run('export PM2_HOME=/var/lib/pm2');
  const app = takeSnippet('createServer');
  const config = takeSnippet('exec_mode');
  const reload = takeSnippet('pm2 reload app');
  sandbox.writeFile('app.mjs', app);
  sandbox.writeFile('ecosystem.config.json', config);
  await first.run(takeSnippet('pm2 start'));
  await first.run(takeSnippet('curl'), /visits: 1,/);
  // The second reload replaces two instances at a time. The new version runs its node on the calling thread.
  sandbox.writeFile('app.mjs', nextVersion(app).replace('shared: true,', `$& thread: 'caller',`));
  for (const command of [reload, reload.replace(' --parallel 1', '')]) {
    await assertServesDuring(
      second,
      () => '10.0.0.1:8080',
      () => first.run(command),
    );
    for (const id of [1, 2, 3])
      await first.retryUntil('curl 127.0.0.1:8080', new RegExp(`^new .*node: ${id}, owner: true`));
  }
  // PM2's daemon holds the port of the service, but must not hold those of the nodes.
  assert.doesNotMatch(await first.run(`ss -ltnp | grep ':257'`), /PM2/);
  await first.run('npx pm2 kill && rm -r data-*');

  await first.run('eraft cert init 10.0.0.1 10.0.0.2 10.0.0.3');
  const [idLine, peerLines] = [takeSnippet('env.MACHINE_ID'), takeSnippet('tls:')];
  const onMachines = app.replace(/const id = .*\n/, idLine).replace(/ +peers: .*\n/, peerLines);
  sandbox.writeFile('app.mjs', onMachines);
  sandbox.writeFile('ecosystem.config.json', config.replace('"instances": 3', '"instances": 2'));
  const start = takeSnippet('MACHINE_ID=1');
  await Promise.all(machines.map((machine, i) => machine.run(start.replace('=1', `=${i + 1}`))));
  await second.retryUntil('curl 10.0.0.1:8080');
  sandbox.writeFile('app.mjs', nextVersion(onMachines));
  await assertServesDuring(
    second,
    () => '10.0.0.1:8080',
    () => first.run(reload),
  );
  await first.retryUntil('curl 127.0.0.1:8080', /^new .*node: 1, owner: true/);
}

// Of the two Services, this takes the last one, which is headless.
const { Service, StatefulSet } = Object.fromEntries(
  parseAllDocuments(readText('deploy/kubernetes/embedded.yaml')).map((object) => [object.get('kind'), object.toJS()]),
);
const [CONTAINER] = StatefulSet.spec.template.spec.containers;
const COMMAND = `exec setpriv --no-new-privs --bounding-set=-all ${CONTAINER.command.join(' ')}`;

// biome-ignore lint/suspicious/noExplicitAny: parsed YAML
const findByName = (list: any[], name: string): any => list.find((item) => item.name === name);
const mountPathOf = (volume: string): string => findByName(CONTAINER.volumeMounts, volume).mountPath;
const portOf = (name: string): number => findByName(CONTAINER.ports, name).containerPort;

interface Pod {
  readonly name: string;
  readonly machine: Machine;
  address: string;
}

async function addPod(sandbox: Sandbox, index: number): Promise<Pod> {
  const name = `${StatefulSet.metadata.name}-${StatefulSet.spec.ordinals.start + index}`;
  const machine = await addDeployMachine(sandbox, '.', 21 + index);
  const fields: Record<string, string> = { 'metadata.name': name, 'metadata.namespace': 'default' };
  // The only variable from a ConfigMap is MUST_EXIST, which the page sets to false for the first start.
  for (const { name: variable, valueFrom } of CONTAINER.env)
    await machine.run(
      `export ${variable}=${valueFrom.configMapKeyRef ? 'false' : fields[valueFrom.fieldRef.fieldPath]}`,
    );
  await machine.run(`install -D -m 440 -t ${mountPathOf('secrets')} eraft-certs/{ca.crt,root.token,node-*}`);
  await machine.run(`mkdir ${mountPathOf('data')}`);
  return { name, machine, address: `10.0.0.${21 + index}` };
}

async function updateDns(pods: readonly Pod[]): Promise<void> {
  const lines = pods.map(({ name, address }) => `${address} ${name}.${Service.metadata.name}.default.svc`);
  for (const { machine } of pods)
    await machine.run(`echo '${lines.join('\n')}' > /etc/hosts.new && mv /etc/hosts{.new,}`);
}

async function waitUntilReady({ machine, address }: Pod): Promise<void> {
  for (const { httpGet } of [CONTAINER.startupProbe, CONTAINER.livenessProbe, CONTAINER.readinessProbe])
    await machine.retryUntil(`curl -k '${httpGet.scheme}://${address}:${portOf(httpGet.port)}${httpGet.path}'`);
}

export async function testEmbeddedKubernetes(sandbox: Sandbox, takeSnippet: TakeSnippet): Promise<void> {
  assert.equal(StatefulSet.spec.serviceName, Service.metadata.name);
  assert.ok(Service.spec.publishNotReadyAddresses && StatefulSet.spec.podManagementPolicy === 'Parallel');
  const client = await sandbox.addMachine(29);
  await client.run(`${takeSnippet('cert init')} && ${takeSnippet('openssl')}`);
  const app = takeSnippet('createServer');
  sandbox.writeFile('app.mjs', app);
  const pods: Pod[] = [];
  for (let i = 0; i < StatefulSet.spec.replicas; i++) pods.push(await addPod(sandbox, i));
  // A pod has no DNS record until it has started.
  const processes = await Promise.all(pods.map(({ machine }) => machine.start(COMMAND, /listening for clients/)));
  await updateDns(pods);
  await Promise.all(pods.map(waitUntilReady));
  // The operator deletes the ConfigMap shop-bootstrap.
  for (const { machine } of pods) await machine.run('unset MUST_EXIST');

  sandbox.writeFile('app.mjs', nextVersion(app));
  for (const [i, pod] of [...pods.entries()].reverse()) {
    // The Service sends requests to the other pods in turn.
    const others = pods.filter((other) => other !== pod);
    let count = 0;
    const url = () => `${others[count++ % others.length]?.address}:${portOf('http')}`;
    await assertServesDuring(client, url, async () => {
      await processes[i]?.stop('TERM');
      // The new pod has another address, which DNS learns only after the program has started.
      const address = `10.0.1.${21 + i}`;
      await pod.machine.run(`ip address del ${pod.address}/8 dev eth0 && ip address add ${address}/8 dev eth0`);
      pod.address = address;
      processes[i] = await pod.machine.start(COMMAND, /listening for clients/);
      await updateDns(pods);
      await waitUntilReady(pod);
    });
    await client.run(`curl ${pod.address}:${portOf('http')}`, /^new visits/);
  }

  await processes[0]?.stop('KILL');
  await pods[0]?.machine.run(`rm -r ${mountPathOf('data')}/* && ! (${COMMAND})`, /ERAFT_DATA_MISSING/);
}

// Tests the guides for embedded replicas: under the real PM2, and on machines that emulate the pods of a StatefulSet.
// Both deploy a new version while requests arrive, check that each request is counted exactly once, and replace nodes.
import assert from 'node:assert/strict';
import { EXIT } from '../../../../ts/cli/exit.js';
import type { BackgroundProcess, Machine, Sandbox } from '../sandbox.js';
import { snippetsOf } from '../snippets.js';
import { addDeployMachine } from './deployed-cluster.js';
import type { TakeSnippet } from './doc-test.js';
import { findByName, KubernetesApi, readManifest } from './kubernetes-api.js';
import { assertRefusesToStart, corruptLogOn, waitForMembers } from './lost-log.js';

const nextVersion = (program: string): string => program.replace('`visits:', '`new visits:');

async function countVisit(client: Machine, url: string): Promise<number> {
  return Number(/visits: (\d+)/.exec(await client.run(`curl -m 60 ${url}`))?.[1]);
}

/** Sends requests one after another while `action` runs. Each must succeed, and add one to the counter. */
async function assertServesDuring(client: Machine, url: () => string, action: () => Promise<unknown>): Promise<void> {
  const visit = () => countVisit(client, `${url()} && sleep 0.02`);
  let visits = await visit();
  let isDone = false;
  const sendRequests = async () => {
    while (!isDone) assert.equal(await visit(), ++visits);
  };
  await Promise.all([sendRequests(), action().finally(() => (isDone = true))]);
}

/** The program `replace.mjs`, to which pm2.md refers. */
const REPLACE_PROGRAM =
  snippetsOf('docs/how-to/develop/embed.md').find(({ text }) => text.includes('cluster.replace('))?.text ??
  assert.fail('embed.md has no replace.mjs');

/** Stops these PM2 instances, corrupts the log of node 3, and checks that PM2 starts each of them only once more. */
async function loseLogUnderPm2(machine: Machine, instances: readonly number[]): Promise<void> {
  await machine.run(`npx pm2 stop ${instances.join(' ')}`);
  await corruptLogOn(machine, 'data-3');
  await machine.run(`npx pm2 reset all && npx pm2 restart ${instances.join(' ')}`);
  const states = `npx pm2 jlist | jq -c '[.[${instances}].pm2_env | [.status, .exit_code, .restart_time]] | unique'`;
  await machine.retryUntil(states, new RegExp(`^\\[\\["stopped",${EXIT.logLost},0]]`));
  await machine.run('cat $PM2_HOME/logs/*', /ERAFT_LOG_LOST/);
}

/** Checks that node 4 runs on `machine`, in the place of node 3, and continues to count from `visits`. */
async function assertReplacedUnderPm2(machine: Machine, visits: number): Promise<void> {
  await waitForMembers(machine, 'curl 127.0.0.1:8080/nodes', [1, 2, 4]);
  assert.equal(await countVisit(machine, '127.0.0.1:8080'), visits + 1);
  await machine.retryUntil('curl 127.0.0.1:8080', /node: 4, owner: true/);
  await machine.run('test -e data-3/identity');
}

const withNode4 = (app: string): string => app.replace('[1, 2, 3]', '[1, 2, 4]').replace(" 3: '", " 4: '");
const NODES_ROUTE = `if (_request.url === '/nodes') return response.end(JSON.stringify(await store.cluster.nodes()));`;

export async function testPm2(sandbox: Sandbox, takeSnippet: TakeSnippet): Promise<void> {
  const machines = await sandbox.addThreeMachines();
  const [first, second, third] = machines;
  for (const machine of machines) await machine.run('export PM2_HOME=/var/lib/pm2');
  const app = takeSnippet('createServer').replace('try {', `$& ${NODES_ROUTE}`);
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

  let visits = await countVisit(first, '127.0.0.1:8080');
  await loseLogUnderPm2(first, [2]);
  sandbox.writeFile('replace.mjs', REPLACE_PROGRAM);
  await first.run('node replace.mjs', /node 4 has replaced node 3/);
  sandbox.writeFile('app.mjs', withNode4(app));
  await first.run(takeSnippet('pm2 restart 2'));
  await assertReplacedUnderPm2(first, visits);
  // The other instances accept the changed `peers` too.
  await first.run(reload);
  for (const id of [1, 2])
    await first.retryUntil('curl 127.0.0.1:8080', new RegExp(`^visits.*node: ${id}, owner: true`));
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

  visits = await countVisit(first, '127.0.0.1:8080');
  await loseLogUnderPm2(third, [0, 1]);
  const tls = /tls: .*/.exec(peerLines)?.[0].replaceAll(/\$\{id}/g, '4');
  const options = `peerListen: '10.0.0.3:2470', join: '10.0.0.1:2470', ${tls} }`;
  sandbox.writeFile('replace.mjs', REPLACE_PROGRAM.replace(/peerListen: .* }/, options));
  await third.run('eraft cert node 4 10.0.0.3 && node replace.mjs', /node 4 has replaced node 3/);
  sandbox.writeFile('app.mjs', withNode4(onMachines));
  await third.run(takeSnippet('MACHINE_ID=4'));
  await assertReplacedUnderPm2(third, visits);
}

const MANIFEST = 'deploy/kubernetes/embedded.yaml';
// Of the two Services, this takes the last one, which is headless.
const { Service, StatefulSet } = readManifest(MANIFEST);
const [CONTAINER] = StatefulSet.spec.template.spec.containers;
const COMMAND = `exec setpriv --no-new-privs --bounding-set=-all ${CONTAINER.command.join(' ')}`;

const mountPathOf = (volume: string): string => findByName(CONTAINER.volumeMounts, volume).mountPath;
const portOf = (name: string): number => findByName(CONTAINER.ports, name).containerPort;

interface Pod {
  readonly name: string;
  readonly machine: Machine;
  address: string;
  process?: BackgroundProcess;
}

const hostOf = ({ name }: Pod): string => `${name}.${Service.metadata.name}.default.svc`;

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

async function updateDns(pods: readonly Pod[], operator: Machine): Promise<void> {
  const lines = pods.map((pod) => `${pod.address} ${hostOf(pod)} ${hostOf(pod)}.cluster.local`);
  for (const machine of [operator, ...pods.map((pod) => pod.machine)])
    await machine.run(`echo '${lines.join('\n')}' > /etc/hosts.new && mv /etc/hosts{.new,}`);
}

/** Starts the pod's program. As the kubelet does, it first maps the pod's fully qualified name to its address. */
async function startPod(pod: Pod): Promise<void> {
  const name = `${hostOf(pod)}.cluster.local`;
  await pod.machine.run(`sed -i 's/ ${name}//' /etc/hosts && echo '${pod.address} ${name}' >> /etc/hosts`);
  pod.process = await pod.machine.start(COMMAND, /listening for clients/);
}

async function waitUntilReady({ machine, address }: Pod): Promise<void> {
  for (const { httpGet } of [CONTAINER.startupProbe, CONTAINER.livenessProbe, CONTAINER.readinessProbe])
    await machine.retryUntil(`curl -k '${httpGet.scheme}://${address}:${portOf(httpGet.port)}${httpGet.path}'`);
}

/** Kills the pod, and corrupts its log. The program does not catch the error of `Store.open`, so Node exits with 1. */
async function loseLog(api: KubernetesApi, pod: Pod): Promise<void> {
  await pod.process?.stop('KILL');
  await corruptLogOn(pod.machine, `${mountPathOf('data')}/data`);
  await api.setLog(pod.name, await assertRefusesToStart(pod.machine, COMMAND, 1));
}

async function testReplacements(operator: Machine, pods: readonly Pod[], takeSnippet: TakeSnippet): Promise<void> {
  const [, second, third] = pods;
  assert.ok(second && third);
  const api = new KubernetesApi(operator, MANIFEST);
  await api.install();
  await operator.run(api.eraft('shard split m'));
  const visit = ({ address }: Pod) => countVisit(operator, `${address}:${portOf('http')}`);
  let visits = await visit(third);
  const join = async (command: string, pod: Pod, members: readonly number[]): Promise<void> => {
    await api.join(command, pod.name, pod.machine, () => startPod(pod));
    await waitUntilReady(pod);
    await api.waitForMembers(members);
    assert.equal(await visit(pod), ++visits);
  };

  await third.process?.stop('KILL');
  const emptyVolume = `rm -r ${mountPathOf('data')}/* && ! (${COMMAND})`;
  await api.setLog(third.name, await third.machine.run(emptyVolume, /ERAFT_DATA_MISSING/));
  await join(takeSnippet('join.sh shop-3'), third, [1, 2, 4]);

  await loseLog(api, second);
  const joinSecond = takeSnippet('delete-volume 2');
  await api.assertRefuses(joinSecond.replace(' delete-volume 2', ''), /lost part of its log.*delete-volume 2/);
  await join(joinSecond, second, [1, 4, 5]);
  // A replacement restarts with the file that the script has left.
  await second.process?.stop('TERM');
  await startPod(second);
  await waitUntilReady(second);

  // The script keeps a volume that holds the last copy of a shard, although the cluster has a leader.
  const shard = (await operator.run(`${api.eraft('shard list --json')} | jq '.shards[1].id'`)).trim();
  await operator.run(api.eraft(`shard move ${shard} 5 --force`));
  await loseLog(api, second);
  await api.assertRefuses(joinSecond.replace(/2$/, '5'), /last copy/);
}

export async function testEmbeddedKubernetes(sandbox: Sandbox, takeSnippet: TakeSnippet): Promise<void> {
  assert.equal(StatefulSet.spec.serviceName, Service.metadata.name);
  assert.ok(Service.spec.publishNotReadyAddresses && StatefulSet.spec.podManagementPolicy === 'Parallel');
  const client = await addDeployMachine(sandbox, '.', 29);
  await client.run(`${takeSnippet('cert init')} && ${takeSnippet('openssl')}`);
  const app = takeSnippet('createServer');
  sandbox.writeFile('app.mjs', app);
  const pods: Pod[] = [];
  for (let i = 0; i < StatefulSet.spec.replicas; i++) pods.push(await addPod(sandbox, i));
  // A pod has no DNS record until it has started.
  await Promise.all(pods.map(startPod));
  await updateDns(pods, client);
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
      await pod.process?.stop('TERM');
      // The new pod has another address, which DNS learns only after the program has started.
      const address = `10.0.1.${21 + i}`;
      await pod.machine.run(`ip address del ${pod.address}/8 dev eth0 && ip address add ${address}/8 dev eth0`);
      pod.address = address;
      await startPod(pod);
      await updateDns(pods, client);
      await waitUntilReady(pod);
    });
    await client.run(`curl ${pod.address}:${portOf('http')}`, /^new visits/);
  }

  await testReplacements(client, pods, takeSnippet);
}

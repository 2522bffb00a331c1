// Doc tests of "Deploy a cluster with TLS and users", and of the pages that continue from it. Each machine has its own
// home directory, so it has only the files that the page copies to it.
import assert from 'node:assert/strict';
import { ROOT, readText } from '../../../support/sources.js';
import type { Machine, Sandbox } from '../sandbox.js';
import { createPackages, type DeployedNode, MOUNT_INSTALL_DIRS, testDeployedCluster } from './deployed-cluster.js';
import { PEER_LIST, type TakeSnippet, votersPattern } from './doc-test.js';

/** Shell functions that replace `ssh` and `scp`. The files of a host are in `$HOMES/<address>`. */
const FAKE_SSH = `
  ssh() { (cd "$HOMES/\${1#*@}" && "\${@:2}"); }
  scp() { local target=\${!#}; target=\${target#*@}; cp "\${@:1:$#-1}" "$HOMES/\${target/://}"; }`;
const AUTH_FLAGS =
  '--auth --root-token-file ../10.0.0.9/eraft-certs/root.token --tls-ca ../10.0.0.9/eraft-certs/ca.crt';

async function addHost(sandbox: Sandbox, number: number): Promise<Machine> {
  const machine = await sandbox.addMachine(number);
  await machine.run(`export CURL_HOME=$HOME HOMES=$PWD HOME=$PWD/10.0.0.${number} && mkdir ~ && cd ${FAKE_SSH}`);
  return machine;
}

async function runAll(machine: Machine, commands: readonly string[]): Promise<void> {
  for (const command of commands) await machine.run(command);
}

/** Follows the steps that install and configure the three nodes. */
async function installNodes(machines: readonly Machine[], takeSnippet: TakeSnippet): Promise<DeployedNode[]> {
  const variables = takeSnippet('ID=1');
  const steps = [
    'cd ~/eraft-setup',
    'tar -x',
    'ln -s',
    '-o eraft',
    '-m 750',
    'ca.crt root.token',
    '$ID.crt',
    '$ID.key',
    '<<EOF',
  ]
    .concat('eraft.toml /etc', '-m 644')
    .map(takeSnippet);
  const command = `/opt/eraft/bin/${takeSnippet('eraft serve')}`;
  assert.ok(readText('deploy/systemd/eraft.service').includes(`\nExecStart=${command}\n`));
  for (const [i, machine] of machines.entries()) {
    await runAll(machine, [
      // The user namespace has only one user and one group, so name them `eraft`.
      'echo eraft:x:0: > /etc/group.new && mv /etc/group{.new,}',
      'echo eraft:x:0:0::/: > /etc/passwd.new && mv /etc/passwd{.new,}',
      'mount -t tmpfs tmpfs /etc/systemd/system',
      MOUNT_INSTALL_DIRS,
      variables.replaceAll(/\b1\b/g, `${i + 1}`),
      ...steps,
      // A newly formatted data disk contains this directory.
      'mkdir /var/lib/eraft/lost+found',
    ]);
  }
  // The page's configuration must equal the example file, apart from comments and blank lines.
  await machines[0]?.run(`grep -v '^#' '${ROOT}/deploy/systemd/eraft.toml' | diff -B - /etc/eraft/eraft.toml`);
  return machines.map((machine, i) => ({ machine, name: `10.0.0.${i + 1}`, command, probes: [] }));
}

export async function testSecureCluster(sandbox: Sandbox, takeSnippet: TakeSnippet): Promise<void> {
  const workstation = await addHost(sandbox, 9);
  const application = await addHost(sandbox, 8);
  const nodes = await Promise.all([1, 2, 3].map((id) => addHost(sandbox, id)));
  await runAll(workstation, [
    `${createPackages('clone/build/packages')} && cp -r '${ROOT}/deploy' clone`,
    takeSnippet('mkdir'),
    takeSnippet('cp -r').replace('/path/to/eraft', '~/clone'),
    ...['cert init', 'openssl', 'for n'].map(takeSnippet),
  ]);
  await testDeployedCluster(workstation, await installNodes(nodes, takeSnippet));
  await runAll(workstation, ['export', 'export'].map(takeSnippet));
  await workstation.retryUntil(takeSnippet('eraft status'), /leader/);
  const finish = [...['sed -i', 'rm -r'].map(takeSnippet), 'grep "mustExist = true" /etc/eraft/eraft.toml'];
  for (const node of nodes) await runAll(node, finish);

  await runAll(workstation, ['user add', 'ssh app', 'scp'].map(takeSnippet));
  await application.run(takeSnippet('npm init'));
  sandbox.writeFile('10.0.0.8/shop/app.mjs', takeSnippet('Client.connect'));
  await application.run(takeSnippet('node app.mjs'), /^hello\nERAFT_FORBIDDEN\n$/);
}

async function startSecureNode(sandbox: Sandbox, id: number, flags: string): Promise<void> {
  const machine = await addHost(sandbox, id);
  await machine.run('mkdir -p etc/eraft');
  for (const end of ['crt', 'key'])
    await machine.run(`cp ../10.0.0.9/eraft-certs/node-${id}.${end} etc/eraft/node.${end}`);
  const tlsFlags = '--tls-cert etc/eraft/node.crt --tls-key etc/eraft/node.key';
  await machine.start(`eraft serve --listen 10.0.0.${id}:2460 ${AUTH_FLAGS} ${tlsFlags} ${flags}`);
}

/** Starts three nodes with TLS and access control, and returns a workstation that is set up to administer them. */
async function startSecureCluster(sandbox: Sandbox, flags = ''): Promise<Machine> {
  const workstation = await addHost(sandbox, 9);
  await runAll(workstation, [
    'eraft cert init 10.0.0.{1,2,3} && openssl rand -hex 32 > eraft-certs/root.token',
    'export ERAFT_ENDPOINTS=10.0.0.1:2460 ERAFT_TLS_CA=eraft-certs/ca.crt ERAFT_TOKEN_FILE=eraft-certs/root.token',
  ]);
  await Promise.all([1, 2, 3].map((id) => startSecureNode(sandbox, id, `--id ${id} --peers ${PEER_LIST} ${flags}`)));
  await workstation.retryUntil('eraft node list', votersPattern(3));
  return workstation;
}

export async function testCertificates(sandbox: Sandbox, takeSnippet: TakeSnippet): Promise<void> {
  const clientCerts = '--tls-client-certs optional';
  assert.ok(readText('docs/how-to/deploy/certificates.md').includes(clientCerts));
  const workstation = await startSecureCluster(sandbox, clientCerts);
  // Node 1 must present its renewed certificate without a restart.
  await runAll(workstation, ['--force', 'scp', 'scp'].map(takeSnippet));
  const renewed = await workstation.run('openssl x509 -noout -enddate -serial -in eraft-certs/node-1.crt');
  await workstation.retryUntil(`${takeSnippet('s_client')} -serial`, new RegExp(renewed));

  await workstation.run(takeSnippet('cert node 4'));
  await startSecureNode(sandbox, 4, `--peer-listen 10.0.0.4:2470 --join 10.0.0.1:2470 ${clientCerts}`);
  await runAll(workstation, ['cert client', 'user add'].map(takeSnippet));
  await workstation.retryUntil(takeSnippet('node list'), /^4 +learner +yes/m);
}

export async function testUsers(sandbox: Sandbox, takeSnippet: TakeSnippet): Promise<void> {
  const workstation = await startSecureCluster(sandbox);
  await runAll(workstation, ['umask', 'add ada'].map(takeSnippet));
  await runAll(workstation, ['export ERAFT_TOKEN_FILE=ada.token', takeSnippet('add orders')]);
  await workstation.run(takeSnippet('user list'), /ada.*orders/s);
  await workstation.run(takeSnippet('eraft put'));
  const readCommand = takeSnippet('curl');
  await workstation.run(readCommand, /^yes$/);
  await runAll(workstation, ['user token', 'user set'].map(takeSnippet));
  await workstation.run(readCommand, /^yes$/);
  await workstation.run(takeSnippet('user revoke'));
  await workstation.run(`! ${readCommand}`, /401/);
  await workstation.run(takeSnippet('user remove'));
}

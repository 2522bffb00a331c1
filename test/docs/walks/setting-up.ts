// The pages for those who set up a cluster for real use.
import assert from 'node:assert/strict';
import { readText } from '../../checks/sources.js';
import { PROGRAMS } from '../../monitoring/programs.js';
import type { Lab, Machine } from '../lab.js';
import { OPENED, on, READY, startOnEach, type Take, voters, type Walks } from './walk.js';

const DEPLOY = 'cp -r node_modules/eraft/deploy .';

/** Up to systemd itself, in whose place the command line of the unit is started. */
async function systemd(lab: Lab, take: Take): Promise<Machine> {
  const machines = await lab.three();
  const [one] = machines;
  await one.run(DEPLOY);
  await one.run(take('cert init'));
  await one.run(take('openssl rand'));
  // A lab has one user and one group. So the account is made apart, and its group is a second name for ours.
  await one.run('mkdir -p apart/etc && touch apart/etc/{passwd,group}');
  await one.run(`${take('useradd')} --prefix "$PWD/apart" && sed 's/:[0-9]*:$/:0:/' apart/etc/group >group`);
  const steps = ['install -d', 'eraft.toml', 'for end', 'eraft.service'].map(take);
  const setUp = async (machine: Machine, id: number) => {
    await machine.run('mount --bind group /etc/group && mkdir -p /etc/systemd/system');
    await machine.run('mount -t tmpfs tmpfs /etc/systemd/system');
    for (const step of steps) await machine.run(on(id, step));
    await machine.run(`sed -i 's/^id = 1/id = ${id}/; /^listen/s/1:/${id}:/' /etc/eraft/eraft.toml`);
    await machine.start(`$(sed -n 's/^ExecStart=//p' /etc/systemd/system/eraft.service)`);
  };
  await Promise.all(machines.map((machine, i) => setUp(machine, i + 1)));
  await one.until('curl --cacert eraft-certs/ca.crt https://10.0.0.1:2460/ready');
  await one.run(take('export'));
  const token = await one.run(`${take('user add')} 2>/dev/null`);
  await one.run(
    `curl --cacert eraft-certs/ca.crt --oauth2-bearer ${token.trim()} -X PUT -d yes https://10.0.0.3:2460/v1/kv/shop:open`,
  );
  return one;
}

export const SETTING_UP: Walks = {
  async 'docs/encryption.md'(lab, take) {
    const machines = await lab.three();
    const [one] = machines;
    await one.run(take('cert init'));
    await one.run(take('root.token'));
    const serve = take('eraft serve');
    await startOnEach(machines, serve);
    await one.run('export ERAFT_ENDPOINTS=10.0.0.1:2460 ERAFT_TLS_CA=eraft-certs/ca.crt');
    await one.until('eraft node list --token-file root.token', voters(3));

    await one.run(take('cert node 4'));
    const join = on(4, serve).replace('--id 4', '').replace(/--peers \S+/, '--peer-listen 10.0.0.4:2470 --join 10.0.0.1:2470');
    await (await lab.machine(4)).start(join);

    await one.run(take('cert client'));
    await one.run('eraft user add alice --certificate --admin --token-file root.token');
    const alice = '--tls-cert eraft-certs/client-alice.crt --tls-key eraft-certs/client-alice.key';
    await one.until(`eraft node list ${alice}`, /^4 +learner +yes/m);

    await one.run(take('--force'));
    const serial = await one.run('openssl x509 -noout -serial -in eraft-certs/node-1.crt');
    await one.until('openssl s_client -connect 10.0.0.1:2460 | openssl x509 -noout -serial', new RegExp(serial));
  },

  async 'docs/security.md'(lab, take) {
    const one = await lab.machine();
    await one.run(take('root.token'));
    await one.start(take('eraft serve'));
    for (const part of ['umask', 'add ada', 'export', 'add shop', 'add prometheus']) await one.run(take(part));
    await one.run(take('user list'), /ada.*prometheus.*shop/s);
    await one.run(take('eraft put'));
    const read = take('curl');
    await one.run(read, /^yes$/);
    await one.run(take('user token'));
    await one.run(take('user set'));
    await one.run(read, /^yes$/);
    await one.run(take('user revoke'));
    await one.run(`! ${read}`, /401/);
    await one.run(take('user remove'));
  },

  async 'docs/deployment.md'(lab, take) {
    const one = await systemd(lab, take);
    // Containers cannot run here. What is made for them is what they ask for.
    await one.run('mkdir compose kubernetes && cd compose');
    for (const part of ['cert init', 'openssl rand', 'chmod']) await one.run(take(part));
    const secrets = readText('deploy/docker/compose.yaml').match(/eraft-certs\/[\w.-]+/g);
    await one.run(`stat -c %a ${secrets?.join(' ')}`, /^(644\n)+$/);
    await one.run('cd ../kubernetes');
    for (const part of ['cert init', 'openssl rand', 'cert node 4']) await one.run(take(part));
    const mounted = (readText('deploy/kubernetes/eraft.yaml') + take('join =')).match(/(?<=\/secrets\/)[\w.-]+/g);
    await one.run(`cd eraft-certs && ls ${mounted?.join(' ')}`);
  },

  async 'docs/monitoring.md'(lab, take) {
    const one = await lab.machine();
    await one.run(`${DEPLOY} && PATH="$PATH:${PROGRAMS}"`);
    await one.run('eraft cert init 10.0.0.1 && (umask 077; openssl rand -hex 32 >root.token)');
    await one.run('export ERAFT_TLS_CA=eraft-certs/ca.crt ERAFT_ENDPOINTS=10.0.0.1:2460 ERAFT_TOKEN_FILE=root.token');
    const tls = '--tls-cert eraft-certs/node-1.crt --tls-key eraft-certs/node-1.key';
    await one.start(`eraft serve --listen 10.0.0.1:2460 --auth --root-token-file root.token ${tls}`);
    for (const part of ['install', 'cp deploy', 'cp eraft-certs', 'user add']) await one.run(take(part));
    await one.run(take('promtool'), /SUCCESS/);
    await one.run(`sed -i 's/scrape_interval: .*/scrape_interval: 1s/' monitoring/prometheus.yml`);
    await one.start(take('--config.file'), /ready to receive/);
    await one.run(lab.program(take('instrument'), OPENED, `await kv.put('traced', '')`));
    await one.until(`curl '127.0.0.1:9090/api/v1/query?query=eraft_leader_id'`, /"replica":"1"/);
  },

  async 'docs/doctor.md'(lab, take) {
    const one = await lab.machine();
    await one.start('eraft serve');
    await one.until(READY);
    // Whether it warns depends on this machine's disk and limits.
    assert.match((await one.attempt(take('eraft doctor'))).output, /disks.*clocks/s);
    const { code, output } = await one.attempt(take('--json'));
    assert.equal(code, JSON.parse(output).state === 'ok' ? 0 : 1);
    assert.match(output, /few-voters/);
  },
};

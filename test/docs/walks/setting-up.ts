// Doc tests of the pages about setting up a production cluster.
import assert from 'node:assert/strict';
import { on, READY, startOnEach, voters, type Walks } from './walk.js';

export const SETTING_UP: Walks = {
  async 'docs/encryption.md'(lab, take) {
    const machines = await lab.three();
    const [one] = machines;
    await one.run(take('cert init'));
    await one.run(take('root.token'));
    const serve = take('eraft serve');
    await startOnEach(machines, serve);
    await one.run(take('export'));
    await one.until('eraft node list', voters(3));
    await one.run(take('eraft status'), /leader/);

    await one.run(take('cert node 4'));
    const join = on(4, serve)
      .replace('--id 4', '')
      .replace(/--peers \S+/, '--peer-listen 10.0.0.4:2470 --join 10.0.0.1:2470');
    await (await lab.machine(4)).start(join);

    await one.run(take('cert client'));
    await one.run(take('user add'));
    await one.run('unset ERAFT_TOKEN_FILE');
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

  async 'docs/doctor.md'(lab, take) {
    const one = await lab.machine();
    await one.start('eraft serve');
    await one.until(READY);
    // The command may fail: its warnings depend on this machine's disk and resource limits.
    assert.match((await one.attempt(take('eraft doctor'))).output, /disks.*clocks/s);
    const { code, output } = await one.attempt(take('--json'));
    assert.equal(code, JSON.parse(output).state === 'ok' ? 0 : 1);
    assert.match(output, /few-voters/);
  },
};

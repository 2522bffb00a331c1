// Doc tests of the pages about setting up a production cluster. Each one runs the code snippets of its page on emulated
// machines.
//
// `takeSnippet(fragment)` returns the page's next unused snippet that contains `fragment`, so read each test next to
// its page. The regular expression after a command is the output that the command must print.
import assert from 'node:assert/strict';
import { type DocTests, forMachine, READY_CHECK, startOnEach, votersPattern } from './doc-test.js';

export const PRODUCTION_SETUP_DOC_TESTS: DocTests = {
  async 'docs/encryption.md'(sandbox, takeSnippet) {
    const machines = await sandbox.addThreeMachines();
    const [machine1] = machines;
    await machine1.run(takeSnippet('cert init'));
    await machine1.run(takeSnippet('root.token'));
    const serveCommand = takeSnippet('eraft serve');
    await startOnEach(machines, serveCommand);
    await machine1.run(takeSnippet('export'));
    // Waits until three voters are connected.
    await machine1.retryUntil('eraft node list', votersPattern(3));
    await machine1.run(takeSnippet('eraft status'), /leader/);

    await machine1.run(takeSnippet('cert node 4'));
    // Adapts the `serve` command for a fourth machine, which joins the running cluster and is assigned an id.
    const joinCommand = forMachine(4, serveCommand)
      .replace('--id 4', '')
      .replace(/--peers \S+/, '--peer-listen 10.0.0.4:2470 --join 10.0.0.1:2470');
    await (await sandbox.addMachine(4)).start(joinCommand);

    await machine1.run(takeSnippet('cert client'));
    await machine1.run(takeSnippet('user add'));
    // From here on, the client certificate alone must authenticate the user.
    await machine1.run('unset ERAFT_TOKEN_FILE');
    const aliceFlags = '--tls-cert eraft-certs/client-alice.crt --tls-key eraft-certs/client-alice.key';
    await machine1.retryUntil(`eraft node list ${aliceFlags}`, /^4 +learner +yes/m);

    // Replaces the certificate of node 1, which must start to serve the new one without a restart.
    await machine1.run(takeSnippet('--force'));
    const serial = await machine1.run('openssl x509 -noout -serial -in eraft-certs/node-1.crt');
    await machine1.retryUntil(
      'openssl s_client -connect 10.0.0.1:2460 | openssl x509 -noout -serial',
      new RegExp(serial),
    );
  },

  async 'docs/security.md'(sandbox, takeSnippet) {
    const machine1 = await sandbox.addMachine();
    await machine1.run(takeSnippet('root.token'));
    await machine1.start(takeSnippet('eraft serve'));
    for (const fragment of ['umask', 'add ada', 'export', 'add shop', 'add prometheus'])
      await machine1.run(takeSnippet(fragment));
    await machine1.run(takeSnippet('user list'), /ada.*prometheus.*shop/s);
    await machine1.run(takeSnippet('eraft put'));
    const readCommand = takeSnippet('curl');
    await machine1.run(readCommand, /^yes$/);
    await machine1.run(takeSnippet('user token'));
    await machine1.run(takeSnippet('user set'));
    await machine1.run(readCommand, /^yes$/);
    await machine1.run(takeSnippet('user revoke'));
    // The shell's `!` inverts the exit code: the read must now fail.
    await machine1.run(`! ${readCommand}`, /401/);
    await machine1.run(takeSnippet('user remove'));
  },

  async 'docs/doctor.md'(sandbox, takeSnippet) {
    const machine1 = await sandbox.addMachine();
    await machine1.start('eraft serve');
    await machine1.retryUntil(READY_CHECK);
    // The command may fail: its warnings depend on this machine's disk and resource limits.
    assert.match((await machine1.tryRun(takeSnippet('eraft doctor'))).output, /disks.*clocks/s);
    const { code, output } = await machine1.tryRun(takeSnippet('--json'));
    assert.equal(code, JSON.parse(output).state === 'ok' ? 0 : 1);
    // The code of the finding that a one-node cluster always gets.
    assert.match(output, /few-voters/);
  },
};

// Doc tests of the pages about setting up a production cluster. Each one runs the code snippets of its page on emulated
// machines.
//
// `takeSnippet(fragment)` returns the page's next unused snippet that contains `fragment`, so read each test next to
// its page. The regular expression after a command is the output that the command must print.
import assert from 'node:assert/strict';
import { type DocTests, READY_CHECK } from './doc-test.js';

export const PRODUCTION_SETUP_DOC_TESTS: DocTests = {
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

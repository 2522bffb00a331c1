// Doc tests of the pages for application developers. Each one runs the code snippets of its page on emulated machines.
// Machine n has the address 10.0.0.n.
//
// `takeSnippet(fragment)` returns the page's next unused snippet that contains `fragment`, so read each test next to
// its page. The regular expression after a command is the output that the command must print. `run` waits for the
// command to exit. `start` leaves it running, and waits only for that output or, by default, until a server is up.
//
// `sandbox.programCommand(...sources)` joins TypeScript sources into one program, and returns the command that runs it.
// A `…_PRELUDE` defines `store` and `kv` for snippets that assume them.
import assert from 'node:assert/strict';
import {
  CONNECT_PRELUDE,
  type DocTests,
  OPEN_STORE_PRELUDE,
  PEER_LIST,
  READY_CHECK,
  startOnEach,
  stopAll,
  votersPattern,
} from './doc-test.js';

export const DEVELOPMENT_DOC_TESTS: DocTests = {
  async 'README.md'(sandbox, takeSnippet) {
    const machine = await sandbox.addMachine();
    sandbox.writeFile('try.mjs', takeSnippet('const peers'));
    await machine.run(takeSnippet('node try.mjs'), /^Ada\nGrace\n$/);
  },

  async 'docs/building.md'(sandbox, takeSnippet) {
    const machine1 = await sandbox.addMachine();
    await machine1.start(takeSnippet('eraft cluster'));
    sandbox.writeFile(
      'seats.mjs',
      ['Client.connect', 'transact', 'getEntry', 'EraftError'].map(takeSnippet).join('\n'),
    );
    await machine1.run(takeSnippet('node seats.mjs'), /^(concert\/seat\/a\d free\n){3}\[ true, false \]\n$/);
    await machine1.run(takeSnippet('eraft scan'), /Ada.*Edsger.*free.*sold\s+1.*Grace/s);
    await machine1.run(takeSnippet('curl'), /^Ada$/);
  },

  async 'docs/services.md'(sandbox, takeSnippet) {
    const machine1 = await sandbox.addMachine();
    await machine1.start('eraft serve');
    const writes = `setInterval(() => kv.put('config/a', 'changed'), 50);`;
    await stopAll([
      await machine1.start(
        sandbox.programCommand(CONNECT_PRELUDE, writes, takeSnippet('is gone')),
        /config\/a changed \d/,
      ),
    ]);
    await machine1.start(sandbox.programCommand(CONNECT_PRELUDE, takeSnippet('indexer/cursor')), /ready/);
    await machine1.retryUntil('curl 127.0.0.1:2460/v1/kv/indexer/cursor');
    await machine1.start(takeSnippet('eraft watch'), /changed/);
    const reportSnippet = takeSnippet('report/lock').replace(
      'https://example.com/figures',
      'http://127.0.0.1:2460/health',
    );
    await machine1.run(sandbox.programCommand(CONNECT_PRELUDE, takeSnippet('kv.touch'), reportSnippet), /^true\n$/);
    await machine1.start(
      sandbox.programCommand(CONNECT_PRELUDE, takeSnippet('kv.holder')),
      /value: '10.0.0.7:8080', token: \d+.*ready/s,
    );
  },

  async 'docs/embedding.md'(sandbox, takeSnippet) {
    const machine1 = await sandbox.addMachine();
    const serving = await machine1.start(sandbox.programCommand(takeSnippet('store.serve')), /try: eraft status/);
    await machine1.run('eraft status', /leader/);
    await serving.stop();
    await machine1.run(sandbox.programCommand(OPEN_STORE_PRELUDE, takeSnippet('store.metrics')));
    await machine1.run('eraft inspect eraft.backup');
    await machine1.run(sandbox.programCommand(takeSnippet('pollMicros'), `await store.put('a', '1')`));
    await machine1.run(sandbox.programCommand(takeSnippet('node:cluster')), /value: 4/);
  },

  async 'docs/adapters.md'(sandbox, takeSnippet) {
    const machine1 = await sandbox.addMachine();
    await machine1.run(sandbox.programCommand(takeSnippet('EraftLevel')), /^ada 1815\n$/);
    await machine1.run(
      sandbox.programCommand(OPEN_STORE_PRELUDE, takeSnippet('KeyvEraft'), `console.log(await cache.get('/home'))`),
      /hello/,
    );
    await machine1.start('eraft serve');
    await machine1.start(sandbox.programCommand(takeSnippet('createStorage')), /update session:1/);
  },

  async 'docs/engine.md'(sandbox, takeSnippet) {
    const machine1 = await sandbox.addMachine();
    const counter = takeSnippet('class Counter');
    await machine1.run(sandbox.programCommand(counter), /^5\n5\n$/);
    await machine1.run(
      sandbox.programCommand(counter, takeSnippet('simulate').replace('seed <= 20', 'seed <= 1')),
      /^10\n10\n$/,
    );
  },

  async 'docs/api.md'(sandbox, takeSnippet) {
    const [machine1, machine2, machine3] = await sandbox.addThreeMachines();
    const serve = (n: number) => `eraft serve --data-dir /var/lib/eraft --listen 10.0.0.${n}:2460 --insecure`;
    const others = Promise.all(
      [machine2, machine3].map((machine, i) => machine.start(`${serve(i + 2)} --id ${i + 2} --peers ${PEER_LIST}`)),
    );
    const embeddedNode = sandbox.programCommand(
      takeSnippet('store.ready'),
      takeSnippet(`on('failed'`),
      `console.log('ready')`,
    );
    const [first, servers] = await Promise.all([machine1.start(embeddedNode, /^ready/), others]);
    await machine2.run(`cd /var/lib && ${sandbox.programCommand(takeSnippet('const remote'))}`, /^Ada\n$/);
    await machine2.run(sandbox.programCommand(takeSnippet('billing'), 'await client.close()'), /closed/);

    const callFragments = ['getMany', 'minRevision', 'kv.scan', 'deleteRange', 'Promise.all', 'compareAndSwap'];
    // Each snippet gets its own block, so that their variable names cannot clash.
    const blocks = [...callFragments, 'AbortSignal'].map((fragment) => `{\n${takeSnippet(fragment)}}`);
    const combinedProgram = sandbox.programCommand(
      OPEN_STORE_PRELUDE,
      ...blocks,
      takeSnippet('EraftError'),
      takeSnippet('store.backup'),
      takeSnippet('kv.status'),
    );
    await machine1.run(combinedProgram, /1 done.*1: leader/s);
    const writes = `setInterval(() => kv.put('session/8', 'changed'), 50);`;
    await stopAll([
      await machine1.start(
        sandbox.programCommand(OPEN_STORE_PRELUDE, writes, takeSnippet('kv.holder')),
        /'me'.*changed/s,
      ),
    ]);

    const remotePrelude = CONNECT_PRELUDE.replace(`'127.0.0.1:2460'`, `'10.0.0.2:2460', { timeoutMs: 60_000 }`);
    for (const n of [4, 5])
      servers.push(
        await (await sandbox.addMachine(n)).start(`${serve(n)} --peer-listen 10.0.0.${n}:2470 --join 10.0.0.2:2460`),
      );
    await machine1.run(sandbox.programCommand(remotePrelude, takeSnippet('cluster.replace')), /1 voter true/);
    await first.stop();
    await machine1.run(sandbox.programCommand(remotePrelude, takeSnippet('cluster.split')), /^3 m /m);
    await stopAll(servers);
    await machine1.run(
      sandbox.programCommand(takeSnippet('Store.recover'), 'console.log(oldDataDir)'),
      /before-recovery/,
    );
  },

  async 'docs/reference/http.md'(sandbox, takeSnippet) {
    const machine1 = await sandbox.addMachine();
    await machine1.start('eraft cluster');
    await machine1.run(takeSnippet('-X PUT'), /^{"revision":\d+}/);
    await machine1.run(takeSnippet('kv/greeting'), /^hello$/);
    await machine1.run(takeSnippet('op=increment'), /^{"revision":\d+,"value":5}/);
    await machine1.run(takeSnippet('v1/scan'), /^{"key":"greeting","value":"hello","revision":\d+}/);
    await machine1.run(takeSnippet('kv?key='), /revision/);
    await machine1.run('eraft get a/../b', /hello/);
    await machine1.start(takeSnippet('v1/watch'), /^id: .*\ndata: .*"ready"/m);
    await machine1.run(takeSnippet('v1/sessions'));
    // The page sends the same request twice with one idempotency key, so both responses must be equal.
    assert.equal(await machine1.run(takeSnippet('$KEY'), /"value":10/), await machine1.run(takeSnippet('$KEY')));
  },

  async 'docs/redis.md'(sandbox, takeSnippet) {
    const [machine1, machine2] = await sandbox.addThreeMachines();
    const setCommand = takeSnippet('redis-cli set');
    await machine2.run('cd /var/lib');
    await machine2.start(takeSnippet('eraft serve'));
    await machine2.retryUntil(READY_CHECK);
    await machine2.run(setCommand, /^OK/);
    await machine1.start(takeSnippet('eraft cluster'));
    await machine1.run(setCommand, /^OK/);
    const imports = `import { Redis } from 'ioredis'; import { createSentinel } from 'redis';`;
    // Assign the snippet's two clients to `a` and `b`. `$&` is the matched text.
    const clients = takeSnippet('sentinels')
      .replace('new Redis', 'const a = $&')
      .replace('createSentinel', 'const b = $&');
    const reads = `await b.connect(); console.log(await a.get('greeting'), await b.get('greeting'));`;
    await machine1.start(sandbox.programCommand(imports, clients, reads), /hello hello/);
  },

  async 'examples/ledger/README.md'(sandbox, takeSnippet) {
    const machine1 = await sandbox.addMachine();
    await machine1.run('cp -r node_modules/eraft/examples/ledger . && cd ledger');
    await machine1.run(`SEED=1 ${takeSnippet('node --test')}`, /pass 1/);
    await machine1.start(`${takeSnippet('for id in')}; wait`, /(http:.*){3}/s);
    await machine1.run(takeSnippet('to=ada'), /{"ok":true,"balance":100}/);
    await machine1.run(takeSnippet('to=bob'), /{"ok":true,"balance":70}/);
    await machine1.run(takeSnippet('account=bob'), /{"balance":30}/);
  },
};

// Doc tests of the pages for application developers.
import assert from 'node:assert/strict';
import { CONNECTED, OPENED, PEERS, READY, startOnEach, stopAll, voters, type Walks } from './walk.js';

export const BUILDING: Walks = {
  async 'README.md'(lab, take) {
    const machines = await lab.three();
    const [one] = machines;
    lab.write('try.mjs', take('const peers'));
    await one.run(take('node try.mjs'), /^Ada\nuser\/1\n$/);

    const local = await one.start(take('npx eraft cluster'));
    await one.run(take('eraft put'));
    await one.run(take('eraft get'), /^hello/);
    await one.run(take('eraft status'), /leader/);
    await stopAll([await one.start(lab.program(take('kv.append')), /Ada.*ready/s), local]);

    const servers = await startOnEach(machines, take('serve --id 1'));
    await one.until('curl 10.0.0.1:2460/ready');
    await one.run(lab.program(take('Client.connect')));
    await one.run(take('curl -X PUT'), /revision/);
    await stopAll(servers);

    const grown = [await one.start(take('./a')), await one.start(take('./b')), await one.start(take('./c'))];
    await one.until(take('node list'), voters(3));
    await stopAll(grown);

    await one.start(take('eraft cluster --nodes 5'));
    const bench = await one.start(take('eraft bench').replace('--duration 60', '--duration 3'), /^/);
    await one.run(take('eraft status'), /shard/);
    await one.run(take('shard move'));
    await one.run(take('set replicas'));
    await one.until(`eraft shard list --json | jq -c '[.shards[].nodes | length]'`, /\[3(,5){7}\]/);
    await bench.says(/p99/);
  },

  async 'docs/building.md'(lab, take) {
    const one = await lab.machine();
    await one.start(take('eraft cluster'));
    lab.write('seats.mjs', ['Client.connect', 'transact', 'getEntry', 'EraftError'].map(take).join('\n'));
    await one.run(take('node seats.mjs'), /^(concert\/seat\/a\d free\n){3}\[ true, false \]\n$/);
    await one.run(take('eraft scan'), /Ada.*Edsger.*free.*sold\s+1.*Grace/s);
    await one.run(take('curl'), /^Ada$/);
  },

  async 'docs/services.md'(lab, take) {
    const one = await lab.machine();
    await one.start('eraft serve');
    const writes = `setInterval(() => kv.put('config/a', 'changed'), 50);`;
    await stopAll([await one.start(lab.program(CONNECTED, writes, take('is gone')), /config\/a changed \d/)]);
    await one.start(lab.program(CONNECTED, take('indexer/cursor')), /ready/);
    await one.until('curl 127.0.0.1:2460/v1/kv/indexer/cursor');
    await one.start(take('eraft watch'), /changed/);
    const report = take('report/lock').replace('https://example.com/figures', 'http://127.0.0.1:2460/health');
    await one.run(lab.program(CONNECTED, take('kv.touch'), report), /^true\n$/);
    await one.start(lab.program(CONNECTED, take('kv.holder')), /value: '10.0.0.7:8080', token: \d+.*ready/s);
  },

  async 'docs/embedding.md'(lab, take) {
    const one = await lab.machine();
    const serving = await one.start(lab.program(take('store.serve')), /try: eraft status/);
    await one.run('eraft status', /leader/);
    await serving.stop();
    await one.run(lab.program(OPENED, take('store.metrics')));
    await one.run('eraft inspect eraft.backup');
    await one.run(lab.program(take('pollMicros'), `await store.put('a', '1')`));
    await one.run(lab.program(take('node:cluster')), /value: 4/);
  },

  async 'docs/adapters.md'(lab, take) {
    const one = await lab.machine();
    await one.run(lab.program(take('EraftLevel')), /^ada 1815\n$/);
    await one.run(lab.program(OPENED, take('KeyvEraft'), `console.log(await cache.get('/home'))`), /hello/);
    await one.start('eraft serve');
    await one.start(lab.program(take('createStorage')), /update session:1/);
  },

  async 'docs/engine.md'(lab, take) {
    const one = await lab.machine();
    const counter = take('class Counter');
    await one.run(lab.program(counter), /^5\n5\n$/);
    await one.run(lab.program(counter, take('simulate').replace('seed <= 20', 'seed <= 1')), /^10\n10\n$/);
  },

  async 'docs/api.md'(lab, take) {
    const [one, two, three] = await lab.three();
    const serve = (n: number) => `eraft serve --data-dir /var/lib/eraft --listen 10.0.0.${n}:2460 --insecure`;
    const others = Promise.all([two, three].map((it, i) => it.start(`${serve(i + 2)} --id ${i + 2} --peers ${PEERS}`)));
    const replica = lab.program(take('store.ready'), take(`on('failed'`), `console.log('ready')`);
    const [first, servers] = await Promise.all([one.start(replica, /^ready/), others]);
    await two.run(`cd /var/lib && ${lab.program(take('const remote'))}`, /^Ada\n$/);
    await two.run(lab.program(take('billing'), 'await client.close()'), /closed/);

    const calls = ['getMany', 'minRevision', 'kv.scan', 'deleteRange', 'Promise.all', 'compareAndSwap'];
    const pieces = [...calls, 'AbortSignal'].map((part) => `{\n${take(part)}}`);
    const all = lab.program(OPENED, ...pieces, take('EraftError'), take('store.backup'), take('kv.status'));
    await one.run(all, /1 made.*1: leader/s);
    const writes = `setInterval(() => kv.put('session/8', 'changed'), 50);`;
    await stopAll([await one.start(lab.program(OPENED, writes, take('kv.holder')), /'me'.*changed/s)]);

    const remote = CONNECTED.replace(`'127.0.0.1:2460'`, `'10.0.0.2:2460', { timeoutMs: 60_000 }`);
    for (const n of [4, 5])
      servers.push(
        await (await lab.machine(n)).start(`${serve(n)} --peer-listen 10.0.0.${n}:2470 --join 10.0.0.2:2460`),
      );
    await one.run(lab.program(remote, take('cluster.replace')), /1 voter true/);
    await first.stop();
    await one.run(lab.program(remote, take('cluster.split')), /^3 m /m);
    await stopAll(servers);
    await one.run(lab.program(take('Store.recover'), 'console.log(kept)'), /before-recovery/);
  },

  async 'docs/http.md'(lab, take) {
    const one = await lab.machine();
    await one.start('eraft cluster');
    await one.run(take('-X PUT'), /^{"revision":\d+}/);
    await one.run(take('kv/greeting'), /^hello$/);
    await one.run(take('op=increment'), /^{"revision":\d+,"value":5}/);
    await one.run(take('v1/scan'), /^{"key":"greeting","value":"hello","revision":\d+}/);
    await one.run(take('kv?key='), /revision/);
    await one.run('eraft get a/../b', /hello/);
    await one.start(take('v1/watch'), /^id: .*\ndata: .*"ready"/m);
    await one.run(take('v1/sessions'));
    assert.equal(await one.run(take('$KEY'), /"value":10/), await one.run(take('$KEY')));
  },

  async 'docs/redis.md'(lab, take) {
    const [one, two] = await lab.three();
    const set = take('redis-cli set');
    await two.run('cd /var/lib');
    await two.start(take('eraft serve'));
    await two.until(READY);
    await two.run(set, /^OK/);
    await one.start(take('eraft cluster'));
    await one.run(set, /^OK/);
    const imports = `import { Redis } from 'ioredis'; import { createSentinel } from 'redis';`;
    const clients = take('sentinels').replace('new Redis', 'const a = $&').replace('createSentinel', 'const b = $&');
    const reads = `await b.connect(); console.log(await a.get('greeting'), await b.get('greeting'));`;
    await one.start(lab.program(imports, clients, reads), /hello hello/);
  },

  async 'examples/ledger/README.md'(lab, take) {
    const one = await lab.machine();
    await one.run('cp -r node_modules/eraft/examples/ledger . && cd ledger');
    await one.run(`SEED=1 ${take('node --test')}`, /pass 1/);
    await one.start(`${take('for id in')}; wait`, /(http:.*){3}/s);
    await one.run(take('to=ada'), /{"ok":true,"balance":100}/);
    await one.run(take('to=bob'), /{"ok":true,"balance":70}/);
    await one.run(take('account=bob'), /{"balance":30}/);
  },
};

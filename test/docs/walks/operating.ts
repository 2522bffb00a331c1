// Doc tests of the pages about operating a cluster.
import type { Lab, Machine } from '../lab.js';
import { on, PEERS, READY, startOnEach, stopAll, type Take, voters, type Walks } from './walk.js';

const SERVE = `eraft serve --id 1 --data-dir /var/lib/eraft --listen 10.0.0.1:2460 --insecure --peers ${PEERS}`;

async function healthAndBackup(one: Machine, take: Take): Promise<void> {
  const server = await one.start(take('--label'));
  await one.run('eraft put greeting hello');
  await one.run(take('eraft status'), /leader/);
  await one.run(take('/ready'));
  await one.run(take('/health'));
  await one.run(take('/metrics'), /^eraft_/m);
  await one.run(take('backup all.snap'));
  await one.run(take('inspect all.snap'));
  await one.run(`${take('backup -')} >piped.snap && eraft inspect piped.snap`);
  await one.run(take('/var/lib/new'));
  await server.stop();
}

async function shards(one: Machine, take: Take): Promise<void> {
  await one.run(take('shard split'));
  await one.run(take('shard list'), /user\/m/);
  await one.run(take('eraft status'), /shards/);
  // Look up the shard id, because ids may have gaps: a retried split request allocates another one.
  const second = `$(eraft shard list --json | jq '.shards[1].id')`;
  for (const what of ['shard move', 'shard lead', 'shard release'])
    await one.run(take(what).replace(`${what} 3`, () => `${what} ${second}`));
  await one.run(take('set replicas'));
  await one.run(take('--at'));
  await one.run(take('set split-size'), /2\.0 GiB.*\/s\b/);
  await one.run(take('set split-load'), /^(?!.*\/s\b).*2\.0 GiB/s);
  await one.until(`eraft shard list --json | jq -c '[.shards[].nodes | length]'`, /\[5,5\]/);
}

/** Runs the whole page on one cluster, and checks that the key written first survives every step. */
async function operations(lab: Lab, take: Take): Promise<void> {
  const machines = await lab.three();
  const [one, two, three] = machines;
  await healthAndBackup(one, take);
  const restore = take('restore all.snap');
  await Promise.all(machines.map((machine, i) => machine.run(on(i + 1, restore))));
  const servers = await startOnEach(machines, SERVE);
  await one.run(take('export ERAFT_ENDPOINTS'));
  await one.until('eraft get greeting', /^hello/);
  await one.run(take('node lead'), /^2 \*/m);

  await servers.pop()?.stop('KILL');
  const join = take('--listen 10.0.0.4');
  servers.push(await (await lab.machine(4)).start(join));
  await one.run(take('node list'), /^4 +learner/m);
  await one.run(take('node replace'), /^4 +voter/m);
  for (const n of [5, 6]) servers.push(await (await lab.machine(n)).start(on(n, join)));
  await one.run(take('node voters'));
  await one.until('eraft node list', voters(5));
  await shards(one, take);
  await one.run('eraft node voters 3');
  await one.run(take('node remove 5'));

  await stopAll(servers);
  await one.run(take('--dry-run'), /\/var\/lib\/eraft.*\b[0-9a-f]{32}\b/s);
  lab.write('recover.sh', take('eraft recover'));
  await one.run(
    `echo yes | script -qec 'bash recover.sh' /dev/null`,
    /\/var\/lib\/eraft\b.*\byes\b.*\/var\/lib\/eraft\/before-recovery/s,
  );
  await one.start(SERVE);
  const rejoin = take('--listen 10.0.0.2');
  for (const [i, machine] of [two, three].entries()) {
    await machine.run('rm -r /var/lib/eraft');
    await machine.start(on(i + 2, rejoin));
  }
  await one.until('eraft node list', voters(3));
  await one.run('eraft get greeting', /^hello/);
}

export const OPERATING: Walks = {
  'docs/operations.md': operations,

  async 'docs/recipes.md'(lab, take) {
    const machines = await lab.three();
    const [one, two] = machines;
    const servers = await startOnEach(machines, SERVE);
    await one.run('export ERAFT_ENDPOINTS=10.0.0.1:2460');
    await one.until('eraft put greeting moved');
    await one.run(take('eraft backup'));
    await one.run(take('eraft restore'));
    servers.push(await one.start(take('./trial')));
    await one.run(take('eraft scan'), /greeting\s+moved/);
    await one.run(take('eraft status'), /commit.*applied/);
    await stopAll(servers);
    for (const [i, machine] of machines.entries())
      await machine.run(`ip address flush dev eth0 && ip address add 10.1.0.${i + 1}/8 dev eth0`);
    await startOnEach(machines, take('--listen 10.1.0.1'));
    await one.until('curl 10.1.0.3:2460/v1/kv/greeting', /^moved/);

    const embedded = `import { Store } from 'eraft'; await (await Store.open({ dir: './data' })).put('was', 'embedded');`;
    await two.run(lab.program(embedded));
    await two.start(take('--data-dir ./data'));
    await two.run(lab.program(take('Client.connect')));
    await two.run('eraft scan', /hello.*embedded/s);
  },

  async 'docs/upgrades.md'(lab, take) {
    const one = await lab.machine();
    await one.start('eraft cluster');
    await one.run(take('eraft backup'));
    await one.run(take('node lead'), /^2 \*/m);
    await one.run(take('node remove'), /^eraft: .*\b2\b/m); // warns about the even number of voters
  },

  async 'docs/configuration.md'(lab, take) {
    const one = await lab.machine();
    lab.write('eraft.toml', take('[peers]'));
    await stopAll([await one.start('eraft serve --config eraft.toml', /"event":"serving","address":"10.0.0.1:2460"/)]);
    await one.start(take('eraft cluster'), /^eraft: (?=.*\b5\b)(?=.*\b8\b)[\s\S]*npx eraft status/m);
    await one.until(READY);
    await one.run(take('eraft put'));
    await one.run('curl 127.0.0.1:2460/v1/kv/note', /^--json$/);
    await one.run('curl -X PUT --data odd 127.0.0.1:2460/v1/kv/--json');
    await one.run(take('eraft get'), /^odd/);
  },
};

// Doc tests of the pages about operating a cluster. Each one runs the code snippets of its page on emulated machines.
// Machine n has the address 10.0.0.n.
//
// `takeSnippet(fragment)` returns the page's next unused snippet that contains `fragment`, so read each test next to
// its page. The regular expression after a command is the output that the command must print. `forMachine(n, command)`
// rewrites the node id and addresses in a command for machine n.
import type { Machine, Sandbox } from '../sandbox.js';
import {
  type DocTests,
  forMachine,
  PEER_LIST,
  READY_CHECK,
  startOnEach,
  stopAll,
  type TakeSnippet,
  votersPattern,
} from './doc-test.js';

const SERVE_COMMAND = `eraft serve --id 1 --data-dir /var/lib/eraft --listen 10.0.0.1:2460 --insecure --peers ${PEER_LIST}`;

async function testHealthAndBackup(machine1: Machine, takeSnippet: TakeSnippet): Promise<void> {
  const server = await machine1.start(takeSnippet('--label'));
  await machine1.run('eraft put greeting hello');
  await machine1.run(takeSnippet('eraft status'), /leader/);
  await machine1.run(takeSnippet('/ready'));
  await machine1.run(takeSnippet('/health'));
  await machine1.run(takeSnippet('/metrics'), /^eraft_/m);
  await machine1.run(takeSnippet('backup all.snap'));
  await machine1.run(takeSnippet('inspect all.snap'));
  await machine1.run(`${takeSnippet('backup -')} >piped.snap && eraft inspect piped.snap`);
  await machine1.run(takeSnippet('/var/lib/new'));
  await server.stop();
}

async function testShardCommands(machine1: Machine, takeSnippet: TakeSnippet): Promise<void> {
  // Five nodes vote here, so the first split reduces the number of replicas.
  await machine1.run(takeSnippet('shard split').replace('shard split', 'shard split --force'));
  await machine1.run(takeSnippet('shard list'), /user\/m/);
  await machine1.run(takeSnippet('eraft status'), /shards/);
  // The page's commands name shard 3. Look up the real id, because ids may have gaps: a retried split request allocates
  // another one.
  const secondShardId = `$(eraft shard list --json | jq '.shards[1].id')`;
  for (const subcommand of ['shard move', 'shard lead', 'shard release'])
    await machine1.run(takeSnippet(subcommand).replace(`${subcommand} 3`, () => `${subcommand} ${secondShardId}`));
  await machine1.run(takeSnippet('set replicas'));
  await machine1.run(takeSnippet('--at'));
  // Both commands print the split limits. The load limit, a rate ("/s"), disappears when the second turns it off.
  await machine1.run(takeSnippet('set split-size'), /2\.0 GiB.*\/s\b/);
  await machine1.run(takeSnippet('set split-load'), /^(?!.*\/s\b).*2\.0 GiB/s);
  // Both shards end up with five replicas.
  await machine1.retryUntil(`eraft shard list --json | jq -c '[.shards[].nodes | length]'`, /\[5,5\]/);
}

/** Runs the whole page on one cluster, and checks that the key written first survives every step. */
async function testOperationsPage(sandbox: Sandbox, takeSnippet: TakeSnippet): Promise<void> {
  const machines = await sandbox.addThreeMachines();
  const [machine1, machine2, machine3] = machines;
  await testHealthAndBackup(machine1, takeSnippet);
  const restoreCommand = takeSnippet('restore all.snap');
  await Promise.all(machines.map((machine, i) => machine.run(forMachine(i + 1, restoreCommand))));
  const servers = await startOnEach(machines, SERVE_COMMAND);
  // Below, `/^2 \*/` matches a node list in which node 2 is marked as the leader.
  await machine1.run(takeSnippet('export ERAFT_ENDPOINTS'));
  await machine1.retryUntil('eraft get greeting', /^hello/);
  await machine1.run(takeSnippet('node lead'), /^2 \*/m);

  // Kill node 3, and replace it with node 4.
  await servers.pop()?.stop('KILL');
  const joinCommand = takeSnippet('--listen 10.0.0.4');
  servers.push(await (await sandbox.addMachine(4)).start(joinCommand));
  await machine1.run(takeSnippet('node list'), /^4 +learner/m);
  await machine1.run(takeSnippet('node replace'), /^4 +voter/m);
  for (const n of [5, 6]) servers.push(await (await sandbox.addMachine(n)).start(forMachine(n, joinCommand)));
  await machine1.run(takeSnippet('node voters'));
  await machine1.retryUntil('eraft node list', votersPattern(5));
  await testShardCommands(machine1, takeSnippet);
  await machine1.run('eraft node voters 3');
  await machine1.run(takeSnippet('node remove 5'));

  await stopAll(servers);
  await machine1.run(takeSnippet('--dry-run'), /\/var\/lib\/eraft.*\b[0-9a-f]{32}\b/s);
  // `eraft recover` asks for confirmation, so script(1) runs it in a pseudo-terminal.
  sandbox.writeFile('recover.sh', takeSnippet('eraft recover'));
  await machine1.run(
    `echo yes | script -qec 'bash recover.sh' /dev/null`,
    /\/var\/lib\/eraft\b.*\byes\b.*\/var\/lib\/eraft\/before-recovery/s,
  );
  await machine1.start(SERVE_COMMAND);
  const rejoinCommand = takeSnippet('--listen 10.0.0.2');
  for (const [i, machine] of [machine2, machine3].entries()) {
    await machine.run('rm -r /var/lib/eraft');
    await machine.start(forMachine(i + 2, rejoinCommand));
  }
  await machine1.retryUntil('eraft node list', votersPattern(3));
  await machine1.run('eraft get greeting', /^hello/);
}

export const OPERATIONS_DOC_TESTS: DocTests = {
  'docs/operations.md': testOperationsPage,

  async 'docs/recipes.md'(sandbox, takeSnippet) {
    const machines = await sandbox.addThreeMachines();
    const [machine1, machine2] = machines;
    const servers = await startOnEach(machines, SERVE_COMMAND);
    await machine1.run('export ERAFT_ENDPOINTS=10.0.0.1:2460');
    await machine1.retryUntil('eraft put greeting moved');
    await machine1.run(takeSnippet('eraft backup'));
    await machine1.run(takeSnippet('eraft restore'));
    servers.push(await machine1.start(takeSnippet('./trial')));
    await machine1.run(takeSnippet('eraft scan'), /greeting\s+moved/);
    await machine1.run(takeSnippet('eraft status'), /commit.*applied/);
    await stopAll(servers);
    for (const [i, machine] of machines.entries())
      await machine.run(`ip address flush dev eth0 && ip address add 10.1.0.${i + 1}/8 dev eth0`);
    await startOnEach(machines, takeSnippet('--listen 10.1.0.1'));
    await machine1.retryUntil('curl 10.1.0.3:2460/v1/kv/greeting', /^moved/);

    const embedded = `import { Store } from 'eraft'; await (await Store.open({ dir: './data' })).put('was', 'embedded');`;
    await machine2.run(sandbox.programCommand(embedded));
    await machine2.start(takeSnippet('--data-dir ./data'));
    await machine2.run(sandbox.programCommand(takeSnippet('Client.connect')));
    await machine2.run('eraft scan', /hello.*embedded/s);
  },

  async 'docs/upgrades.md'(sandbox, takeSnippet) {
    const machine1 = await sandbox.addMachine();
    await machine1.start('eraft cluster');
    await machine1.run(takeSnippet('eraft backup'));
    await machine1.run(takeSnippet('node lead'), /^2 \*/m);
    // The page removes a node that is switched off, but this one runs. The command warns about the even number of voters.
    await machine1.run(`${takeSnippet('node remove')} --force`, /^eraft: .*\b2\b/m);
  },

  async 'docs/reference/configuration.md'(sandbox, takeSnippet) {
    const machine1 = await sandbox.addMachine();
    sandbox.writeFile('eraft.toml', takeSnippet('[peers]'));
    await stopAll([
      await machine1.start('eraft serve --config eraft.toml', /"event":"serving","address":"10.0.0.1:2460"/),
    ]);
  },

  async 'docs/reference/cli.md'(sandbox, takeSnippet) {
    const machine1 = await sandbox.addMachine();
    // The startup message mentions the 5 nodes and 8 shards of the page's command.
    await machine1.start(takeSnippet('eraft cluster'), /^eraft: (?=.*\b5\b)(?=.*\b8\b)[\s\S]*npx eraft status/m);
    await machine1.retryUntil(READY_CHECK);
    // The page's put and get use a value and a key that look like options.
    await machine1.run(takeSnippet('eraft put'));
    await machine1.run('curl 127.0.0.1:2460/v1/kv/note', /^--json$/);
    await machine1.run('curl -X PUT --data odd 127.0.0.1:2460/v1/kv/-k');
    await machine1.run(takeSnippet('eraft get'), /^odd/);
  },
};

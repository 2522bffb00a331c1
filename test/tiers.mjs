// The test tiers: which files each one runs, in what order, and what those files need from the machine.
//
// The steps of a tier run one after another, so a test in real time never shares the cores with a compiler.
import { readdirSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { outdatedLoaderFiles } from '../scripts/build.mjs';
import { Failure, run, runPackage, succeeds } from '../scripts/lib/commands.mjs';

/** The sources of all test files, relative to the clone. The build directory may still hold those of deleted tests. */
export const TEST_FILES = readdirSync(new URL('.', import.meta.url), { recursive: true })
  .filter((path) => path.endsWith('.test.ts'))
  .map((path) => `test/${path}`)
  .sort();

/**
 * Directories and files of test/, in groups that the tiers below run. A file belongs to the group with the most
 * specific entry for it. A group starts its files in the order of its entries, so the slowest come first.
 */
const GROUPS = {
  // Virtual time or no time at all: these cannot fail because the machine is busy.
  quick: [
    ...['scenarios', 'kv', 'simulation/first-seeds', 'fuzz', 'client', 'placement', 'raft', 'simulation'],
    ...['multiraft', 'proto', 'transport', 'base', 'checks', 'mutants', 'state-machine/snapshots'],
    ...['backup/catalog', 'endurance'],
  ],
  sim: [
    ...[
      'simulation/determinism',
      'simulation/coverage',
      'scenarios/snapshots',
      'state-machine/simulation',
      'kv/upgrades',
      'kv/incremental-backups',
      'scenarios/collection-pages',
      'kv/backup-schedule',
      'scenarios/continuous-backup',
    ],
    ...['scenarios/churn', 'scenarios/watch', 'kv/snapshots', 'simulation/outcome-resolver', 'scenarios/power-failure'],
    ...['scenarios/shards/auto-split', 'scenarios/shards/concurrent', 'scenarios/shards/partial-partition'],
    ...[
      'scenarios/shards/placement-controller',
      'scenarios/shards/cross-shard-snapshot-sharing',
      'scenarios/shards/snapshots-beside-transactions',
      'scenarios/shards/idempotency',
      'scenarios/shards/lock-contention',
      'scenarios/shards/operation-results',
      'scenarios/shards/partial-availability',
      'scenarios/shards/range-conditions',
    ],
    ...['scenarios/shards/rolling-restart', 'scenarios/shards/slow-network', 'scenarios/store-maintenance'],
    ...['scenarios/shards/unreliable', 'scenarios/consistency', 'simulation/linearizability-random'],
    ...['scenarios/shards/cross-shard-snapshots', 'scenarios/shards/disk-usage', 'scenarios/downtime'],
  ],
  models: ['model'],
  manySeeds: ['simulation/seeds'],
  // Real time, sockets and processes.
  smoke: ['smoke'],
  integration: [
    ...['cli', 'state-machine', 'auth', 'redis', 'tls', 'adapters', 'embed', 'server', 'storage', 'kv/node'],
    ...['client/client', 'client/process', 'client/failover', 'client/web-socket', 'client/web-socket-hostile'],
    ...['transport/untrusted-peers', 'transport/tcp-network', 'backup/targets', 'compatibility'],
  ],
  e2e: [
    ...['docs', 'cluster', 'package', 'bench', 'console', 'examples', 'server/schemathesis', 'doctor', 'monitoring'],
    'checks/workflows',
  ],
};

/**
 * What a directory, a file or an npm script needs besides the build. Names that are not in PROBES are looked up on the
 * PATH.
 */
const REQUIREMENTS = {
  'backup/targets': ['rclone'],
  bench: ['Linux'],
  'bench/lib': ['flock', 'git'],
  'bench/scenarios': ['gcc', 'valkey-benchmark', 'valkey-server', 'wrk'],
  'checks/workflows': ['actionlint'],
  'cli/error-advice': ['Linux', 'gcc'],
  'cli/import-servers': ['etcd', 'redis-server'],
  'cli/polling': ['Linux', 'taskset'],
  'cli/process-limits': ['Linux', 'prlimit'],
  'cli/pseudo-terminal': ['Linux', 'script'],
  'cluster/disk': ['Linux', 'gcc'],
  'cluster/kill': ['Linux', 'gcc'],
  'cluster/point-in-time-recovery': ['rclone'],
  'docs/commands': [
    'Linux',
    'user namespaces',
    'curl',
    'etcd',
    'ip',
    'jq',
    'openssl',
    'prometheus',
    'promtool',
    'redis-cli',
    'redis-server',
    'systemd-analyze',
    'valkey-benchmark',
    'wrk',
    'Chromium',
  ],
  'docs/site': ['Chromium'],
  'doctor/command': ['Linux', 'gcc', 'prlimit'],
  'embed/disk-full': ['Linux', 'user namespaces'],
  'endurance/usage': ['Linux'],
  'examples/go': ['go'],
  'examples/python': ['eraft-python'],
  model: ['spin', 'gcc'],
  'monitoring/alerts': ['promtool'],
  mutants: ['git'],
  'console/bench-report': ['Chromium'],
  'console/cluster': ['Chromium'],
  'console/store': ['Chromium'],
  'package/server': ['Linux', 'git'],
  'package/runtimes': ['eraft-node20', 'eraft-node22', 'eraft-node24', 'eraft-bun', 'eraft-deno', 'openssl', 'gcc'],
  'redis/python-queues': ['eraft-python'],
  'redis/differential': ['redis-server'],
  'redis/packages': ['redis-cli'],
  'server/schemathesis': ['eraft-python'],
  'storage/heap-trimming': ['Linux'],
  'tls/chains': ['openssl'],
  'test:endurance': ['Linux', 'gcc'],
  'test:mutants': ['git'],
  'test:redis-suite': ['Debian 12', 'tclsh'],
};

const PROBES = {
  Linux: () => process.platform === 'linux',
  'Debian 12': () => succeeds('grep -q bookworm /etc/os-release'),
  Chromium: () => succeeds(`command -v '${process.env.CHROMIUM || 'chromium'}'`),
  'user namespaces': () => succeeds('unshare --map-root-user --mount --net true'),
};

const isWithin = (file, entry) => file === `test/${entry}.test.ts` || file.startsWith(`test/${entry}/`);

const ENTRIES = Object.values(GROUPS).flat();
const entryOf = (file) => ENTRIES.filter((entry) => isWithin(file, entry)).sort((a, b) => b.length - a.length)[0];

/** Returns the requirements of a test file or an npm script that this machine does not meet. */
export function missingRequirements(name) {
  const needed = Object.entries(REQUIREMENTS).filter(([entry]) => entry === name || isWithin(name, entry));
  return needed.flatMap(([, needs]) => needs).filter((need) => !(PROBES[need]?.() ?? succeeds(`command -v ${need}`)));
}

/** Returns the files of some groups. It throws for a file without a group and for an entry without a file. */
function filesOf(...groups) {
  const unassigned = TEST_FILES.find((file) => entryOf(file) === undefined);
  if (unassigned) throw new Failure(`${unassigned} belongs to no tier: add it to test/tiers.mjs`);
  const unused = [...ENTRIES, ...Object.keys(REQUIREMENTS).filter((entry) => !entry.includes(':'))].find(
    (entry) => !TEST_FILES.some((file) => isWithin(file, entry)),
  );
  if (unused) throw new Failure(`test/tiers.mjs names ${unused}, which has no test file`);
  return groups
    .flatMap((group) => GROUPS[group])
    .flatMap((entry) => TEST_FILES.filter((file) => entryOf(file) === entry));
}

/**
 * Returns the changes to the environment for a file. With NODE_EXTRA_CA_CERTS, each of the many Node processes that
 * the tests start spends 100 ms on loading certificates, which only the installation from the npm registry needs.
 */
export function environmentOf(file) {
  return isWithin(file, 'package') ? {} : { NODE_EXTRA_CA_CERTS: undefined };
}

/** Whether a file runs in virtual time, and can therefore run in the same process as the file before it. */
export function runsInVirtualTime(file) {
  return [...GROUPS.quick, ...GROUPS.sim].includes(entryOf(file));
}

async function checkLoader() {
  const outdated = (await outdatedLoaderFiles()).map(([path]) => path);
  if (outdated.length > 0) throw new Failure(`${outdated.join(' and ')}: run 'npm run build' and commit the result`);
}

function lint(tests) {
  return Promise.all([
    tests.check('biome', () => runPackage('biome', ['ci', '--colors=off', '--error-on-warnings', '.'])),
    tests.check('types of the web console', () => runPackage('tsc', ['-p', 'ts/console'])),
    tests.check('cargo fmt', () => run('cargo', ['fmt', '--all', '--check'])),
    tests.check('cargo clippy', () => run('cargo', ['clippy', '--locked', '--workspace', '--all-targets'])),
    tests.check('generated loader', checkLoader),
  ]);
}

/** Each tier is a function of the `TestRun` in scripts/test.mjs. */
export const TIERS = {
  async quick(tests) {
    await lint(tests);
    await tests.cargoTest('--lib');
    await tests.files(filesOf('quick'));
    await tests.files(filesOf('smoke'));
  },
  async rust(tests) {
    await tests.cargoTest('--test', '*');
    await tests.cargoTest('--doc');
  },
  async sim(tests) {
    await tests.files(filesOf('models', 'sim'));
    await tests.files(filesOf('manySeeds')); // it uses all cores by itself
  },
  // Many of these files wait for timeouts, so one more of them than there are cores runs at a time.
  integration: (tests) => tests.files(filesOf('integration'), { workers: availableParallelism() + 1 }),
  e2e: (tests) => tests.files(filesOf('e2e')),
  async slow(tests) {
    for (const tier of ['rust', 'sim', 'integration', 'e2e']) await TIERS[tier](tests);
  },
  async all(tests) {
    await TIERS.quick(tests);
    await TIERS.slow(tests);
  },
  soak(tests) {
    const files = TEST_FILES.filter((file) => isWithin(file, 'cluster'));
    return tests.files(files, { env: { ERAFT_SOAK: '1' }, timeout: 4 * 3_600_000 });
  },
  async nightly(tests) {
    await TIERS.all(tests);
    await tests.script('test:simulate', '--from', process.env.ERAFT_SEED, '--minutes', '30');
    await tests.script('test:mutants');
    await tests.script('test:fuzz');
    await TIERS.soak(tests);
    await tests.script('test:endurance', '--minutes', '60');
    await tests.script('test:redis-suite');
  },
};

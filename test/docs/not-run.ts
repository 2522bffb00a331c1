// The commands of the documents that no walk runs: why not, and what is checked instead.
import assert from 'node:assert/strict';
import { execFile, execFileSync } from 'node:child_process';
import { promisify } from 'node:util';
import { optionsIn } from '../support/documented-names.js';
import { ROOT, readText } from '../support/sources.js';

interface NotRun {
  /** Of a command without its comment. */
  readonly pattern: RegExp;
  readonly why: string;
  /** Gets the groups of the pattern. */
  check(...groups: string[]): unknown;
}

const COMPOSE = 'deploy/docker/compose.yaml';
const KUBERNETES = 'deploy/kubernetes/eraft.yaml';
const NO_CONTAINERS = 'it needs a Docker engine or Kubernetes; test/docs/walks starts what the containers would';
const manifest = JSON.parse(readText('package.json'));

function hasScript(name: string): void {
  assert.ok(name in manifest.scripts, `package.json has no script ${name}`);
}

/** The real program reads the options and their values, and stops at `--help`. */
async function takesOptions(program: string, line: string): Promise<void> {
  const words = line.replaceAll(/[[\]]|\|\w+|--[\w-]+ [A-Z]+\b/g, '').match(/\S+/g) ?? [];
  const { stdout } = await promisify(execFile)(process.execPath, [program, ...words, '--help'], { cwd: ROOT });
  for (const option of optionsIn(line)) assert.ok(optionsIn(stdout).includes(option), `${program} has no ${option}`);
}

export const NOT_RUN: readonly NotRun[] = [
  {
    pattern: /^npm run bench:(\w+)(?: -- (.*))?$/,
    why: 'together they take hours, on a quiet machine',
    check(name, options) {
      hasScript(`bench:${name}`);
      return options && takesOptions(`build/bench/${name}/main.js`, options);
    },
  },
  {
    pattern: /^npm run test:simulate -- (.*)$/,
    why: 'it builds the clone that is being tested; test/simulation runs the simulator',
    check: (options) => takesOptions('build/test/simulation/command.js', options),
  },
  {
    pattern: /^npm (?:run )?(start|test|pack:all|proto|docs)$/,
    why: 'they build the clone that is being tested; test/cli, test/package, test/checks and site.test.ts run what follows the build',
    check: hasScript,
  },
  {
    pattern: /^npm run (test:fuzz)(?: -- .*)?$/,
    why: 'it builds the clone that is being tested, and runs for minutes; test/fuzz runs the same fuzzers for a moment',
    check: hasScript,
  },
  {
    pattern: /^npm run (test:endurance) -- --minutes \d+$/,
    why: 'it runs for hours',
    check: hasScript,
  },
  {
    pattern: /^npm run (test:redis-suite)$/,
    why: 'it fetches the sources of Redis',
    check: hasScript,
  },
  {
    pattern: /^npm install (?:-g )?(?:(eraft)|\/path\/to\/(eraft)\/build\/packages\/\*\.tgz)$/,
    why: 'it needs a registry; test/package installs the packed files',
    check: (name, folder) => assert.equal(name ?? folder, manifest.name),
  },
  {
    pattern: /^npm install (?:uNetworking\/)?(uWebSockets\.js)(?:#v[\d.]+|@(.*))$/,
    why: 'it needs GitHub or a registry',
    check(name, copy) {
      assert.ok(name in manifest.peerDependencies);
      if (copy) assert.equal(copy, manifest.devDependencies[name]);
    },
  },
  {
    pattern: /^systemctl (?:restart|enable --now) (\w+)$/,
    why: 'it needs systemd as the first process of a machine; the walk starts the command line of the unit',
    check: (unit) => readText(`deploy/systemd/${unit}.service`),
  },
  {
    pattern: /^docker build -t (\S+) -f (\S+) build\/packages$/,
    why: NO_CONTAINERS,
    check(image, file) {
      assert.match(readText(file), /^FROM /m);
      assert.ok(readText(COMPOSE).includes(`image: ${image}\n`));
    },
  },
  {
    pattern: /^docker compose up --wait$/,
    why: NO_CONTAINERS,
    check: () => assert.match(readText('deploy/docker/Dockerfile'), /^HEALTHCHECK /m, 'nothing to wait for'),
  },
  {
    pattern: /^kubectl create secret generic (\w+) --from-file=eraft-certs\/(\S+)$/,
    why: NO_CONTAINERS,
    check(name, files) {
      const wanted = readText(KUBERNETES);
      assert.match(wanted, new RegExp(`secretName: ${name}\\b`));
      const given = execFileSync('bash', ['-c', `echo ${files}`], { encoding: 'utf8' });
      assert.deepEqual(new Set(given.match(/\S+/g)), new Set(wanted.match(/(?<=\/secrets\/)[\w.-]+/g)));
    },
  },
  {
    pattern: /^kubectl apply -f (\S+)$/,
    why: NO_CONTAINERS,
    check: (file) => assert.equal(file, KUBERNETES),
  },
  {
    pattern: /^useradd .* (\w+)$/,
    why: 'the machines of the lab have one user',
    check: (name) => assert.ok(readText(`deploy/systemd/${name}.service`).includes(`\nUser=${name}\n`)),
  },
];

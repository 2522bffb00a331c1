// Doc tests run the shell commands in the documentation. This file lists the commands that they skip, each with the
// reason and with a cheaper check that the command is still valid.
import assert from 'node:assert/strict';
import { execFile, execFileSync } from 'node:child_process';
import { promisify } from 'node:util';
import { optionsIn } from '../../support/documented-names.js';
import { ROOT, readText } from '../../support/sources.js';

interface SkippedCommand {
  /** Matches the command line, after any trailing shell comment is removed. */
  readonly pattern: RegExp;
  readonly reason: string;
  /** Throws if the command is outdated. Receives the capture groups of `pattern`. */
  check(...groups: string[]): unknown;
}

const COMPOSE = 'deploy/docker/compose.yaml';
const KUBERNETES = ['deploy/kubernetes/eraft.yaml', 'deploy/kubernetes/embedded.yaml'];
const NEEDS_CONTAINERS =
  'it needs Docker or Kubernetes; test/e2e/docs/pages runs the commands of the containers instead';
const packageJson = JSON.parse(readText('package.json'));

function assertHasScript(name: string): void {
  assert.ok(name in packageJson.scripts, `package.json has no script ${name}`);
}

/** Asserts that `program` accepts the options in `line`. `--help` makes it exit after parsing them. */
async function assertAcceptsOptions(program: string, line: string): Promise<void> {
  // Turn a usage synopsis into real arguments: remove the brackets around optional parts, all but the first of `a|b`,
  // and options with a placeholder such as `--seed N`.
  const args = line.replaceAll(/[[\]]|\|\w+|--[\w-]+ [A-Z]+\b/g, '').match(/\S+/g) ?? [];
  const { stdout } = await promisify(execFile)(process.execPath, [program, ...args, '--help'], { cwd: ROOT });
  for (const option of optionsIn(line))
    assert.ok(optionsIn(stdout).includes(option), `${program} has no option ${option}`);
}

export const NOT_RUN: readonly SkippedCommand[] = [
  {
    pattern: /^npm run bench -- (.*)$/,
    reason: 'the benchmarks need an idle machine; test/nightly/bench runs each scenario with little data',
    check: (options) => assertAcceptsOptions('build/bench/main.js', options),
  },
  {
    pattern: /^npm run test:simulate -- (.*)$/,
    reason: 'it rebuilds the checkout under test; test/simulation runs the simulator',
    check: (options) => assertAcceptsOptions('build/test/simulation/command.js', options),
  },
  {
    pattern: /^node (scripts\/build\.mjs) --level slow$/,
    reason: 'it rebuilds the checkout under test',
    check: (script) => assert.ok(packageJson.scripts['test:coverage'].includes(`${script} --level slow`)),
  },
  {
    pattern: /^npx c8 .* node (\S+) (.*)$/,
    reason: 'it runs the simulator for minutes',
    check: assertAcceptsOptions,
  },
  {
    pattern: /^npm (?:run )?(start|build|test|pack:all|pack:server|proto|docs)$/,
    reason:
      'these scripts rebuild the checkout under test; test/integration/cli, test/e2e/package, test/unit/checks and test/nightly/docs run the steps after the build',
    check: assertHasScript,
  },
  {
    pattern:
      /^npm (?:run )?(fix|test:add-fixture|test:rust|test:integration|test:mutants|test:simulate$|test(?= -- ))(?: -- .*)?$/,
    reason: 'it changes the source or runs other tests',
    check: assertHasScript,
  },
  {
    pattern: /^npm run (release:\w+)(?: -- .*)?$/,
    reason: 'it needs cross-compiled addons or GitHub; test/e2e/package packs the addon of this machine',
    check: assertHasScript,
  },
  {
    pattern: /^npm run (test:fuzz)(?: -- .*)?$/,
    reason: 'it rebuilds the checkout under test and runs for minutes; test/fuzz runs the same fuzzers briefly',
    check: assertHasScript,
  },
  {
    pattern: /^npm run (test:endurance) -- --minutes \d+$/,
    reason: 'it runs for hours',
    check: assertHasScript,
  },
  {
    pattern: /^npm install (?:-g )?(?:(eraft)|\/path\/to\/(eraft)\/build\/packages\/\*\.tgz)$/,
    reason: 'it needs a registry; test/e2e/package installs the packed files',
    check: (name, nameInPath) => assert.equal(name ?? nameInPath, packageJson.name),
  },
  {
    pattern: /^npm install github:uNetworking\/(uWebSockets\.js)#v([\d.]+)$/,
    reason: 'it needs GitHub',
    check: (name, version) => assert.equal(packageJson.peerDependencies[name], `^${version}`),
  },
  {
    pattern: /^systemctl (?:start|stop|restart|(?:en|dis)able --now) (\w+)$/,
    reason: 'it needs systemd as the init process; the doc test runs the command line of the unit instead',
    // `readText` throws if the unit file does not exist.
    check: (unit) => readText(`deploy/systemd/${unit}.service`),
  },
  {
    pattern: /^journalctl -u (\w+)$/,
    reason: 'it needs systemd as the init process',
    check: (unit) => readText(`deploy/systemd/${unit}.service`),
  },
  {
    pattern: /^npm install \.\/\*\.tgz$/,
    reason: 'it needs a registry; test/e2e/package installs the packed files',
    check: () => assertHasScript('pack:all'),
  },
  {
    pattern: /^docker build -t (\S+) -f (\S+) build\/packages$/,
    reason: NEEDS_CONTAINERS,
    check(image, file) {
      assert.match(readText(file), /^FROM /m);
      assert.ok(readText(COMPOSE).includes(`image: ${image}\n`));
    },
  },
  {
    pattern: /^docker compose up --wait$/,
    reason: NEEDS_CONTAINERS,
    check: () => assert.match(readText('deploy/docker/Dockerfile'), /^HEALTHCHECK /m, '--wait needs a HEALTHCHECK'),
  },
  {
    pattern: /^kubectl create secret generic ([\w-]+) --from-file=eraft-certs\/(\S+)$/,
    reason: NEEDS_CONTAINERS,
    check(name, files) {
      assert.ok(KUBERNETES.some((path) => readText(path).includes(`secretName: ${name},`)));
      const kubernetesYaml = readText('deploy/kubernetes/eraft.yaml');
      // `files` is a shell brace pattern. It must expand to exactly the secret files that the servers use. Embedded
      // replicas use the same ones.
      const expandedFiles = execFileSync('bash', ['-c', `echo ${files}`], { encoding: 'utf8' });
      assert.deepEqual(new Set(expandedFiles.match(/\S+/g)), new Set(kubernetesYaml.match(/(?<=\/secrets\/)[\w.-]+/g)));
    },
  },
  {
    pattern: /^kubectl (?:create|delete) configmap ([\w-]+)(?: --from-literal=(\w+)=false)?$/,
    reason: NEEDS_CONTAINERS,
    check: (name, key = '') =>
      assert.ok(KUBERNETES.some((path) => readText(path).includes(`configMapKeyRef: { name: ${name}, key: ${key}`))),
  },
  {
    pattern: /^kubectl apply -f (\S+)$/,
    reason: NEEDS_CONTAINERS,
    check: (file) => assert.ok(KUBERNETES.includes(file)),
  },
  {
    pattern: /^useradd .* (\w+)$/,
    reason: 'the sandbox has only one user',
    check: (name) => assert.ok(readText(`deploy/systemd/${name}.service`).includes(`\nUser=${name}\n`)),
  },
];

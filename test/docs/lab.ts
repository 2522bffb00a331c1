// A sandbox of emulated machines, on which documented commands run unchanged, with their fixed addresses, ports and
// paths.
//
// Each machine is a bash process in Linux namespaces, with its own 127.0.0.1, /etc and /var/lib. Machine N has the
// address 10.0.0.N on an isolated network. All machines start in one project directory, in which eraft is installed.
// When the sandbox is disposed, the kernel kills all its processes.
import assert from 'node:assert/strict';
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout } from 'node:timers/promises';
import { transformSync } from 'esbuild';
import { MAIN } from '../support/cli.js';
import { ROOT } from '../support/sources.js';

const PATIENCE_MS = 120_000;
const POLL_MS = 100;
/** The output that shows that `eraft serve` or `eraft cluster` has started. */
const SERVING = /"event":"serving"|npx eraft status/;

/** A command that runs in the background, as if in another terminal. */
export interface Running {
  says(pattern: RegExp): Promise<void>;
  stop(signal?: 'TERM' | 'KILL'): Promise<void>;
}

/** A shell that runs one command at a time. Variables and the working directory persist between commands. */
export class Machine {
  readonly #shell: ChildProcessWithoutNullStreams;
  readonly #codes: AsyncIterator<string>;
  readonly #folder: string;
  #complaints = '';
  #files = 0;

  constructor(shell: ChildProcessWithoutNullStreams, folder: string) {
    this.#shell = shell;
    this.#folder = folder;
    this.#codes = createInterface({ input: shell.stdout })[Symbol.asyncIterator]();
    shell.stderr.on('data', (text) => (this.#complaints += text));
    shell.stdin.on('error', () => undefined); // `tryRun` reports a dead shell when it gets no exit code
    shell.stdin.write('set -muo pipefail\n');
  }

  #newFile(): string {
    const file = join(this.#folder, `${this.#files++}.out`);
    writeFileSync(file, '');
    return file;
  }

  /** Runs a command, and returns its exit code and output. The command may fail. */
  async attempt(command: string): Promise<{ code: number; output: string }> {
    const file = this.#newFile();
    this.#shell.stdin.write(`{ ${command}\n} >>'${file}' 2>&1 </dev/null; echo $?\n`);
    const answer = await Promise.race([this.#codes.next(), setTimeout(PATIENCE_MS, undefined, { ref: false })]);
    const output = readFileSync(file, 'utf8');
    assert.ok(answer?.done === false, `${command}\ndid not finish:\n${output}${this.#complaints}`);
    return { code: Number(answer.value), output };
  }

  /** Runs a command, and asserts that it succeeds and that its output matches `expected`. */
  async run(command: string, expected = /^/): Promise<string> {
    const { code, output } = await this.attempt(command);
    assert.equal(code, 0, `${command}\nexited with code ${code}:\n${output}`);
    assert.match(output, expected, `${command}\ndid not print ${expected}:\n${output}`);
    return output;
  }

  /** Repeats a command until it succeeds and its output matches `expected`. */
  async until(command: string, expected = /^/): Promise<void> {
    for (const end = Date.now() + PATIENCE_MS; ; await setTimeout(POLL_MS)) {
      const { code, output } = await this.attempt(command);
      if (code === 0 && expected.test(output)) return;
      assert.ok(Date.now() < end, `${command}\nnever printed ${expected}:\n${output}`);
    }
  }

  /** Starts a command in the background, and waits until its output matches `ready`. */
  async start(command: string, ready = SERVING): Promise<Running> {
    const file = this.#newFile();
    const pid = Number(await this.run(`( ${command}\n) >>'${file}' 2>&1 & echo $!`));
    const says = async (pattern: RegExp): Promise<void> => {
      for (const end = Date.now() + PATIENCE_MS; ; await setTimeout(POLL_MS)) {
        const lives = (await this.attempt(`kill -0 ${pid}`)).code === 0;
        const output = readFileSync(file, 'utf8');
        if (pattern.test(output)) return;
        assert.ok(lives && Date.now() < end, `${command}\nnever printed ${pattern}:\n${output}`);
      }
    };
    await says(ready);
    const stop = async (signal = 'TERM'): Promise<void> => {
      await this.run(`kill -${signal} -- -${pid}`);
      await this.until(`! kill -0 -- -${pid}`);
    };
    return { says, stop };
  }
}

export class Lab implements AsyncDisposable {
  readonly #folder = mkdtempSync(join(tmpdir(), 'eraft-docs-'));
  readonly #project = join(this.#folder, 'project');
  readonly #first: ChildProcessWithoutNullStreams;
  readonly #ended: Promise<unknown>;
  /** The id of the sandbox's init process, as seen from outside the sandbox. */
  readonly #pid: Promise<number>;
  #programs = 0;

  constructor() {
    mkdirSync(join(this.#project, 'node_modules/.bin'), { recursive: true });
    // for the other packages that examples import
    symlinkSync(join(ROOT, 'node_modules'), join(this.#folder, 'node_modules'));
    symlinkSync(ROOT, join(this.#project, 'node_modules/eraft'));
    symlinkSync(MAIN, join(this.#project, 'node_modules/.bin/eraft'));
    chmodSync(MAIN, 0o755); // as `npm install` would
    this.write('package.json', '{}');
    this.write('../.curlrc', 'silent\nshow-error\nfail\n'); // makes curl fail on HTTP error statuses
    this.#first = this.#spawn('unshare', '-rnmpf', '--kill-child', 'bash');
    this.#ended = once(this.#first, 'exit');
    const setUp = 'mount -t proc proc /proc && ip link add lan up type bridge';
    this.#pid = new Machine(this.#first, this.#folder)
      .run(`read -r pid _ </proc/self/stat && ${setUp} && echo $pid`)
      .then(Number);
  }

  #spawn(program: string, ...args: string[]): ChildProcessWithoutNullStreams {
    const PATH = `${this.#project}/node_modules/.bin:${dirname(process.execPath)}:${process.env.PATH}:/usr/sbin:/sbin`;
    const env = { PATH, HOME: this.#folder, npm_config_update_notifier: 'false', npm_config_offline: 'true' };
    // detached, so that bash's job control cannot take over the terminal
    return spawn(program, args, { env, detached: true });
  }

  /** Starts the machine with the address 10.0.0.`number`. */
  async machine(number = 1): Promise<Machine> {
    const folder = join(this.#folder, `machine-${number}`);
    for (const name of ['lib', 'etc']) mkdirSync(join(folder, name), { recursive: true });
    const enter = ['-t', String(await this.#pid), '-U', '-m', '-p', '--preserve-credentials'];
    const machine = new Machine(this.#spawn('nsenter', ...enter, 'unshare', '-nm', 'bash'), folder);
    const steps = [
      `cd '${folder}'`,
      'mount --bind lib /var/lib',
      'mount -t tmpfs tmpfs etc && mkdir etc/new etc/work',
      'mount -t overlay overlay -o lowerdir=/etc,upperdir=etc/new,workdir=etc/work /etc',
      `ip link add eth0 type veth peer name port${number} netns 1`,
      `nsenter -t 1 -n ip link set port${number} master lan up`,
      `ip address add 10.0.0.${number}/8 dev eth0 && ip link set eth0 up && ip link set lo up`,
      `cd '${this.#project}'`,
    ];
    await machine.run(steps.join(' && '));
    return machine;
  }

  three(): Promise<[Machine, Machine, Machine]> {
    return Promise.all([this.machine(1), this.machine(2), this.machine(3)]);
  }

  /** Writes a file to the project directory. */
  write(name: string, text: string): void {
    writeFileSync(join(this.#project, name), text);
  }

  /** Compiles these TypeScript sources into one program, and returns the command that runs it. */
  program(...pieces: string[]): string {
    const name = `program-${this.#programs++}.mjs`;
    this.write(name, transformSync(pieces.join('\n'), { loader: 'ts', target: 'node20' }).code);
    return `node '${join(this.#project, name)}'`;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#first.stdin.end();
    await this.#ended;
    rmSync(this.#folder, { recursive: true, force: true });
  }
}

// Machines on which commands run as they are written, with their fixed addresses, ports and paths.
//
// Each machine is a bash in Linux namespaces, with its own 127.0.0.1, /etc and /var/lib. Machine N is 10.0.0.N on a network that leads
// nowhere else. All begin in one project folder, where eraft is installed. When the lab ends, the kernel ends all its processes.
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
/** What `eraft serve` and `eraft cluster` say when they have started. */
const SERVING = /"event":"serving"|npx eraft status/;

/** A command that goes on, as in another terminal. */
export interface Running {
  says(pattern: RegExp): Promise<void>;
  stop(signal?: 'TERM' | 'KILL'): Promise<void>;
}

/** Takes one command at a time. Variables and the current folder stay from one to the next. */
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
    shell.stdin.on('error', () => undefined); // told by the command that gets no answer
    shell.stdin.write('set -muo pipefail\n');
  }

  #newFile(): string {
    const file = join(this.#folder, `${this.#files++}.out`);
    writeFileSync(file, '');
    return file;
  }

  /** Runs a command that may fail. */
  async attempt(command: string): Promise<{ code: number; output: string }> {
    const file = this.#newFile();
    this.#shell.stdin.write(`{ ${command}\n} >>'${file}' 2>&1 </dev/null; echo $?\n`);
    const answer = await Promise.race([this.#codes.next(), setTimeout(PATIENCE_MS, undefined, { ref: false })]);
    const output = readFileSync(file, 'utf8');
    assert.ok(answer?.done === false, `${command}\ngot no answer:\n${output}${this.#complaints}`);
    return { code: Number(answer.value), output };
  }

  /** Runs a command that must succeed, and print what is expected. */
  async run(command: string, expected = /^/): Promise<string> {
    const { code, output } = await this.attempt(command);
    assert.equal(code, 0, `${command}\nended with ${code}:\n${output}`);
    assert.match(output, expected, `${command}\ndid not print ${expected}:\n${output}`);
    return output;
  }

  /** Repeats a command, as a reader does who is told to wait. */
  async until(command: string, expected = /^/): Promise<void> {
    for (const end = Date.now() + PATIENCE_MS; ; await setTimeout(POLL_MS)) {
      const { code, output } = await this.attempt(command);
      if (code === 0 && expected.test(output)) return;
      assert.ok(Date.now() < end, `${command}\nnever printed ${expected}:\n${output}`);
    }
  }

  /** Starts a command that goes on, and waits until it prints `ready`. */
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
  /** The first process, as this test sees it. */
  readonly #pid: Promise<number>;
  #programs = 0;

  constructor() {
    mkdirSync(join(this.#project, 'node_modules/.bin'), { recursive: true });
    symlinkSync(join(ROOT, 'node_modules'), join(this.#folder, 'node_modules')); // what else examples import
    symlinkSync(ROOT, join(this.#project, 'node_modules/eraft'));
    symlinkSync(MAIN, join(this.#project, 'node_modules/.bin/eraft'));
    chmodSync(MAIN, 0o755); // as npm does when it installs
    this.write('package.json', '{}');
    this.write('../.curlrc', 'silent\nshow-error\nfail\n'); // an error of HTTP fails the command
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
    return spawn(program, args, { env, detached: true }); // away from the terminal, which job control would take
  }

  /** Switches on the machine 10.0.0.`number`. */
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

  /** Puts a file into the project folder. */
  write(name: string, text: string): void {
    writeFileSync(join(this.#project, name), text);
  }

  /** The command that runs these pieces of TypeScript as one program. */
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

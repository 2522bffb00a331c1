import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { cleanEnvironment, MAIN } from '../support/cli.js';

/** A supervisor with its output, told line by line. */
export class Supervisor {
  readonly child: ChildProcess;
  /** Standard output and standard error, interleaved. */
  output = '';
  stdout = '';
  readonly #waiting: { readonly pattern: RegExp; readonly from: number; readonly done: () => void }[] = [];
  readonly #ended: Promise<unknown>;
  readonly #dir: string;

  constructor(dir: string, ...more: string[]) {
    this.#dir = dir;
    const args = [
      'cluster',
      '--data-dir',
      dir,
      '--client-port-base',
      '0',
      '--peer-port-base',
      '0',
      '--log-level',
      'info',
      ...more,
    ];
    this.child = spawn(process.execPath, [MAIN, ...args], {
      env: cleanEnvironment(),
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    this.#ended = once(this.child, 'close');
    this.child.stdout?.on('data', (chunk: Buffer) => {
      this.stdout += chunk.toString();
    });
    for (const stream of [this.child.stdout, this.child.stderr])
      stream?.on('data', (chunk: Buffer) => this.#heard(chunk));
  }

  #heard(chunk: Buffer): void {
    this.output += chunk.toString();
    for (const { pattern, from, done } of this.#waiting) if (pattern.test(this.output.slice(from))) done();
  }

  /** Resolves when the output after `from` matches; rejects with all of it when the supervisor ends first. */
  async said(pattern: RegExp, from = 0): Promise<void> {
    if (pattern.test(this.output.slice(from))) return;
    const found = new Promise<'found'>((resolve) =>
      this.#waiting.push({ pattern, from, done: () => resolve('found') }),
    );
    if ((await Promise.race([found, this.#ended])) !== 'found')
      assert.fail(`ended without ${pattern}:\n${this.output}`);
  }

  /** Resolves when the cluster has a leader and all its shards: the supervisor then prints commands to try. */
  ready(): Promise<void> {
    return this.said(/npx eraft status/);
  }

  get endpoints(): string {
    const ports = JSON.parse(readFileSync(join(this.#dir, 'ports.json'), 'utf8')) as { client: number[] };
    return ports.client.map((port) => `127.0.0.1:${port}`).join(',');
  }

  /** Process ids of the replicas, by id, from their log lines. */
  pid(id: number): number {
    const found = [...this.output.matchAll(new RegExp(`^node ${id} \\| .*event=serving.* pid=(\\d+)`, 'gm'))].at(-1);
    return Number(found?.[1]);
  }

  async end(...signals: readonly NodeJS.Signals[]): Promise<number | null> {
    for (const signal of signals) this.child.kill(signal);
    await this.#ended;
    return this.child.exitCode;
  }
}

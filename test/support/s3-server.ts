import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { eventually } from './eventually.js';
import { freePort } from './ports.js';

const BUCKET = 'backups';

/** A real S3 server, `rclone serve s3`, with one bucket. It checks signatures. */
export class S3Server {
  /** The credentials, as variables for the processes that use the server. */
  readonly environment = { AWS_ACCESS_KEY_ID: 'ERAFTTESTACCESSKEY', AWS_SECRET_ACCESS_KEY: 'eraft-test-secret-key' };
  /** The directory in which the bucket's objects are files. */
  readonly bucketDir: string;
  readonly #dir: string;
  readonly #address: string;
  #process: ChildProcess | undefined;

  private constructor(dir: string, port: number) {
    this.#dir = dir;
    this.#address = `127.0.0.1:${port}`;
    this.bucketDir = join(dir, BUCKET);
  }

  /** Starts a server that keeps its data in `dir`. */
  static async start(dir: string): Promise<S3Server> {
    const server = new S3Server(dir, await freePort());
    await mkdir(server.bucketDir, { recursive: true });
    await server.restart();
    return server;
  }

  location(prefix = 'cluster'): string {
    return `s3://${BUCKET}/${prefix}?endpoint=http://${this.#address}`;
  }

  /** Starts the server again, with the same port and data. */
  async restart(): Promise<void> {
    await this.stop();
    const key = `${this.environment.AWS_ACCESS_KEY_ID},${this.environment.AWS_SECRET_ACCESS_KEY}`;
    const args = ['serve', 's3', this.#dir, '--addr', this.#address, '--auth-key', key, '--config', '/dev/null'];
    const child = spawn('rclone', args, { stdio: 'ignore' });
    await once(child, 'spawn');
    this.#process = child;
    const kill = () => child.kill('SIGKILL');
    process.once('exit', kill);
    child.once('exit', () => process.off('exit', kill));
    await eventually(async () => (await fetch(`http://${this.#address}`)).arrayBuffer());
  }

  /** Kills the server, if it is running. */
  async stop(): Promise<void> {
    const child = this.#process;
    this.#process = undefined;
    if (child?.kill('SIGKILL')) await once(child, 'exit');
  }
}

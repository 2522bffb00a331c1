// Starts the servers of other projects, such as Redis, as child processes.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect } from 'node:net';
import { Redis } from 'ioredis';
import { eventually } from './eventually.js';
import { freePort } from './ports.js';

/** Starts `program`, and waits until it accepts connections on `port`. Returns a function that kills it. */
export async function startServer(
  program: string,
  args: string[],
  cwd: string,
  port: number,
): Promise<() => Promise<void>> {
  const child = spawn(program, args, { cwd, env: { ...process.env, LC_ALL: 'C' }, stdio: 'ignore' });
  const exited = once(child, 'exit');
  await eventually(async () => {
    const socket = connect(port, '127.0.0.1');
    await once(socket, 'connect');
    socket.destroy();
  });
  return async () => {
    child.kill('SIGKILL');
    await exited;
  };
}

export const startRedis = (dir: string, ...args: string[]) => startRedisProgram('redis-server', dir, args);

export async function startRedisProgram(program: string, dir: string, args: string[]) {
  const port = await freePort();
  const stop = await startServer(program, ['--bind', '127.0.0.1', '--port', `${port}`, ...args], dir, port);
  const client = new Redis(port, '127.0.0.1', { lazyConnect: true });
  const close = (): Promise<void> => {
    client.disconnect();
    return stop();
  };
  return { url: `redis://127.0.0.1:${port}`, port, client, [Symbol.asyncDispose]: close };
}

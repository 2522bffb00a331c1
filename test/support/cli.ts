// Runs the built CLI as a child process.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';

/** The published code has no source maps, which the coverage report needs. */
const BUILD_DIR = process.env.NODE_V8_COVERAGE ? 'ts' : 'dist';
export const CLI_PATH = fileURLToPath(new URL(`../../${BUILD_DIR}/cli/main.js`, import.meta.url));

export interface CliResult {
  readonly code: number | null;
  readonly stdout: string;
  readonly stdoutBytes: Buffer;
  readonly stderr: string;
}

export interface RunOptions {
  readonly env?: Readonly<Record<string, string>>;
  readonly input?: string | Uint8Array;
  readonly cwd?: string;
}

/**
 * Returns the environment of the test run plus `extra`, without the `ERAFT_*` variables, which the CLI would read as
 * options. The three that select how the whole test run behaves are kept. Nodes skip their drain period.
 */
export function cleanEnvironment(extra: Readonly<Record<string, string>> = {}): NodeJS.ProcessEnv {
  const inherited = Object.entries(process.env).filter(
    ([name]) => !/^ERAFT_(?!(UWS_MODULE|LISTENER_THREADS|DEBUG_ASSERTIONS)$)/.test(name),
  );
  return { ...Object.fromEntries(inherited), ERAFT_DRAIN_PERIOD_MS: '0', ...extra };
}

export async function eraft(args: readonly string[], options: RunOptions = {}): Promise<CliResult> {
  const child = spawn(process.execPath, [CLI_PATH, ...args], { env: cleanEnvironment(options.env), cwd: options.cwd });
  const stdoutChunks: Buffer[] = [];
  const stderrChunks: Buffer[] = [];
  child.stdout.on('data', (chunk: Buffer) => stdoutChunks.push(chunk));
  child.stderr.on('data', (chunk: Buffer) => stderrChunks.push(chunk));
  child.stdin.on('error', () => undefined); // the child may exit without reading stdin
  child.stdin.end(options.input ?? '');
  const [code] = (await once(child, 'close')) as [number | null];
  const stdoutBytes = Buffer.concat(stdoutChunks);
  return {
    code,
    stdoutBytes,
    stdout: stdoutBytes.toString('utf8'),
    stderr: Buffer.concat(stderrChunks).toString('utf8'),
  };
}

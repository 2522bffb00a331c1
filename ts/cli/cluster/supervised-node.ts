// Supervises one node process of a local cluster, and restarts it with backoff when it exits.
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { Backoff } from '../../base/backoff.js';
import { systemClock } from '../../base/clock.js';
import { errorMessage } from '../../base/errors.js';
import { packageFile } from '../../base/package-files.js';
import { EXIT } from '../exit.js';

const CLI_ENTRY_PATH = packageFile('cli/main.js');
/** The line that a supervised node prints to stdout once it is serving. Its log goes to stderr. */
export const SERVING_MARKER = 'serving';
const RESTART_BACKOFF = { initialMs: 500, maxMs: 15_000 };
/** The backoff is reset for a process that ran for at least this long. */
const BACKOFF_RESET_MS = 30_000;
/** Longer than the node's own shutdown deadline (`STOP_TIMEOUT_MS` in serve/node-process.ts). */
const KILL_AFTER_MS = 35_000;
const PER_NODE_VARIABLE = /^ERAFT_(ID|DIR|PEERS|LISTEN|PEER_LISTEN|ADVERTISE|REDIS_LISTEN|REDIS_ADVERTISE|TLS.*)$/;

/** The command-line settings of one node. */
export interface NodePlan {
  readonly id: number;
  readonly dataDir: string;
  readonly clientPort: number;
  readonly peerPort: number;
  readonly redisPort: number | undefined;
  /** The value of `--peers`: all nodes, as `id=host:port,…`. */
  readonly peers: string;
  readonly readLeaseMs?: number | undefined;
  readonly memoryBytes: number;
  readonly logLevel: string;
}

export interface SupervisorEvents {
  /** Called for each line that the node writes to stderr. */
  onLogLine(id: number, text: string): void;
  /** Called when the process has exited and will be restarted after `delayMs`. */
  onRestart(id: number, cause: string, delayMs: number): void;
  /** Called for an error status before the node ever served. It is not restarted, because it would fail again. */
  onStartupFailure(id: number, exitCode: number): void;
  /** Called when the node has lost part of its log. It is not restarted, because every start would be refused. */
  onLogLost(id: number): void;
}

type ProcessExit = [code: number | null, signal: NodeJS.Signals | null];

export class SupervisedNode {
  readonly #plan: NodePlan;
  readonly #events: SupervisorEvents;
  readonly #environment: Readonly<Record<string, string | undefined>>;
  #child: ChildProcess | undefined;
  readonly #backoff = new Backoff(systemClock({ keepAlive: true }), /* no jitter */ () => 0, RESTART_BACKOFF);
  #stopping = false;
  #exitHandled: Promise<void> = Promise.resolve();
  #resolveStarted: () => void = () => undefined;
  /**
   * True once the node has served. Its configuration and data directory are then known to work, so a later failure
   * leads to a restart.
   */
  #hasServed = false;
  /** Resolves when the node serves for the first time, or has lost part of its log and never will. */
  readonly started = new Promise<void>((resolve) => {
    this.#resolveStarted = resolve;
  });

  constructor(plan: NodePlan, environment: Readonly<Record<string, string | undefined>>, events: SupervisorEvents) {
    this.#plan = plan;
    this.#environment = environment;
    this.#events = events;
  }

  start(): void {
    const startedAt = performance.now();
    this.#exitHandled = this.#runProcess().then(
      ([code, signal]) => this.#onExit(code, signal, startedAt),
      (error: unknown) => {
        this.#events.onLogLine(this.#plan.id, `cannot start the process: ${errorMessage(error)}`);
        this.#onExit(EXIT.environment, null, startedAt);
      },
    );
  }

  /** Resolves when the process has exited and its output has been read. Rejects if it cannot be started. */
  async #runProcess(): Promise<ProcessExit> {
    // The child is detached so that Ctrl-C reaches only the supervisor, which then stops the nodes gracefully. If the
    // supervisor dies, the stdin pipe closes, and that stops the node.
    const options = { detached: true, env: withoutPerNodeOptions(this.#environment) };
    const child = spawn(process.execPath, serveArguments(this.#plan), options);
    this.#child = child;
    await once(child, 'spawn'); // A child that could not be started may have no streams.
    child.stdin.on('error', () => undefined); // ignore EPIPE: the child may have exited
    createInterface({ input: child.stdout }).on('line', (text) => this.#onStdoutLine(text));
    createInterface({ input: child.stderr }).on('line', (text) => this.#events.onLogLine(this.#plan.id, text));
    return (await once(child, 'close')) as ProcessExit;
  }

  #onStdoutLine(text: string): void {
    if (text !== SERVING_MARKER) return;
    this.#hasServed = true;
    this.#resolveStarted();
  }

  #onExit(code: number | null, signal: NodeJS.Signals | null, startedAt: number): void {
    this.#child = undefined;
    if (this.#stopping) return;
    const { id } = this.#plan;
    if (code === EXIT.logLost) {
      this.#events.onLogLost(id);
      this.#resolveStarted();
      return;
    }
    if (!this.#hasServed && code !== null && code !== 0) {
      this.#events.onStartupFailure(id, code);
      return;
    }
    if (performance.now() - startedAt >= BACKOFF_RESET_MS) this.#backoff.reset();
    const delayMs = this.#backoff.wait(() => this.start()) ?? 0;
    this.#events.onRestart(id, signal === null ? `exit ${code}` : String(signal), delayMs);
  }

  /** Stops the node gracefully, or kills it after `KILL_AFTER_MS`. Returns false if it had to be killed. */
  async stop(): Promise<boolean> {
    this.#stopping = true;
    this.#backoff.cancel();
    const child = this.#child;
    if (child === undefined) return true;
    let killed = false;
    const timer = setTimeout(() => {
      killed = true;
      child.kill('SIGKILL');
    }, KILL_AFTER_MS);
    child.stdin?.end();
    await this.#exitHandled;
    clearTimeout(timer);
    return !killed;
  }
}

function serveArguments(plan: NodePlan): string[] {
  const { id, dataDir, clientPort, peerPort, redisPort, peers, readLeaseMs, memoryBytes, logLevel } = plan;
  return [
    ...[CLI_ENTRY_PATH, 'serve', '--until-input-ends', '--id', String(id), '--dir', dataDir, '--peers', peers],
    ...['--listen', `127.0.0.1:${clientPort}`, '--peer-listen', `127.0.0.1:${peerPort}`],
    ...(redisPort === undefined ? [] : ['--redis-listen', `127.0.0.1:${redisPort}`]),
    ...(readLeaseMs === undefined ? [] : ['--read-lease-ms', String(readLeaseMs)]),
    ...['--memory-bytes', String(memoryBytes), '--log-level', logLevel, '--log-format', 'text'],
  ];
}

/**
 * Removes the `serve` options that must differ between nodes (ids, addresses, directories and certificates). Otherwise
 * all nodes would inherit the same values.
 */
function withoutPerNodeOptions(environment: Readonly<Record<string, string | undefined>>): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(environment).filter(([name]) => !PER_NODE_VARIABLE.test(name)));
}

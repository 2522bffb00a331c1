// `eraft lock NAME -- COMMAND`: runs a command while it holds a distributed lock.
//
// SAFETY: the command does not keep running without the lock.
// Claim:   the command's process group has ended, or has been sent SIGKILL, before the lock is released, and at most a
//          tenth of the TTL after the lock is known to be lost.
// Why:     every path out of `#runCommand` stops the group. If this process dies, the group's watchdog kills it.
// Assumes: this process is not paused, and the command's processes stay in their group and accept its signals. Another
//          holder can start before a lost lock is noticed; only the fencing token protects against that.
//          The watchdog needs /bin/sh. Without it, the command keeps running if this process dies.
// Tested:  test/integration/cli/lock.test.ts
import { once } from 'node:events';
import { EraftError } from '../../base/errors.js';
import type { Client } from '../../client/client.js';
import type { Bytes, Lock, LockOptions } from '../../client/key-value.js';
import { TIMEOUT_MS_MAX } from '../../client/options.js';
import { writeError } from '../colour.js';
import type { CliCommand } from '../command.js';
import { EXIT, invalidValue, renderExplanation } from '../exit.js';
import type { Io } from '../io.js';
import { ProcessGroup } from '../process-group.js';
import { exitStatusOfSignal, stopSignals } from '../signals.js';
import { addClientFlags, type ClientFlags, withClient } from './client-options.js';
import { hexKeyOption, type KeyFlags, keyFromArgument, tupleKeyOption } from './key-options.js';
import { integerArgument } from './number-options.js';

interface LockFlags extends ClientFlags, KeyFlags {
  readonly ttlMs: string;
  readonly waitMs?: string;
  readonly value?: string;
}

const TTL_MS_MIN = 100;
/** A holder that cannot renew its lock gives up with a fifth of the TTL left. The command may use half of that. */
const GRACE_FRACTION = 0.1;
const GRACE_MS_MAX = 10_000;
const WAIT_NOTICE_MS = 1_000;
/** The statuses with which a shell reports that it could not start a command. */
const SHELL_STATUS = { notExecutable: 126, notFound: 127 };

const HELP_FOOTER = `
The command receives the fencing token in ERAFT_LOCK_TOKEN and the name in ERAFT_LOCK_NAME.
Its exit status becomes that of eraft. If the lock is lost, the command is stopped and the
status is ${EXIT.lockLost}. See docs/how-to/develop/command-line.md for signals and limits.`;

class LockedCommand {
  readonly #name: string;
  readonly #key: Bytes;
  readonly #options: LockOptions & { readonly ttlMs: number };
  readonly #io: Io;
  /** Ends the wait for the lock. The reason is the name of a signal. */
  readonly #interrupt = new AbortController();
  #group: ProcessGroup | undefined;

  /** @throws UsageError for an invalid flag. */
  constructor(name: string, flags: LockFlags, io: Io) {
    const waitMs =
      flags.waitMs === undefined ? undefined : integerArgument('--wait-ms', flags.waitMs, 0, TIMEOUT_MS_MAX);
    this.#name = name;
    this.#key = keyFromArgument(name, flags);
    this.#io = io;
    this.#options = {
      ttlMs: integerArgument('--ttl-ms', flags.ttlMs, TTL_MS_MIN, TIMEOUT_MS_MAX),
      value: flags.value,
      signal: this.#interrupt.signal,
      ...(waitMs === 0 ? { wait: false } : { timeoutMs: waitMs }),
    };
  }

  /** Acquires the lock, runs the program, releases the lock, and returns the exit status. */
  async run(client: Client, program: string, args: readonly string[]): Promise<number> {
    const removeListeners = this.#listenForSignals();
    try {
      await using lock = await this.#acquire(client);
      return await this.#runCommand(lock, program, args);
    } catch (error) {
      if (this.#interrupt.signal.aborted) return exitStatusOfSignal(this.#interrupt.signal.reason);
      throw error;
    } finally {
      removeListeners();
      // A request that gave up must leave the queue, or it would block the lock until its TTL has passed.
      await client.close();
    }
  }

  #listenForSignals(): () => void {
    const forward = (signal: NodeJS.Signals) => this.#group?.signal(signal);
    const forwardOrInterrupt = (signal: NodeJS.Signals) =>
      this.#group === undefined ? this.#interrupt.abort(signal) : forward(signal);
    const listeners = [
      ...[...stopSignals(), 'SIGQUIT'].map((signal) => [signal, forwardOrInterrupt] as const),
      ...['SIGUSR1', 'SIGUSR2', 'SIGWINCH'].map((signal) => [signal, forward] as const),
      // Ctrl-Z would suspend the renewals, but not the command.
      ['SIGTSTP', () => undefined] as const,
    ];
    for (const [signal, listener] of listeners) process.on(signal, listener);
    return () => {
      for (const [signal, listener] of listeners) process.off(signal, listener);
    };
  }

  #acquire(client: Client): Promise<Lock> {
    const { stderr } = this.#io;
    const showNotice = () => stderr.write('eraft: waiting for the lock; Ctrl-C gives up\n');
    const timer = stderr.isTTY === true ? setTimeout(showNotice, WAIT_NOTICE_MS) : undefined;
    return client.lock(this.#key, this.#options).finally(() => clearTimeout(timer));
  }

  /** Returns the command's exit status. @throws ERAFT_LOCK_LOST once the command has been stopped for that reason. */
  async #runCommand(lock: Lock, program: string, args: readonly string[]): Promise<number> {
    const environment = { ...this.#io.environment, ERAFT_LOCK_NAME: this.#name, ERAFT_LOCK_TOKEN: String(lock.token) };
    lock.lost.throwIfAborted();
    const lost = once(lock.lost, 'abort');
    try {
      this.#group = new ProcessGroup(program, args, environment);
      await Promise.race([this.#group.exited, lost]);
      if (!lock.lost.aborted) return await this.#group.exited;
    } catch (error) {
      return this.#reportStartFailure(program, error as NodeJS.ErrnoException);
    } finally {
      await this.#group?.stop(Math.min(GRACE_FRACTION * this.#options.ttlMs, GRACE_MS_MAX));
    }
    throw new EraftError('ERAFT_LOCK_LOST', {
      summary: 'the lock was lost, so the command was stopped',
      reason: lock.lost.reason.message,
      advice: 'check how far the command got before you run it again. A longer --ttl-ms survives longer outages',
    });
  }

  #reportStartFailure(program: string, { code }: NodeJS.ErrnoException): number {
    const reason = code === 'ENOENT' ? 'there is no such program' : `starting it failed with ${code}`;
    const advice = "name an executable program. For shell syntax, use sh -c 'COMMAND'";
    writeError(this.#io, renderExplanation({ summary: `cannot run ${JSON.stringify(program)}`, reason, advice }));
    return code === 'ENOENT' ? SHELL_STATUS.notFound : SHELL_STATUS.notExecutable;
  }
}

async function lock(name: string, [program, ...args]: string[], flags: LockFlags, io: Io): Promise<number> {
  if (!program) throw invalidValue('<command>', program, 'it is empty', 'name a program');
  const command = new LockedCommand(name, flags, io);
  return withClient(flags, io, (client) => command.run(client, program, args));
}

export function addLockCommand(program: CliCommand): void {
  addClientFlags(program.command('lock'))
    .usage('[options] <name> -- <command...>')
    .argument('<name>', 'the key that stores the lock')
    .argument('<command...>', 'the program and its arguments')
    .description('run a command while holding a lock')
    .option('--ttl-ms <ms>', 'the lock is lost after this many milliseconds without a renewal', '10000')
    .option('--wait-ms <ms>', 'give up with exit code 4 after this long; 0 does not wait (default: no limit)')
    .option('--value <value>', "the value of the lock's key while it is held, such as a host name")
    .addOption(hexKeyOption('the name'))
    .addOption(tupleKeyOption())
    .addHelpText('after', HELP_FOOTER)
    .run(lock);
}

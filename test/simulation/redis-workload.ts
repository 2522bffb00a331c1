// A workload of Redis pipelines, transactions and scripts. Redis replies carry no revisions, which the linearizability
// checker relies on. So the workload uses counters that only grow, whose values show the order of the commands:
//
// - RedisLinearizable: a command sees every value that was returned before it was sent. A counter never exceeds the
//   increments that may have been applied, and no two increments return the same value.
// - RedisPipelineOrder: a command sees what the earlier commands of its pipeline saw in the same key.
// - RedisAtomic: two keys that are always incremented together are equal in every reply.
// - RedisWatch: EXEC fails if a watched key was created and deleted again.
// - RedisUnique: math.random never returns a number twice.
import { EraftError } from '../../ts/base/errors.js';
import { Prng } from '../../ts/simulation/prng.js';
import { ignoreExpectedError, type WorkloadDeps } from './client-loops.js';
import { Violation } from './invariant-checker.js';
import { clientAddressOf } from './node.js';
import { ROOT_TOKEN } from './node-options.js';
import { RedisClient, type RedisCommand, type RedisReply } from './redis-client.js';

/** The keys of each counter. They sort between the keys at which shards are split (`l0` to `r9`). */
const COUNTER_KEYS = [['l~count'], ['r~count'], ['a~pair', 'r~pair']] as const;
const ROUND_PAUSE_MS = 500;
const PIPELINE_STEPS_MAX = 4;

const INCREMENT_SCRIPT = "local r = {} for i, key in ipairs(KEYS) do r[i] = redis.call('INCR', key) end return r";
/** Takes its keys as arguments. The server then has to discover their shards. */
const UNDECLARED_KEYS_SCRIPT = INCREMENT_SCRIPT.replace('KEYS', 'ARGV');
const READ_SCRIPT = "return redis.call('MGET', unpack(KEYS))";

/**
 * Creates and deletes a key. The key is an argument and is not declared, because the listener would compare the version
 * stamp of a declared key that is under WATCH (ts/redis/listener/transaction.ts).
 */
const TRANSIENT_KEY_SCRIPT = `redis.call('SET', ARGV[1], 1) redis.call('DEL', ARGV[1])
  redis.call('TIME') return tostring(math.random())`;

class Counter {
  readonly keys: readonly string[];
  /** The highest value that any reply has shown. */
  highestSeen = 0;
  /** The number of increments that were sent, and not reported as not applied. */
  incrementsMax = 0;
  readonly incrementResults = new Set<number>();

  constructor(keys: readonly string[]) {
    this.keys = keys;
  }
}

/** One atomic operation. The reply to its last command has the value of each of `keys`. */
interface Step {
  readonly commands: readonly RedisCommand[];
  readonly keys: readonly string[];
  readonly isIncrement: boolean;
}

export class RedisWorkload {
  readonly #deps: WorkloadDeps;
  readonly #prng: Prng;
  readonly #counters = COUNTER_KEYS.map((keys) => new Counter(keys));
  /** The connection of each client, by the client's id. */
  readonly #connections = new Map<number, RedisClient>();
  readonly #randomNumbers = new Set<string>();

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
    this.#prng = new Prng(deps.options.seed, 'redis');
  }

  /** All clients send at about the same time, so that few commands suffice to make many of them overlap. */
  start(): void {
    const { options, loops } = this.#deps;
    const ids = Array.from({ length: options.redisClients }, (_, i) => i + 1);
    if (ids.length > 0) loops.start(ROUND_PAUSE_MS, async () => void (await Promise.all(ids.map(this.#runClient))));
  }

  readonly #runClient = async (id: number): Promise<void> => {
    const { options, loops } = this.#deps;
    await loops.sleep(options.latencyMs + options.jitterMs + options.diskMs);
    const connection = this.#connectionOf(id);
    if (this.#prng.chance(0.1)) await this.#incrementUnderWatch(connection);
    else if (this.#prng.chance(0.05)) await this.#watchTransientKey(connection);
    else await this.#runPipeline(connection, this.#drawPipeline());
  };

  #connectionOf(id: number): RedisClient {
    const { options, network, loops, nodes } = this.#deps;
    const existing = this.#connections.get(id);
    if (existing?.isClosed === false && this.#prng.chance(0.9)) return existing;
    existing?.close();
    const address = clientAddressOf(this.#prng.pick(nodes()).machineId);
    const timeoutMs = 3 * options.electionTimeoutMs;
    const connection = new RedisClient({ network, client: loops.processOf(id), address, token: ROOT_TOKEN, timeoutMs });
    this.#connections.set(id, connection);
    return connection;
  }

  #drawPipeline(): Step[] {
    const prng = this.#prng;
    // A script with undeclared keys is sent alone, because later commands may overtake it (see
    // docs/reference/redis-commands.md).
    if (prng.chance(0.02)) {
      const keys = this.#drawKeysToIncrement();
      return [{ commands: [['EVAL', UNDECLARED_KEYS_SCRIPT, '0', ...keys]], keys, isIncrement: true }];
    }
    const readFraction = prng.pick([0, 0.5, 1]);
    const length = readFraction === 0 ? 1 + prng.below(2) : 2 + prng.below(PIPELINE_STEPS_MAX - 1);
    return Array.from({ length }, () => (prng.chance(readFraction) ? this.#drawRead() : this.#drawIncrement()));
  }

  #drawRead(): Step {
    const prng = this.#prng;
    const shuffled = prng.shuffled(COUNTER_KEYS.flat());
    const isSingleKey = prng.chance(0.5);
    const keys = shuffled.slice(0, isSingleKey ? 1 : 2 + prng.below(3));
    const direct = [[isSingleKey ? 'GET' : 'MGET', ...keys]];
    const indirect = [inTransaction(keys.map((key) => ['GET', key])), [['EVAL_RO', READ_SCRIPT, ...declare(keys)]]];
    return { commands: prng.chance(0.85) ? direct : prng.pick(indirect), keys, isIncrement: false };
  }

  #drawIncrement(): Step {
    const keys = this.#drawKeysToIncrement();
    const increments = keys.map((key) => ['INCR', key]);
    const forms = [inTransaction(increments), [['EVAL', INCREMENT_SCRIPT, ...declare(keys)]]];
    const commands = keys.length === 1 && this.#prng.chance(0.7) ? increments : this.#prng.pick(forms);
    return { commands, keys, isIncrement: true };
  }

  #drawKeysToIncrement(): readonly string[] {
    const count = this.#prng.chance(0.8) ? 1 : 2;
    return this.#prng.shuffled(COUNTER_KEYS).slice(0, count).flat();
  }

  /** Reads a counter under WATCH, and writes back the next value. A lost update would return a value twice. */
  async #incrementUnderWatch(connection: RedisClient): Promise<void> {
    const keys = this.#prng.pick(COUNTER_KEYS);
    const [, value] = await connection.send([
      ['WATCH', ...keys],
      ['GET', keys[0]],
    ]);
    if (value instanceof EraftError) {
      connection.close();
      return ignoreExpectedError(value);
    }
    const next = String(Number(value) + 1);
    const commands = inTransaction([['MSET', ...keys.flatMap((key) => [key, next])]]);
    await this.#runPipeline(connection, [{ commands, keys, isIncrement: true }], () => keys.map(() => next));
  }

  /** Also makes the replicas store a reading of TIME and a watched key, which their digests then cover. */
  async #watchTransientKey(connection: RedisClient): Promise<void> {
    const keys = this.#prng.shuffled(['l~transient', 'r~transient']);
    const create = ['EVAL', TRANSIENT_KEY_SCRIPT, '0', ...keys];
    const [, number, , result] = await connection.send([['WATCH', ...keys], create, ...inTransaction([])]);
    if (typeof number !== 'string') return;
    if (Array.isArray(result)) throw new Violation('RedisWatch', `EXEC ran although ${keys[0]} had been created`);
    if (this.#randomNumbers.has(number)) throw new Violation('RedisUnique', `two scripts drew ${number}`);
    this.#randomNumbers.add(number);
  }

  /** @param valuesOf - Returns the values of a step's keys, given its successful reply. */
  async #runPipeline(
    connection: RedisClient,
    steps: readonly Step[],
    valuesOf = (reply: RedisReply): readonly RedisReply[] => (Array.isArray(reply) ? reply : [reply]),
  ): Promise<void> {
    const seenBefore = new Map(this.#counters.map((counter) => [counter, counter.highestSeen]));
    for (const step of steps) this.#countIncrements(step, 1);
    const commands = steps.flatMap((step) => step.commands);
    const replies = await connection.send(commands, this.#prng.chance(0.2) ? this.#prng.next() : 1);
    const describe = (): string =>
      commands.map((command, i) => `\n  ${command.join(' ')} -> ${String(replies[i])}`).join('');
    const seenInPipeline = new Map<string, number>();
    let position = -1;
    for (const step of steps) {
      position += step.commands.length;
      const reply = replies[position] ?? null;
      const isAborted = reply === null && step.commands.length > 1; // a key under WATCH has changed
      if (reply instanceof EraftError) ignoreExpectedError(reply);
      if (isAborted || reply instanceof EraftError) {
        if (isAborted || (reply as EraftError).outcome !== 'unknown') this.#countIncrements(step, -1);
        continue;
      }
      const values = new Map(valuesOf(reply).map((value, i) => [step.keys[i] ?? '', Number(value)]));
      for (const counter of this.#countersOf(step))
        checkCounter(counter, step, values, seenBefore.get(counter) ?? 0, describe);
      checkPipelineOrder(step, values, seenInPipeline, describe);
      this.#deps.report({ event: 'redis-reply', command: commands[position]?.[0] });
    }
  }

  #countersOf({ keys }: Step): Counter[] {
    return this.#counters.filter((counter) => counter.keys.some((key) => keys.includes(key)));
  }

  #countIncrements(step: Step, amount: number): void {
    if (step.isIncrement) for (const counter of this.#countersOf(step)) counter.incrementsMax += amount;
  }
}

function inTransaction(commands: readonly RedisCommand[]): RedisCommand[] {
  return [['MULTI'], ...commands, ['EXEC']];
}

function declare(keys: readonly string[]): string[] {
  return [String(keys.length), ...keys];
}

/** @param seenBefore - The counter's highest returned value when the step was sent. */
function checkCounter(
  counter: Counter,
  { isIncrement }: Step,
  values: ReadonlyMap<string, number>,
  seenBefore: number,
  describe: () => string,
): void {
  const [value = Number.NaN, other = value] = counter.keys.flatMap((key) => values.get(key) ?? []);
  const fail = (invariant: string, problem: string): never => {
    throw new Violation(invariant, `${counter.keys.join(' and ')}: ${problem}${describe()}`);
  };
  if (other !== value) fail('RedisAtomic', `one reply has the values ${value} and ${other}`);
  if (value < seenBefore + Number(isIncrement))
    fail('RedisLinearizable', `a command returned ${value}, but ${seenBefore} was returned before it was sent`);
  if (value > counter.incrementsMax)
    fail('RedisLinearizable', `the value is ${value} after at most ${counter.incrementsMax} increments`);
  if (isIncrement && counter.incrementResults.has(value)) fail('RedisLinearizable', `two increments returned ${value}`);
  if (isIncrement) counter.incrementResults.add(value);
  counter.highestSeen = Math.max(counter.highestSeen, value);
}

/** @param seen - The values that the earlier steps of the pipeline returned. This step's values are added. */
function checkPipelineOrder(
  { isIncrement }: Step,
  values: ReadonlyMap<string, number>,
  seen: Map<string, number>,
  describe: () => string,
): void {
  for (const [key, value] of values) {
    const earlier = seen.get(key) ?? 0;
    if (value < earlier + Number(isIncrement))
      throw new Violation(
        'RedisPipelineOrder',
        `one pipeline returned ${earlier} and then ${value} for ${key}${describe()}`,
      );
    seen.set(key, value);
  }
}

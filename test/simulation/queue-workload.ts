// A job queue made of all five kinds of Redis collections. Adding a job records it in a stream, a set and a hash. The
// job then moves from a waiting list to an active list, and from there to a sorted set. Audits read everything at once:
//
// - QueueAtomic: the sorted set and the two lists together have the stream's jobs in order. So do the set and the hash,
//   in any order.
// - QueueExactlyOnce: no job is added, claimed or finished twice, and no job of a rejected request exists.
// - QueueDurable: each job has reached the stage that a reply reported before the audit was sent.
//
// The invariant AppliedStateMatches compares the digests of the replicas, which include the pages.
import { EraftError } from '../../ts/base/errors.js';
import { Prng } from '../../ts/simulation/prng.js';
import type { WorkloadDeps } from './client-loops.js';
import { Violation } from './invariant-checker.js';
import { clientAddressOf } from './node.js';
import { connectToNode, type NodeClientOptions } from './node-client.js';
import { ROOT_TOKEN } from './node-options.js';
import { RedisClient, type RedisCommand, type RedisReply } from './redis-client.js';

/** The keys sort around those at which shards are split (`l0` to `r9`). */
const KEYS = ['a~waiting', 'l~active', 'r~done', 'a~events', 'a~jobs', 'a~data', 'l~copy'] as const;
const [WAITING, ACTIVE, DONE, EVENTS, JOBS, DATA, COPY] = KEYS;
const PAUSE_MS = 300;
/** Keeps all collections together at about 300 KB. See `segmentBytes` in node-options.ts. */
const JOBS_MAX = 120;
const STAGE = { added: 0, claimed: 1, finished: 2 } as const;

/** The padding makes the script long enough to be stored by its digest. */
const ADD_SCRIPT = `for _, job in ipairs(ARGV) do
  redis.call('RPUSH', '${WAITING}', job) redis.call('XADD', '${EVENTS}', '*', 'job', job)
  redis.call('SADD', '${JOBS}', job) redis.call('HSET', '${DATA}', job, job)
end`.padEnd(600);
/** The empty key aborts the script after it has edited pages. */
const ABORTED_SCRIPT = `${ADD_SCRIPT} redis.call('LPOP', '${WAITING}', 3) redis.call('SET', '', '')`;
const FINISH_SCRIPT = `local job = redis.call('LPOP', '${ACTIVE}')
  if job then redis.call('ZADD', '${DONE}', redis.call('ZCARD', '${DONE}'), job) end return job`;
/** Leaves the collection as it was, but turns pages into garbage and reuses their numbers. */
const REWRITE_SCRIPT = `if redis.call('COPY', KEYS[1], KEYS[2], 'REPLACE') == 1 then
  redis.call('SET', KEYS[1], '') redis.call('RENAME', KEYS[2], KEYS[1]) end`;
/** Changes the layout of the set in a way that depends on the random choice, on which the replicas must agree. */
const RESAMPLE_SCRIPT = "for _, job in ipairs(redis.call('SPOP', KEYS[1], 5)) do redis.call('SADD', KEYS[1], job) end";
const AUDIT = [
  ['LRANGE', WAITING, '0', '-1'],
  ['LRANGE', ACTIVE, '0', '-1'],
  ['ZRANGE', DONE, '0', '-1'],
  ['XRANGE', EVENTS, '-', '+'],
  ['SMEMBERS', JOBS],
  ['HVALS', DATA],
];
type AuditReply = [string[], string[], string[], [id: string, [field: string, job: string]][], string[], string[]];

export class QueueWorkload {
  readonly #deps: WorkloadDeps;
  readonly #prng: Prng;
  /** For each stage, the jobs that replies have reported to have reached it. */
  readonly #reported = [new Set<string>(), new Set<string>(), new Set<string>()] as const;
  readonly #rejected = new Set<string>();
  #jobCount = 0;

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
    this.#prng = new Prng(deps.options.seed, 'queue');
  }

  start(): void {
    const { options, loops } = this.#deps;
    const actions = [this.#add, this.#add, this.#claim, this.#claim, this.#finish, this.#rewrite, this.#audit];
    for (let id = 1; id <= options.queueClients; id++) loops.start(PAUSE_MS, () => this.#prng.pick(actions)(id));
  }

  readonly #add = async (id: number): Promise<void> => {
    if (this.#jobCount >= JOBS_MAX) return;
    const prng = this.#prng;
    const newJob = (): string => `${++this.#jobCount}`.padEnd(prng.pick([8, 200, 200, 1200]), '.');
    const jobs = Array.from({ length: 1 + prng.below(4) }, newJob);
    const script = prng.chance(0.2) ? ABORTED_SCRIPT : ADD_SCRIPT;
    try {
      await this.#eval(id, script, [WAITING, EVENTS, JOBS, DATA], jobs);
      for (const job of jobs) this.#record('added', job);
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      if (script === ABORTED_SCRIPT || error.outcome !== 'unknown') for (const job of jobs) this.#rejected.add(job);
      if (script !== ABORTED_SCRIPT) throw error;
    }
  };

  readonly #claim = async (id: number): Promise<void> => {
    const move = [WAITING, ACTIVE, 'LEFT', 'RIGHT'];
    const command = this.#prng.chance(0.5) ? ['LMOVE', ...move] : ['BLMOVE', ...move, '0.2'];
    this.#record('claimed', await this.#send(id, [command]));
  };

  readonly #finish = async (id: number): Promise<void> => {
    const declaredKeys = this.#prng.chance(0.3) ? [ACTIVE] : [ACTIVE, DONE];
    this.#record('finished', await this.#eval(id, FINISH_SCRIPT, declaredKeys));
  };

  readonly #rewrite = async (id: number): Promise<void> => {
    const key = this.#prng.pick(KEYS);
    // COPY is only the rewrite's temporary key, so drawing it selects the other script.
    await (key === COPY ? this.#eval(id, RESAMPLE_SCRIPT, [JOBS]) : this.#eval(id, REWRITE_SCRIPT, [key, COPY]));
  };

  readonly #audit = async (id: number): Promise<void> => {
    const reported = this.#reported.map((jobs) => [...jobs]);
    const reply = (await this.#send(id, [['MULTI'], ...AUDIT, ['EXEC']])) as AuditReply;
    checkAudit(reply, reported, this.#rejected);
    this.#deps.report({ event: 'queue-audited' });
  };

  #record(stage: keyof typeof STAGE, job: unknown): void {
    if (typeof job !== 'string') return;
    const jobs = this.#reported[STAGE[stage]];
    if (jobs.has(job)) throw new Violation('QueueExactlyOnce', `job ${numbersOf([job])} was ${stage} twice`);
    jobs.add(job);
    this.#deps.report({ event: 'queue-job', stage });
  }

  /** Runs a script through the Redis listener, or through the native client, which retries it. */
  async #eval(id: number, script: string, keys: string[], args: string[] = []): Promise<unknown> {
    const command = ['EVAL', script, `${keys.length}`, ...keys, ...args];
    if (this.#prng.chance(0.7)) return await this.#send(id, [command]);
    const client = await connectToNode(this.#drawConnection(id));
    try {
      return await client.redis(command);
    } catch (error) {
      const isCommandError = EraftError.is(error) && ['ERAFT_REDIS', 'ERAFT_WRONG_TYPE'].includes(error.code);
      throw isCommandError ? new EraftError('ERAFT_BAD_REQUEST', error.message) : error;
    } finally {
      await client.close({ timeoutMs: 1 });
    }
  }

  /** Returns the reply to the last command, or throws it if it is an error. */
  async #send(id: number, commands: RedisCommand[]): Promise<RedisReply | undefined> {
    const options = this.#drawConnection(id);
    const connection = new RedisClient({ ...options, address: clientAddressOf(options.node.machineId) });
    const reply = (await connection.send(commands)).at(-1);
    connection.close();
    if (reply instanceof EraftError) throw reply;
    return reply;
  }

  #drawConnection(id: number): NodeClientOptions {
    const { options, network, loops, nodes } = this.#deps;
    const [node, timeoutMs] = [this.#prng.pick(nodes()), 3 * options.electionTimeoutMs];
    return { network, client: loops.processOf(id), random: this.#prng.next, node, token: ROOT_TOKEN, timeoutMs };
  }
}

function checkAudit(reply: AuditReply, reported: string[][], rejected: ReadonlySet<string>): void {
  const [waiting, active, done, events, members, values] = reply;
  const added = events.map(([, [, job]]) => job);
  const extra = added.filter((job, i) => rejected.has(job) || added.indexOf(job) !== i);
  if (extra.length > 0)
    throw new Violation('QueueExactlyOnce', `jobs ${numbersOf(extra)} were rejected or exist twice`);
  checkEqual('queue', [...done, ...active, ...waiting], added);
  checkEqual('set', members.toSorted(), added.toSorted());
  checkEqual('hash', values.toSorted(), added.toSorted());
  for (const [name, stage] of Object.entries(STAGE)) {
    const found = new Set([waiting, active, done].slice(stage).flat());
    const lost = reported[stage]?.filter((job) => !found.has(job)) ?? [];
    if (lost.length > 0) throw new Violation('QueueDurable', `jobs ${numbersOf(lost)} are no longer ${name}`);
  }
}

function checkEqual(name: string, jobs: string[], added: string[]): void {
  if (jobs.join() !== added.join())
    throw new Violation('QueueAtomic', `the ${name} has jobs ${numbersOf(jobs)}, the stream ${numbersOf(added)}`);
}

function numbersOf(jobs: string[]): string {
  return jobs.join().replaceAll('.', '');
}

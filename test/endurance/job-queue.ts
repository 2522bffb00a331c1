// The BullMQ workload of the endurance test. Every acknowledged job must complete once, and the queue's history must
// stay bounded. Completions are read from the queue's event stream, because a worker can lose the reply to one.
import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';
import { Queue, Worker } from 'bullmq';
import { Redis } from 'ioredis';
import { type EnduranceCluster, HOST } from './cluster.js';
import { redisErrorHandler } from './redis-errors.js';
import type { Report } from './report.js';
import type { WriteCounts } from './write-counts.js';

const PREFIX = 'h/bull';
export const QUEUE_NAME = 'jobs';
export const QUEUE_KEY_PREFIX = `${PREFIX}:${QUEUE_NAME}:`;

const COMPLETED_JOBS_MAX = 200;
/** The stream is trimmed to about this length. It has room for the events of all pending jobs. */
const EVENTS_MAX = 2_000;
const PENDING_JOBS_MAX = 100;
/** A job that is still pending after this time counts as lost. It allows for several faults in a row. */
const JOB_TIMEOUT_MS = 180_000;
const POLL_MS = 100;
/** The timeouts of docs/how-to/develop/job-queues.md. */
const FAILOVER_OPTIONS = { socketTimeout: 30_000, sentinelCommandTimeout: 1_000, maxRetriesPerRequest: null };
/** Recovers a stalled job within seconds, and never gives it up. */
const WORKER_OPTIONS = { lockDuration: 10_000, stalledInterval: 2_000, maxStalledCount: 1_000, runRetryDelay: 500 };

export class JobQueue {
  readonly connection: Redis;
  readonly #queue: Queue;
  readonly #worker: Worker;
  readonly #counts: WriteCounts;
  readonly #report: Report;
  readonly #onError: (error: Error) => undefined;
  /** The jobs that have not completed, each with the time of the first attempt to add it. */
  readonly #pending = new Map<string, number>();
  /**
   * The jobs that have an `added` event but no `completed` event yet. As on Redis, a job can be added twice: a request
   * that timed out may take effect after its retry has completed and BullMQ has removed the completed job.
   */
  readonly #added = new Set<string>();
  #lastEventId = '0-0';

  constructor({ machines, tls }: EnduranceCluster, counts: WriteCounts, report: Report) {
    this.#counts = counts;
    this.#report = report;
    this.#onError = redisErrorHandler(report, 'BullMQ');
    const sentinels = machines.map(({ redisPort }) => ({ host: HOST, port: redisPort }));
    const tlsOptions = { tls, sentinelTLS: tls, enableTLSForSentinelMode: true };
    this.connection = new Redis({ name: 'mymaster', sentinels, ...tlsOptions, ...FAILOVER_OPTIONS });
    const options = { connection: this.connection, prefix: PREFIX };
    this.#queue = new Queue(QUEUE_NAME, { ...options, streams: { events: { maxLen: EVENTS_MAX } } });
    this.#worker = new Worker(QUEUE_NAME, async ({ data }) => data.id, {
      ...options,
      ...WORKER_OPTIONS,
      concurrency: 10,
    });
    this.connection.on('error', this.#onError);
    this.#queue.on('error', this.#onError);
    this.#worker.on('error', this.#onError);
  }

  /** One operation of the workload. Calls must not overlap. */
  async addAndCheck(): Promise<void> {
    const hasReadEvents = await this.#readEvents();
    if (hasReadEvents && this.#pending.size < PENDING_JOBS_MAX) await this.#add().catch(this.#onError);
  }

  /** Resolves when a job that is added after this call has completed. */
  async waitForProgress(): Promise<void> {
    const count = this.#counts.of(QUEUE_NAME);
    const number = count.started + 1;
    while (count.acknowledged < number || this.#pending.has(`job-${number}`)) await delay(POLL_MS);
  }

  /** Waits until all jobs have completed, and stops the worker. The workload must have stopped. */
  async drain(): Promise<void> {
    const count = this.#counts.of(QUEUE_NAME);
    if (count.acknowledged < count.started) await this.#add();
    while (!(await this.#readEvents()) || this.#pending.size + this.#added.size > 0) await delay(POLL_MS);
    await this.#worker.close();
    this.#report.count('jobs acknowledged', count.acknowledged);
  }

  /** Adds the next job, or repeats the attempt that has failed. */
  async #add(): Promise<void> {
    const count = this.#counts.of(QUEUE_NAME);
    const number = count.acknowledged + 1;
    const id = `job-${number}`;
    if (count.started < number) this.#pending.set(id, performance.now());
    count.started = number;
    const options = {
      jobId: id,
      removeOnComplete: COMPLETED_JOBS_MAX,
      ...[{}, { delay: 200 }, { priority: 3 }][number % 3],
    };
    await this.#queue.add('job', { id, text: 'x'.repeat(number % 7 ? 10 : 5_000) }, options);
    count.acknowledged = number;
  }

  /** Returns false if the stream is unavailable. */
  async #readEvents(): Promise<boolean> {
    const events = await this.connection
      .xrange(`${QUEUE_KEY_PREFIX}events`, `(${this.#lastEventId}`, '+')
      .catch(this.#onError);
    if (events === undefined) return false;
    for (const [id, fields] of events) {
      this.#lastEventId = id;
      this.#onEvent(fields);
    }
    const lost = [...this.#pending].filter(([, at]) => performance.now() - at > JOB_TIMEOUT_MS).map(([id]) => id);
    for (const id of lost) this.#pending.delete(id);
    assert.ok(lost.length === 0, `these jobs have not completed within ${JOB_TIMEOUT_MS} ms: ${lost}`);
    return true;
  }

  #onEvent(fields: readonly string[]): void {
    const [event, id = '', result] = ['event', 'jobId', 'returnvalue'].map((name) => fields[fields.indexOf(name) + 1]);
    assert.notEqual(event, 'failed', fields.join(' '));
    if (event === 'added') this.#added.add(id);
    if (event === 'stalled') this.#report.count('jobs stalled and run again');
    if (event !== 'completed') return;
    if (this.#pending.delete(id)) this.#report.count('jobs completed');
    assert.ok(this.#added.delete(id), `${id} has completed twice`);
    assert.equal(result, JSON.stringify(id));
  }
}

/**
 * Reads a queue that is not changing. Asserts that each job is in exactly one state, and that the history is bounded.
 */
export async function inspectQueue(redis: Redis): Promise<{ lastJobNumber: number; contents: unknown }> {
  const key = (name: string): string => QUEUE_KEY_PREFIX + name;
  const names = (await redis.keys(key('*'))).map((each) => each.slice(QUEUE_KEY_PREFIX.length)).sort();
  const ids = names.filter((name) => /^job-\d+$/.test(name));
  const idsByState = await Promise.all([
    ...['wait', 'active'].map((state) => redis.lrange(key(state), 0, -1)),
    ...['delayed', 'prioritized', 'completed'].map((state) => redis.zrange(key(state), 0, -1)),
  ]);
  assert.deepEqual(idsByState.flat().sort(), ids);
  const events = await redis.xrange(key('events'), '-', '+');
  // A pending job may have a lock, and the queue has a few keys of its own.
  assert.ok(names.length <= COMPLETED_JOBS_MAX + 2 * PENDING_JOBS_MAX + 20, `the queue has ${names.length} keys`);
  assert.ok(events.length <= 2 * EVENTS_MAX, `the queue has ${events.length} events`);
  const jobs = await Promise.all(ids.map((id) => redis.hgetall(key(id))));
  const lastJobNumber = Math.max(0, ...ids.map((id) => Number(id.slice('job-'.length))));
  return { lastJobNumber, contents: { idsByState, events, jobs } };
}

// Consumers that pop from a list, and wait for a reply for as long as the node keeps their connection open.
//
// - RedisPopDelivered: a pop loses its element only if its connection closed while it was in flight.
//
// Each consumer has its own list of consecutive numbers. A gap in what it receives is therefore a lost element.
import { EraftError } from '../../ts/base/errors.js';
import { Prng } from '../../ts/simulation/prng.js';
import type { WorkloadDeps } from './client-loops.js';
import { Violation } from './invariant-checker.js';
import { clientAddressOf } from './node.js';
import { ROOT_TOKEN } from './node-options.js';
import { RedisClient, type RedisCommand } from './redis-client.js';

const PAUSE_MS = 500;
/** Longer than a node lets a command wait. */
const TIMEOUT_MS = 25_000;
const REFILL_SCRIPT =
  "while redis.call('LLEN', KEYS[1]) < 8 do redis.call('RPUSH', KEYS[1], redis.call('INCR', KEYS[2])) end";

/** The last item of the last reply is the element. */
const popsOf = (key: string): RedisCommand[][] => [
  [['LPOP', key]],
  [['BLPOP', key, '0.1']],
  [['MULTI'], ['LPOP', key], ['EXEC']],
  [['EVAL', "return redis.call('LPOP', KEYS[1])", '1', key]],
];

interface Consumer {
  readonly id: number;
  needsRefill: boolean;
  lastElement: number;
  /** The pops whose connection closed in flight, less the elements that have been lost. */
  allowedLosses: number;
}

export class PopWorkload {
  readonly #deps: WorkloadDeps;
  readonly #prng: Prng;
  readonly #connections = new Set<RedisClient>();

  constructor(deps: WorkloadDeps) {
    this.#deps = deps;
    this.#prng = new Prng(deps.options.seed, 'pop');
  }

  start(): void {
    const { options, loops } = this.#deps;
    for (let id = 1; id <= options.queueClients; id++) {
      const consumer = { id, needsRefill: true, lastElement: 0, allowedLosses: 0 };
      loops.start(PAUSE_MS, () => this.#step(consumer));
    }
    // A connection to a node that stays down would otherwise outlast the run.
    loops.onStop(() => {
      for (const connection of this.#connections) connection.close();
    });
  }

  async #step(consumer: Consumer): Promise<void> {
    const { network, loops, nodes } = this.#deps;
    const [client, address] = [loops.processOf(consumer.id), clientAddressOf(this.#prng.pick(nodes()).machineId)];
    const connection = new RedisClient({ network, client, address, token: ROOT_TOKEN, timeoutMs: TIMEOUT_MS });
    this.#connections.add(connection);
    const key = `l~pop${consumer.id}`;
    if (consumer.needsRefill) await connection.send([['EVAL', REFILL_SCRIPT, '2', key, `${key}~last`]]);
    const reply = (await connection.send(this.#prng.pick(popsOf(key)))).flat().at(-1);
    connection.close();
    this.#connections.delete(connection);
    consumer.needsRefill = reply === null;
    if (typeof reply === 'string') this.#onElement(consumer, Number(reply));
    if (!(reply instanceof EraftError)) return;
    if (reply.outcome === 'unknown') consumer.allowedLosses++;
    throw reply;
  }

  #onElement(consumer: Consumer, element: number): void {
    const { id, lastElement, allowedLosses } = consumer;
    const lost = element - lastElement - 1;
    if (lost < 0 || lost > allowedLosses)
      throw new Violation(
        'RedisPopDelivered',
        `consumer ${id} received ${element} after ${lastElement}, but closed connections explain ${allowedLosses} losses`,
      );
    consumer.allowedLosses -= lost;
    consumer.lastElement = element;
    this.#deps.report({ event: 'pop-delivered' });
  }
}

import { EraftError } from '../../../ts/base/errors.js';
import { toJoinResult } from '../../../ts/embed/joining.js';
import type { JoinResult, JoinRequest } from '../../../ts/kv/replica.js';
import type { Stage } from '../faults/stage.js';
import type { Replica } from '../replica.js';
import { ask } from './ask.js';

const RETRY_MS = 100;

/** Creates joining nodes, and retries their join requests until they succeed or are cancelled. */
export class Newcomers {
  readonly #stage: Stage;
  /** The nodes that wait for a response, each with a function that aborts its join. */
  readonly #waiting = new Map<Replica, (error: EraftError) => void>();
  #onAsk = (): void => undefined;

  constructor(stage: Stage) {
    this.#stage = stage;
  }

  get waiting(): number {
    return this.#waiting.size;
  }

  /** Adds a node with an empty disk on this machine. It joins when it starts. */
  add(place: number): Replica {
    const replica: Replica = this.#stage.cluster.add((newcomer) => this.#join(replica, newcomer), place);
    return replica;
  }

  /** Resolves when the node has started, or when it waits for a join response, which needs virtual time to advance. */
  openOrWaiting(opening: Promise<void>): Promise<void> {
    const asked = new Promise<void>((resolve) => {
      this.#onAsk = resolve;
    });
    return Promise.race([opening, asked]);
  }

  /** Aborts a node's join. The cluster may or may not have added the node. */
  dismiss(replica: Replica, why = new EraftError('ERAFT_UNAVAILABLE', 'the simulator cancelled the join')): void {
    this.#waiting.get(replica)?.(why);
  }

  dismissAll(): void {
    for (const replica of [...this.#waiting.keys()]) this.dismiss(replica);
  }

  #join(replica: Replica, newcomer: JoinRequest): Promise<JoinResult> {
    return new Promise((resolve, reject) => {
      this.#waiting.set(replica, (error) => {
        this.#waiting.delete(replica);
        reject(error);
      });
      this.#insist(replica, newcomer, resolve);
      this.#onAsk();
    });
  }

  #insist(replica: Replica, newcomer: JoinRequest, tell: (joined: JoinResult) => void): void {
    const stage = this.#stage;
    ask(stage, { type: 'join', ...newcomer }, (answer) => {
      if (!this.#waiting.has(replica)) return;
      if (answer?.kind === 'error' && answer.error.code === 'ERAFT_REPLICA_UNKNOWN') {
        this.dismiss(replica, answer.error);
        return;
      }
      if (answer?.kind !== 'members') {
        stage.later(RETRY_MS, () => this.#insist(replica, newcomer, tell));
        return;
      }
      stage.task(async () => {
        if (!this.#waiting.delete(replica)) return;
        tell(toJoinResult(answer.members, newcomer));
        await replica.opening;
      });
    });
  }
}

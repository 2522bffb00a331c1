import { decodeBatchSummary } from '../../../ts/proto/command-batch.js';
import { decodeError } from '../../../ts/proto/control-frames.js';
import { FRAME, frameBody, readFrameHeader } from '../../../ts/proto/frame.js';
import { batchName, type Submission } from '../disk-image.js';
import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/** The observed state of one batch of a session. */
interface Batch {
  copies: number;
  /** The code with which the batch's only attempt was rejected as not applied. Empty if there was no such rejection. */
  refused: string;
  logged: boolean;
}

/**
 * A write that was rejected as not applied is never in any log, because its client relies on that outcome.
 *
 * With shards the rule is weaker: the write must not be applied. It may have entered a log while a key belonged to
 * another shard, and have been rejected on its next attempt.
 *
 * Only batches that were sent once are checked. With several attempts, a log entry cannot be attributed to one of them.
 *
 * Source: docs/protocol.md, "Errors".
 */
export class RefusalsKept implements Invariant {
  readonly #world: Pick<World, 'fail'>;
  readonly #batches = new Map<string, Batch>(); // keyed by `group/session/sequence`
  readonly #requests = new WeakMap<object, Map<number, string>>(); // batch ids, by connection and request id
  #hasShards = false;

  constructor(world: Pick<World, 'fail'>) {
    this.#world = world;
  }

  asked(connection: object, frame: Uint8Array): void {
    if (frame[0] !== FRAME.write) return;
    const { session, sequence } = decodeBatchSummary(frameBody(frame));
    if (session === 0) return;
    const { group, request } = readFrameHeader(frame);
    const name = `${group}/${batchName(session, sequence)}`;
    const batch = this.#batch(name);
    batch.copies++;
    batch.refused = '';
    let requests = this.#requests.get(connection);
    if (requests === undefined) {
      requests = new Map();
      this.#requests.set(connection, requests);
    }
    requests.set(request, name);
  }

  answered(connection: object, frame: Uint8Array): void {
    const { kind, request } = readFrameHeader(frame);
    const requests = this.#requests.get(connection);
    const name = requests?.get(request);
    if (requests === undefined || name === undefined) return;
    requests.delete(request);
    if (kind !== FRAME.error) return;
    const { code, outcome } = decodeError(frameBody(frame));
    const batch = this.#batch(name);
    // A sequence gap is detected during apply, so such a batch is in the log although it has no effect.
    if (outcome !== 'not-applied' || code === 'ERAFT_SEQUENCE_GAP' || batch.copies > 1) return;
    batch.refused = code;
    this.#judge(name, batch);
  }

  born(): void {
    this.#hasShards = true;
  }

  applied(name: string): void {
    const refused = this.#batches.get(name)?.refused;
    if (refused) this.#world.fail('RefusalsKept', `batch ${name} was rejected with ${refused}, but was applied`);
  }

  onSubmit({ group }: Holding, { batches }: Submission): void {
    if (this.#hasShards) return;
    for (const each of batches) {
      const name = `${group}/${each}`;
      const batch = this.#batch(name);
      if (batch.logged) continue;
      batch.logged = true;
      this.#judge(name, batch);
    }
  }

  #judge(name: string, { refused, logged }: Batch): void {
    if (refused === '' || !logged) return;
    this.#world.fail('RefusalsKept', `batch ${name} was rejected with ${refused}, but is in a log`);
  }

  #batch(name: string): Batch {
    let batch = this.#batches.get(name);
    if (batch === undefined) {
      batch = { copies: 0, refused: '', logged: false };
      this.#batches.set(name, batch);
    }
    return batch;
  }
}

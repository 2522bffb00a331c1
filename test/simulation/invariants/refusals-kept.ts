import { decodeBatchHead } from '../../../ts/proto/command-batch.js';
import { decodeError } from '../../../ts/proto/control-frames.js';
import { FRAME, frameBody, readFrameHeader } from '../../../ts/proto/frame.js';
import { batchName, type Submission } from '../disk-image.js';
import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/** All that is known of one batch of a session. */
interface Batch {
  copies: number;
  /** How the only copy was refused for certain; '' = it was not. */
  refused: string;
  logged: boolean;
}

/**
 * A write that was refused as not applied is in no log, and will be in none: its client takes that for a promise.
 *
 * With shards it may have been in a log while a key was elsewhere, and be refused at its next try. There it must not be applied.
 *
 * Judges batches of which one copy was sent alone: of several, nobody could say which one is in the log.
 *
 * Source: docs/protocol.md, "Errors"; rule 29 of Raft's known bugs, an outcome that is promised wrongly.
 */
export class RefusalsKept implements Invariant {
  readonly #world: Pick<World, 'fail'>;
  readonly #batches = new Map<string, Batch>(); // by group, session and sequence
  readonly #requests = new WeakMap<object, Map<number, string>>(); // by connection and number
  #hasShards = false;

  constructor(world: Pick<World, 'fail'>) {
    this.#world = world;
  }

  asked(connection: object, frame: Uint8Array): void {
    if (frame[0] !== FRAME.write) return;
    const { session, sequence } = decodeBatchHead(frameBody(frame));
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
    // A gap is found when the batch is applied: it changes nothing, and lies in the log.
    if (outcome !== 'not-applied' || code === 'ERAFT_SEQUENCE_GAP' || batch.copies > 1) return;
    batch.refused = code;
    this.#judge(name, batch);
  }

  born(): void {
    this.#hasShards = true;
  }

  applied(name: string): void {
    const refused = this.#batches.get(name)?.refused;
    if (refused) this.#world.fail('RefusalsKept', `batch ${name} was refused with ${refused}, and is applied`);
  }

  submitted({ group }: Holding, { batches }: Submission): void {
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
    this.#world.fail('RefusalsKept', `batch ${name} was refused with ${refused}, and is in a log`);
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

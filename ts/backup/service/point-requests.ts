import type { BackupControlReply } from '../proto/control.js';

/** The number of requests that are remembered. A forgotten one starts again when its client polls. */
const REQUESTS_MAX = 256;

export interface PointRequest {
  readonly isFull: boolean;
  /** Resolves with `pending` only if the request is forgotten. */
  readonly outcome: Promise<BackupControlReply>;
  settle(outcome: BackupControlReply): void;
}

/** The restore points that clients have asked this leader for. They outlast a schedule, which may start again. */
export class PointRequests {
  /** Called for each new request. */
  onRequest: (() => void) | undefined;
  readonly pending = new Set<PointRequest>();
  readonly #byId = new Map<number, PointRequest>();

  /** A client that polls repeats its id, and so gets its earlier request. */
  getOrCreate(id: number, isFull: boolean): PointRequest {
    const known = this.#byId.get(id);
    if (known !== undefined) return known;
    let resolve: PointRequest['settle'];
    const outcome = new Promise<BackupControlReply>((settle) => {
      resolve = settle;
    });
    const request: PointRequest = {
      isFull,
      outcome,
      settle: (result) => {
        this.pending.delete(request);
        resolve(result);
      },
    };
    this.pending.add(request);
    this.#byId.set(id, request);
    if (this.#byId.size > REQUESTS_MAX) this.#forget(this.#byId.keys().next().value ?? 0);
    this.onRequest?.();
    return request;
  }

  /** Forgets all requests, so that their clients ask again. */
  clear(): void {
    for (const id of this.#byId.keys()) this.#forget(id);
  }

  #forget(id: number): void {
    this.#byId.get(id)?.settle({ state: 'pending' });
    this.#byId.delete(id);
  }
}

import { EraftError } from '../base/errors.js';
import type { TurnRequests } from '../multiraft/cluster-view.js';
import type { RequestTags } from '../multiraft/request-tags.js';

export interface StorageReadDeps {
  readonly turns: TurnRequests;
  readonly tags: RequestTags;
}

/**
 * Calls `start` to begin a read on the storage engine's threads, and resolves with a copy of its response.
 *
 * @param subject - Names what is read in the ERAFT_UNAVAILABLE error of a failed read.
 */
export function readFromStorage(deps: StorageReadDeps, subject: string, start: (tag: number) => void): Promise<Buffer> {
  const { tags, turns } = deps;
  return new Promise((resolve, reject) => {
    const tag = tags.register((error, bytes, from, to) => {
      if (error === undefined) resolve(Buffer.from(bytes.subarray(from, to)));
      else reject(new EraftError('ERAFT_UNAVAILABLE', `this node cannot read ${subject} at the moment`));
    });
    try {
      start(tag);
      turns.requestControlTurn();
    } catch (error) {
      tags.release(tag);
      throw error;
    }
  });
}

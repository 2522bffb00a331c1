// Helpers that request backups from a simulated cluster, as a client would.
import assert from 'node:assert/strict';
import { decodeBackupReply, encodeBackupRequest } from '../../ts/proto/backup-frames.js';
import { decodeError } from '../../ts/proto/control-frames.js';
import { FRAME, frameBody } from '../../ts/proto/frame.js';
import type { Simulation } from '../support/simulated/simulation.js';

/**
 * Sends `frame` to a node and returns the response. Backup files are read asynchronously, so the real event loop must
 * run between steps of virtual time.
 */
export async function ask(sim: Simulation, to: number, frame: Uint8Array, from = { alive: true }): Promise<Buffer> {
  let answer: Buffer | undefined;
  const reply = (bytes: Uint8Array): void => {
    answer = Buffer.from(bytes);
  };
  sim.node(to).service.handle(frame, Object.assign(from, { reply }));
  for (let waited = 0; answer === undefined; waited++) {
    assert.ok(waited < 20_000, sim.describe());
    sim.run(1);
    await new Promise((resolve) => setImmediate(resolve));
  }
  return answer;
}

interface Request {
  readonly backup: number;
  readonly chunkIndex: number;
  readonly node?: number;
}

/** Requests one part of a backup. Returns its bytes, or the error code. */
export async function part(
  sim: Simulation,
  to: number,
  request: Request,
  from?: { alive: boolean },
): Promise<Buffer | string> {
  const answer = await ask(sim, to, encodeBackupRequest({ node: 0, ...request }), from);
  if (answer[0] === FRAME.error) return decodeError(frameBody(answer)).code;
  return Buffer.from(decodeBackupReply(frameBody(answer)).data);
}

/**
 * Downloads a whole backup. Returns its bytes, or the error code.
 *
 * @param afterEachPart - Called after each part, with the parts received so far.
 */
export async function backup(
  sim: Simulation,
  to: number,
  id: number,
  between: (parts: readonly Buffer[]) => Promise<void> = async () => {},
): Promise<Buffer | string> {
  const parts: Buffer[] = [];
  for (let number = 0; ; number++) {
    const bytes = await part(sim, to, { backup: id, chunkIndex: number });
    if (bytes === 'ERAFT_READ_TIMEOUT') {
      number -= 1; // Retry the same part.
      continue;
    }
    if (typeof bytes === 'string') return bytes;
    if (bytes.length === 0) return Buffer.concat(parts);
    parts.push(bytes);
    await between(parts);
  }
}

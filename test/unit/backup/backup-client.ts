// Helpers that request backups from a simulated cluster, as a client would. A backup is a file that the client
// downloads in numbered chunks. An empty chunk marks its end.
import assert from 'node:assert/strict';
import { decodeBackupReply, encodeBackupRequest } from '../../../ts/backup/proto/frames.js';
import { decodeError } from '../../../ts/proto/connection-frames.js';
import { FRAME, frameBody } from '../../../ts/proto/frame.js';
import type { Simulation } from '../../support/simulated/simulation.js';

/**
 * Sends `frame` to a node and returns the response. Backup files are read asynchronously, so the real event loop must
 * run between steps of virtual time.
 *
 * @param connection - Stands for the client's connection. Set `alive` to false to simulate a disconnect.
 */
export async function sendRequest(
  sim: Simulation,
  nodeId: number,
  frame: Uint8Array,
  connection = { alive: true },
): Promise<Buffer> {
  let response: Buffer | undefined;
  const reply = (bytes: Uint8Array): void => {
    response = Buffer.from(bytes);
  };
  sim.kvNode(nodeId).service.handle(frame, Object.assign(connection, { reply }));
  for (let waitedMs = 0; response === undefined; waitedMs++) {
    assert.ok(waitedMs < 20_000, sim.describe());
    sim.run(1);
    await new Promise((resolve) => setImmediate(resolve));
  }
  return response;
}

interface ChunkRequest {
  /** Chosen by the client, and the same for all chunks of one backup. */
  readonly backupId: number;
  readonly chunkIndex: number;
  /** The id of the node that creates the backup. By default, the node that receives the request. */
  readonly node?: number;
}

/** Requests one chunk of a backup. Returns its bytes, or the error code. */
export async function requestChunk(
  sim: Simulation,
  nodeId: number,
  request: ChunkRequest,
  connection?: { alive: boolean },
): Promise<Buffer | string> {
  const response = await sendRequest(sim, nodeId, encodeBackupRequest({ action: 'fetch', ...request }), connection);
  // The first byte of a frame is its type.
  if (response[0] === FRAME.error) return decodeError(frameBody(response)).code;
  return Buffer.from(decodeBackupReply(frameBody(response)).data);
}

/**
 * Downloads a whole backup. Returns its bytes, or the error code.
 *
 * @param afterEachChunk - Called after each chunk, with the chunks received so far.
 */
export async function downloadBackup(
  sim: Simulation,
  nodeId: number,
  backupId: number,
  afterEachChunk: (chunks: readonly Buffer[]) => Promise<void> = async () => {},
): Promise<Buffer | string> {
  const chunks: Buffer[] = [];
  for (let chunkIndex = 0; ; chunkIndex++) {
    const bytes = await requestChunk(sim, nodeId, { backupId, chunkIndex });
    if (bytes === 'ERAFT_READ_TIMEOUT') {
      chunkIndex -= 1; // Retry the same chunk.
      continue;
    }
    if (typeof bytes === 'string') return bytes;
    if (bytes.length === 0) return Buffer.concat(chunks);
    chunks.push(bytes);
    await afterEachChunk(chunks);
  }
}

// Test fixture: a real node behind a real server, in a temporary data directory.
import { KvNode } from '../../ts/kv/replica.js';
import type { BackendKind } from '../../ts/server/fronts/front.js';
import { Server, type ServerLimits } from '../../ts/server/server.js';
import { withFolder } from './directories.js';

export interface Served {
  readonly dir: string;
  readonly server: Server;
  readonly replica: KvNode;
}

/** Starts a standalone node and its server, runs `body`, then closes both and deletes the data directory. */
export async function withServed(
  kind: BackendKind,
  body: (served: Served) => Promise<void>,
  limits: Partial<ServerLimits> = {},
): Promise<void> {
  await withFolder(async (dir) => {
    const served = await serve(kind, dir, limits);
    try {
      await body(served);
    } finally {
      await stop(served);
    }
  });
}

/** Starts a standalone node and its server. With port 0, the OS chooses the port. */
export async function serve(
  kind: BackendKind,
  dir: string,
  limits: Partial<ServerLimits> = {},
  port = 0,
): Promise<Served> {
  const server = await Server.listen({ server: kind, limits, port });
  const replica = await KvNode.open({ dir, clientAddress: server.address });
  server.serve(replica);
  await replica.ready(10_000);
  return { dir, server, replica };
}

export async function stop({ server, replica }: Served): Promise<void> {
  await server.close();
  await replica.close();
}

// Applications that embed eraft, each in a worker process.
import { join } from 'node:path';
import { findFreePorts } from '../../ts/cli/cluster/ports.js';
import type { StoreOptions } from '../../ts/index.js';
import { type Build, importLibrary } from '../lib/builds.js';
import { startWorker } from '../lib/worker.js';
import type { Workspace } from '../lib/workspace.js';
import type { Context } from '../runner/scenario.js';
import { Driver } from './driver.js';
import { createLoadMethods, type DataSet } from './load.js';

export async function openStore(build: Build, options: StoreOptions, data: DataSet) {
  const store = await (await importLibrary(build)).Store.open(options);
  await store.ready({ timeoutMs: 60_000 });
  return {
    ...createLoadMethods(data, async () => [store]),
    isLeader: (): boolean => store.leader?.id === store.id,
    get: (key: string) => store.get(key),
    close: () => store.close(),
  };
}

/** Returns the options of a standalone store, or those of each member of a new cluster. */
export async function optionsOfStores(workspace: Workspace, count: number): Promise<StoreOptions[]> {
  const { dir } = workspace.child();
  const peers = Object.fromEntries((await findFreePorts(count)).map((port, i) => [i + 1, `127.0.0.1:${port}`]));
  return Object.keys(peers).map((id) => ({ dir: join(dir, id), ...(count > 1 && { id: Number(id), peers }) }));
}

export const startApplication = ({ workspace, build }: Context, options: StoreOptions, data: DataSet) =>
  startWorker(workspace, import.meta.url, openStore, build, options, data);

/** Returns a driver for each application: first the leader, then the followers. CPU time is that of all of them. */
export async function startApplications(
  context: Context,
  count: number,
  data: DataSet,
  options: Partial<StoreOptions> = {},
): Promise<Driver[]> {
  const stores = await optionsOfStores(context.workspace, count);
  const workers = await Promise.all(stores.map((store) => startApplication(context, { ...store, ...options }, data)));
  const leader = (await Promise.all(workers.map((worker) => worker.isLeader()))).indexOf(true);
  workers.unshift(...workers.splice(leader, 1));
  return workers.map((worker) => {
    const others = workers.filter((other) => other !== worker).map(({ pid }) => pid);
    return new Driver(worker, async () => ({ application: [worker.pid], ...(count > 1 && { others }) }));
  });
}

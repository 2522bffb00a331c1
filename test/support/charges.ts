// Adds up what users are charged, on all threads. A mock would see only the charges of the test's own thread.
//
// Importing this module starts the recording. The workers that start afterwards load it too.
import { syncBuiltinESMExports } from 'node:module';
import threads, { type WorkerOptions } from 'node:worker_threads';
import { sharedNumbers } from '../../ts/base/shared-numbers.js';
import { FairShare, Quota } from '../../ts/kv/auth/quota.js';

const memory = threads.getEnvironmentData(import.meta.url) as SharedArrayBuffer | undefined;
const totals = sharedNumbers(['work', 'requests', 'refundedRequests'], memory);
threads.setEnvironmentData(import.meta.url, totals.memory);

const { chargeWork } = FairShare.prototype;
FairShare.prototype.chargeWork = function (work) {
  totals.work.add(work);
  chargeWork.call(this, work);
};

const { charge } = Quota.prototype;
Quota.prototype.charge = function (requests, bytes) {
  totals[requests < 0 ? 'refundedRequests' : 'requests'].add(Math.abs(requests));
  charge.call(this, requests, bytes);
};

threads.Worker = class extends threads.Worker {
  constructor(path: string | URL, options: WorkerOptions = {}) {
    super(path, { ...options, execArgv: [...(options.execArgv ?? []), '--import', import.meta.url] });
  }
};
syncBuiltinESMExports();

export type Charges = Record<'work' | 'requests' | 'refundedRequests', number>;

/** Returns what `action` was charged: its work in `FairShare`, and its requests in `Quota`. */
export async function chargesOf(
  node: { syncListeners(): Promise<void> },
  action: () => Promise<unknown>,
): Promise<Charges> {
  const { work, requests, refundedRequests } = totals;
  // A listener thread may charge for a request just after it has sent the response.
  await node.syncListeners();
  for (const total of [work, requests, refundedRequests]) total.update(() => 0);
  await action();
  await node.syncListeners();
  return { work: work.value, requests: requests.value, refundedRequests: refundedRequests.value };
}

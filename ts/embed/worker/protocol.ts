// What the application's thread and the worker that runs its node can call on each other (ts/threads/link.ts).
import type { EraftError } from '../../base/errors.js';
import type { ReadRoutes } from '../../kv/reads/read-routes.js';
import type { TraceMethods } from '../../threads/trace-relay.js';
import type { NodeHandleEvents, NodeState, ReportName, ReportsByName } from '../node-handle.js';
import type { HostOptions } from '../node-host.js';
import type { ServeOptions, ServerHandle } from '../serve.js';

export interface WorkerData {
  /** The version of eraft on the application's thread. In a bundle it may differ from the installed one. */
  readonly version: string;
  readonly linkMemory: SharedArrayBuffer;
  readonly readSlots: Int32Array;
  readonly options: Omit<HostOptions, 'logger'>;
  readonly hasLogger: boolean;
}

export interface HostMethods {
  open(): Promise<void>;
  ready(timeoutMs: number | undefined): Promise<void>;
  report(name: ReportName): Promise<ReportsByName[ReportName]>;
  serve(options: ServeOptions): Promise<Pick<ServerHandle, 'address' | 'redisAddress'>>;
  closeServer(): Promise<void>;
  close(): Promise<void>;
}

export interface ApplicationMethods extends TraceMethods {
  /** The transport to the node has come up or gone down. That repeats when a shared directory changes its owner. */
  onUp(connectionId: number): void;
  onDown(reason: EraftError): void;
  onState(state: NodeState): void;
  onEvent(name: keyof NodeHandleEvents, args: readonly unknown[]): void;
  onFailed(error: EraftError): void;
  /** Called when the worker has become the owner of the data directory. `token` is for `attachStorage`. */
  onStorage(token: number): void;
  onRoutes(routes: ReadRoutes, version: number): void;
}

/**
 * The network client only. It loads no native code, so it runs on every platform that Node.js supports.
 *
 * @module eraft/client
 */

export type { TokenSource } from './base/token.js';
export type { TracedCall } from './base/tracing.js';
export { Client, type ClientEvents, type ClientOptions, type ClientState } from './client/client.js';
export * from './client/exports.js';
export type { ShardStatus } from './proto/status.js';
export type { ClientCerts, ClientTlsOptions, Pem } from './tls/options.js';

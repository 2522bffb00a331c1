// Reads the keys of etcd at one revision. A position holds that revision and the next key, so a resumed import reads
// the same state.
import { prefixEnd } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { MiB } from '../../base/limits.js';
import type { PutEntry } from '../../client/key-value.js';
import { EtcdGateway, GatewayError, GRPC_STATUS } from './etcd-gateway.js';
import { findSizeProblem } from './json-lines.js';
import type { Losses } from './losses.js';
import { cannotResume, fingerprint, type ImportBatch, type ImportSource, type Selection } from './source.js';
import { type SourceServer, sourceError } from './source-server.js';

/** etcd limits a page by keys and not by bytes, so the limit follows the size of the values. */
const PAGE = { keysMax: 2_048, targetBytes: 4 * MiB, growthFactor: 4 };
/** The number of leases that are read concurrently. */
const LEASE_REQUESTS_MAX = 16;
/** The smallest key. As the end of a range, it means that the range is unbounded. */
const ZERO_BYTE = Buffer.of(0);

/** The gateway encodes bytes as base64 and 64-bit integers as strings, and omits fields that are zero or empty. */
interface EtcdEntry {
  readonly key: string;
  readonly value?: string;
  readonly lease?: string;
}

interface RangeResponse {
  readonly header: { readonly cluster_id: string; readonly revision: string };
  readonly kvs?: readonly EtcdEntry[];
  readonly more?: boolean;
}

export class EtcdSource implements ImportSource {
  readonly ranges: ImportSource['ranges'];
  readonly #server: SourceServer;
  readonly #selection: Selection;
  readonly #losses: Losses;
  readonly #gateway: EtcdGateway;
  #pageKeys = 1;

  constructor(server: SourceServer, selection: Selection, losses: Losses) {
    this.ranges = [selection.range];
    this.#server = server;
    this.#selection = selection;
    this.#losses = losses;
    this.#gateway = new EtcdGateway(server);
  }

  async *read(): AsyncGenerator<ImportBatch> {
    try {
      let { scanId, revision, key } = await this.#findStart();
      await this.#checkServerState();
      for (;;) {
        const { kvs = [], more } = await this.#readPage(key, revision);
        const last = kvs.at(-1);
        if (last === undefined) return;
        key = Buffer.concat([Buffer.from(last.key, 'base64'), ZERO_BYTE]);
        yield { entries: await this.#convert(kvs), position: `${scanId}.${revision}.${key.toString('base64url')}` };
        if (more !== true) return;
      }
    } catch (error) {
      throw sourceError(this.#server, error);
    }
  }

  close(): void {
    this.#gateway.close();
  }

  async #findStart(): Promise<{ scanId: string; revision: string; key: Buffer }> {
    const { range, resume } = this.#selection;
    const first = range.prefix.length === 0 ? ZERO_BYTE : range.prefix;
    const request = { key: first.toString('base64'), count_only: true };
    const { header } = await this.#gateway.call<RangeResponse>('kv/range', request);
    const scanId = fingerprint(header.cluster_id, range);
    if (resume === undefined) return { scanId, revision: header.revision, key: first };
    const [, resumedId, revision = '', key = ''] = /^(\w+)\.([1-9]\d*)\.([\w-]+)$/.exec(resume) ?? [];
    if (resumedId !== scanId) throw cannotResume('it belongs to another etcd cluster or prefix');
    return { scanId, revision, key: Buffer.from(key, 'base64url') };
  }

  /** Reports what etcd holds apart from the current values of its keys. */
  async #checkServerState(): Promise<void> {
    try {
      const { users } = await this.#gateway.call<{ users?: string[] }>('auth/user/list', {});
      const { roles } = await this.#gateway.call<{ roles?: string[] }>('auth/role/list', {});
      if (users?.length || roles?.length) this.#losses.lose('users');
    } catch (error) {
      if (!(error instanceof GatewayError) || error.grpcStatus !== GRPC_STATUS.permissionDenied) throw error;
      this.#losses.lose('users'); // Only a server that has users denies permission.
    }
    if (await this.#gateway.mayHaveV2Keys()) this.#losses.lose('v2-keys');
    this.#losses.warn('keys get new revisions; the revisions, versions and earlier values of etcd are not copied');
  }

  async #readPage(first: Buffer, revision: string): Promise<RangeResponse> {
    const { prefix, lt } = this.#selection.range;
    const end = Buffer.from(lt ?? prefixEnd(prefix) ?? ZERO_BYTE);
    const limit = this.#pageKeys;
    try {
      const request = { key: first.toString('base64'), range_end: end.toString('base64'), revision, limit };
      const page = await this.#gateway.call<RangeResponse>('kv/range', request);
      const bytes = (page.kvs ?? []).reduce((sum, { key, value = '' }) => sum + key.length + value.length, 0);
      this.#pageKeys = Math.min(PAGE.keysMax, Math.ceil(limit * Math.min(PAGE.growthFactor, PAGE.targetBytes / bytes)));
      return page;
    } catch (error) {
      if (!(error instanceof GatewayError)) throw error;
      if (error.grpcStatus === GRPC_STATUS.outOfRange) {
        const advice =
          'make etcd keep its history for longer than the import takes, and repeat it with --overwrite instead of --resume';
        throw new EraftError('ERAFT_HISTORY_LOST', { summary: `etcd no longer has revision ${revision}`, advice });
      }
      if (error.grpcStatus !== GRPC_STATUS.resourceExhausted || limit === 1) throw error;
      this.#pageKeys = 1;
      return await this.#readPage(first, revision);
    }
  }

  async #convert(kvs: readonly EtcdEntry[]): Promise<PutEntry[]> {
    const ttls = await this.#readLeases([...new Set(kvs.flatMap(({ lease }) => lease ?? []))]);
    return kvs.flatMap((kv) => {
      const ttlMs = kv.lease === undefined ? undefined : ttls.get(kv.lease);
      if (kv.lease !== undefined && ttlMs === undefined) return []; // The lease has ended since the revision.
      const [key, value] = [Buffer.from(kv.key, 'base64'), Buffer.from(kv.value ?? '', 'base64')];
      const problem = findSizeProblem(key.length, value.length);
      if (problem !== undefined) {
        this.#losses.skipKey(key, problem);
        return [];
      }
      if (kv.lease !== undefined) this.#losses.lose('leases', key);
      return { key, value, ttlMs };
    });
  }

  /** Returns the remaining milliseconds of the leases that have not ended. */
  async #readLeases(ids: readonly string[]): Promise<Map<string, number>> {
    const ttls = new Map<string, number>();
    const readLease = async (id: string): Promise<void> => {
      const response = await this.#gateway.call<{ TTL?: string }>('lease/timetolive', { ID: id });
      const seconds = Number(response.TTL ?? 0);
      // etcd rounds down to whole seconds, and a key must not expire early.
      if (seconds >= 0) ttls.set(id, (seconds + 1) * 1_000);
    };
    for (let i = 0; i < ids.length; i += LEASE_REQUESTS_MAX)
      await Promise.all(ids.slice(i, i + LEASE_REQUESTS_MAX).map(readLease));
    return ttls;
  }
}

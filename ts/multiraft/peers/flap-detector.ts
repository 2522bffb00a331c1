/**
 * A link that breaks this often within `FLAP_WINDOW_MS` is treated as partitioned. For example, a link that drops only
 * large packets keeps reconnecting and breaking.
 */
const FLAP_DISCONNECTS = 3;
const FLAP_WINDOW_MS = 60_000;

interface Link {
  readonly incarnation: string;
  /** When the first hello of this incarnation arrived. */
  readonly firstSeenAt: number;
  disconnectTimes: readonly number[];
}

/**
 * Detects links that break repeatedly. All counts start over when any peer starts. A restart is not a link failure, and
 * nodes compare their counts, which must therefore cover the same period: the node that has started has no history.
 */
export class FlapDetector {
  readonly #links = new Map<number, Link>();

  onHello(node: number, incarnation: string, now: number): void {
    if (this.#links.get(node)?.incarnation === incarnation) return;
    for (const link of this.#links.values()) link.disconnectTimes = [];
    this.#links.set(node, { incarnation, firstSeenAt: now, disconnectTimes: [] });
  }

  onDisconnected(node: number, now: number): void {
    const link = this.#links.get(node);
    if (link !== undefined) link.disconnectTimes = [...link.disconnectTimes, now].slice(-FLAP_DISCONNECTS);
  }

  /** Forgets removed nodes. A new link is kept, because a joining node may connect before it is known as a member. */
  keepOnly(members: readonly number[], now: number): void {
    for (const [node, { firstSeenAt }] of this.#links)
      if (!members.includes(node) && now - firstSeenAt > FLAP_WINDOW_MS) this.#links.delete(node);
  }

  isFlapping(node: number, now: number): boolean {
    const oldest = this.#links.get(node)?.disconnectTimes.at(-FLAP_DISCONNECTS);
    return oldest !== undefined && now - oldest < FLAP_WINDOW_MS;
  }
}

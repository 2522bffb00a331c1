/**
 * A link that breaks this often within `FLAP_WINDOW_MS` is treated as partitioned. For example, a link that drops only
 * large packets keeps reconnecting and breaking.
 */
const FLAP_DISCONNECTS = 3;
const FLAP_WINDOW_MS = 60_000;

/**
 * Detects links that break repeatedly. The count starts over when the peer's incarnation (the random id of its current
 * process start) changes, because a restart is not a link failure.
 */
export class FlapDetector {
  readonly #links = new Map<number, { readonly incarnation: string; disconnectTimes: readonly number[] }>();

  /** Called with each handshake message (hello) from a peer. */
  onHello(node: number, incarnation: string): void {
    if (this.#links.get(node)?.incarnation !== incarnation) this.#links.set(node, { incarnation, disconnectTimes: [] });
  }

  onDisconnected(node: number, now: number): void {
    const link = this.#links.get(node);
    if (link !== undefined) link.disconnectTimes = [...link.disconnectTimes, now].slice(-FLAP_DISCONNECTS);
  }

  keepOnly(nodes: readonly number[]): void {
    for (const node of this.#links.keys()) if (!nodes.includes(node)) this.#links.delete(node);
  }

  isFlapping(node: number, now: number): boolean {
    const oldest = this.#links.get(node)?.disconnectTimes.at(-FLAP_DISCONNECTS);
    return oldest !== undefined && now - oldest < FLAP_WINDOW_MS;
  }
}

/**
 * A link that breaks this often within `FLAP_WINDOW_MS` counts as partitioned. That happens if it drops only large
 * packets.
 */
const BREAKS = 3;
const WITHIN_MS = 60_000;

/**
 * Detects links that break repeatedly. The count is per incarnation of the peer, because a restart is not a link
 * failure.
 */
export class Flaps {
  readonly #links = new Map<number, { readonly boot: string; breaks: readonly number[] }>();

  onHello(node: number, boot: string): void {
    if (this.#links.get(node)?.boot !== boot) this.#links.set(node, { boot, breaks: [] });
  }

  onLost(node: number, now: number): void {
    const link = this.#links.get(node);
    if (link !== undefined) link.breaks = [...link.breaks, now].slice(-BREAKS);
  }

  keepOnly(nodes: readonly number[]): void {
    for (const node of this.#links.keys()) if (!nodes.includes(node)) this.#links.delete(node);
  }

  isFlapping(node: number, now: number): boolean {
    const first = this.#links.get(node)?.breaks.at(-BREAKS);
    return first !== undefined && now - first < WITHIN_MS;
  }
}

/** A link that breaks so often within this time is as good as cut. One that loses only large packets is like that. */
const BREAKS = 3;
const WITHIN_MS = 60_000;

/** Links that break again and again. Breaks count for one process of a node: a restart is no fault of the link. */
export class Flaps {
  readonly #links = new Map<number, { readonly boot: string; breaks: readonly number[] }>();

  /** @param boot - names the process of that node */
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

import type { Network, PeerCounters } from './network.js';

/** A `Network` that does nothing, for a single-node store that has no peers. */
export class NoNetwork implements Network {
  async start(): Promise<void> {}

  send(): boolean {
    return false;
  }

  setPeers(): void {}

  flush(): void {}

  announce(): void {}

  disconnect(): void {}

  connected(): boolean {
    return false;
  }

  queuedBytes(): number {
    return 0;
  }

  counters(): readonly PeerCounters[] {
    return [];
  }

  async close(): Promise<void> {}
}

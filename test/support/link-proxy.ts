import { once } from 'node:events';
import net from 'node:net';

/**
 * A TCP proxy for injecting network faults. It listens on its own port and forwards each connection to `targetPort()`.
 */
export class LinkProxy {
  readonly #server: net.Server;
  readonly #sockets = new Set<net.Socket>();
  #isPartitioned = false;
  #isBlackholed = false;
  #delayMs = 0;

  private constructor(server: net.Server) {
    this.#server = server;
  }

  static async open(targetPort: () => number): Promise<LinkProxy> {
    const server = net.createServer();
    const proxy = new LinkProxy(server);
    server.on('connection', (inbound) => proxy.#forward(inbound, targetPort()));
    server.listen(0, '127.0.0.1');
    await once(server, 'listening');
    return proxy;
  }

  get port(): number {
    return (this.#server.address() as net.AddressInfo).port;
  }

  /** Closes the open connections and rejects new ones until `heal` is called. */
  partition(): void {
    this.#isPartitioned = true;
    for (const socket of this.#sockets) socket.destroy();
  }

  /**
   * Acts like a firewall that drops packets: open connections stay open, but neither data nor a close gets through. New
   * connections are rejected. Do not combine this with `delay`: delayed connections would keep forwarding data.
   */
  blackhole(): void {
    this.#isPartitioned = true;
    this.#isBlackholed = true;
    // Stop forwarding, but keep reading and discarding the data.
    for (const socket of this.#sockets) socket.unpipe().resume();
  }

  /** Closes the open connections, and delays the data of later ones by `ms` in each direction. */
  delay(ms: number): void {
    this.#delayMs = ms;
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Accepts new connections again. Connections that were blackholed do not resume. */
  heal(): void {
    this.#isPartitioned = false;
    this.#isBlackholed = false;
  }

  close(): void {
    this.partition();
    this.#server.close();
  }

  #forward(inbound: net.Socket, port: number): void {
    if (this.#isPartitioned) {
      inbound.destroy();
      return;
    }
    const outbound = net.connect(port, '127.0.0.1');
    for (const [source, destination] of [
      [inbound, outbound],
      [outbound, inbound],
    ] as const) {
      this.#sockets.add(source);
      source.setNoDelay(true);
      source.on('error', () => undefined);
      source.on('close', () => {
        this.#sockets.delete(source);
        if (!this.#isBlackholed) destination.destroy();
      });
      if (this.#delayMs === 0) source.pipe(destination);
      else source.on('data', (chunk) => setTimeout(() => destination.write(chunk), this.#delayMs));
    }
  }
}

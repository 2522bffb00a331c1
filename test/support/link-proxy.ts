import { once } from 'node:events';
import net from 'node:net';

/**
 * A TCP proxy for injecting network faults. It listens on its own port and forwards each connection to `targetPort()`.
 */
export class LinkProxy {
  readonly #server: net.Server;
  readonly #sockets = new Set<net.Socket>();
  #cut = false;
  #isSilent = false;

  private constructor(server: net.Server) {
    this.#server = server;
  }

  static async open(target: () => number): Promise<LinkProxy> {
    const server = net.createServer();
    const proxy = new LinkProxy(server);
    server.on('connection', (near) => proxy.#join(near, target()));
    server.listen(0, '127.0.0.1');
    await once(server, 'listening');
    return proxy;
  }

  get port(): number {
    return (this.#server.address() as net.AddressInfo).port;
  }

  /** Closes the open connections and rejects new ones until `heal` is called. */
  cut(): void {
    this.#cut = true;
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Acts like a firewall that drops packets: open connections stay open, but neither data nor a close gets through. */
  silence(): void {
    this.#cut = true;
    this.#isSilent = true;
    for (const socket of this.#sockets) socket.unpipe().resume();
  }

  mend(): void {
    this.#cut = false;
    this.#isSilent = false;
  }

  close(): void {
    this.cut();
    this.#server.close();
  }

  #join(near: net.Socket, port: number): void {
    if (this.#cut) {
      near.destroy();
      return;
    }
    const far = net.connect(port, '127.0.0.1');
    for (const [one, other] of [
      [near, far],
      [far, near],
    ] as const) {
      this.#sockets.add(one);
      one.setNoDelay(true);
      one.on('error', () => undefined);
      one.on('close', () => {
        this.#sockets.delete(one);
        if (!this.#isSilent) other.destroy();
      });
      one.pipe(other);
    }
  }
}

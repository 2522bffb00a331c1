import type { Socket } from 'node:net';
import type { FrameService } from '../../client/local-transport.js';
import { IpcChannel, type IpcMessage } from './ipc-channel.js';

type FrameRequester = Parameters<FrameService['handle']>[1];

/** A connection to the owner of a shared directory. The Store's transport uses it in place of a local node. */
export class IpcClient implements FrameService {
  readonly channel: IpcChannel;
  /** Resolves when the connection closes, with true if the owner had sent an `IpcMessage`. */
  readonly closed: Promise<boolean>;
  readonly #socket: Socket;
  /** Receives all responses. The Store's transport is the only sender of requests. */
  #requester: FrameRequester | undefined;

  constructor(socket: Socket, onMessage: (message: IpcMessage, source: IpcClient) => void) {
    this.#socket = socket;
    let ownerResponded = false;
    let resolveClosed = (_ownerResponded: boolean): void => undefined;
    this.closed = new Promise((resolve) => {
      resolveClosed = resolve;
    });
    this.channel = new IpcChannel(socket, {
      onFrame: (frame) => {
        this.#requester?.reply(frame);
        if (this.#requester?.sendCapacity === 'none') socket.pause();
      },
      onMessage: (message) => {
        ownerResponded = true;
        onMessage(message, this);
      },
      onClose: () => resolveClosed(ownerResponded),
    });
  }

  handle(frame: Uint8Array, requester: FrameRequester): void {
    this.#requester = requester;
    this.channel.send(frame);
  }

  resumeReads(): void {
    this.#socket.resume();
  }
}

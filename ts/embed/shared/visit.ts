import type { Socket } from 'node:net';
import type { FrameService } from '../../client/local-link.js';
import { type Note, Pipe } from './pipe.js';

type Asker = Parameters<FrameService['handle']>[1];

/** A connection to the owner of a shared directory. The Store's transport uses it in place of a local node. */
export class Visit implements FrameService {
  readonly pipe: Pipe;
  /** Resolves when the connection closes, with true if the owner had sent a control message. */
  readonly over: Promise<boolean>;
  #asker: Asker | undefined;

  constructor(socket: Socket, onNote: (note: Note, from: Visit) => void) {
    let wasHeard = false;
    let end = (_wasHeard: boolean): void => undefined;
    this.over = new Promise((resolve) => {
      end = resolve;
    });
    this.pipe = new Pipe(socket, {
      frame: (frame) => this.#asker?.reply(frame),
      note: (note) => {
        wasHeard = true;
        onNote(note, this);
      },
      closed: () => end(wasHeard),
    });
  }

  handle(frame: Uint8Array, from: Asker): void {
    this.#asker = from;
    this.pipe.send(frame);
  }
}

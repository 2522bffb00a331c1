// A minimal WebSocket client (RFC 6455), optimized for many small messages. It supports no extensions, subprotocols,
// redirects or proxies.
//
// Sending: messages are copied into a reusable buffer, which is flushed in one write on the next tick. The caller may
// modify its bytes as soon as send() returns, even if the connection is slow.
//
// Receiving: the socket reads into one long-lived buffer, and messages are delivered as views of it. message-reader.ts
// validates the server's frames.
//
// The masking key is zero, so payloads are sent unchanged. Masking protects proxies from scripts in browsers, which
// does not apply here, and it would cost an extra pass over the data.
import { randomBytes } from 'node:crypto';
import { connect, type Socket, type TcpSocketConnectOpts } from 'node:net';
import { networkReason } from '../../base/network-reason.js';
import { clearTimeout, nextTick, setTimeout } from '../../base/timers.js';
import { tlsReason } from '../../tls/reasons.js';
import type { Tls } from '../../tls/tls.js';
import { checkResponse, HEAD_END, RESPONSE_BYTES_MAX, refusalBytes, requestOf } from './handshake.js';
import { MessageReader, type MessageSink, OPCODE, WebSocketViolation } from './message-reader.js';

export interface WebSocketEvents {
  /** The handshake is complete, and messages may be sent. */
  open(): void;
  /** Delivers a message. `payload` is valid only during the call. */
  message(payload: Uint8Array, binary: boolean): void;
  /** A ping or pong was received. */
  heard(): void;
  /**
   * Reports that the connection has ended. Called at most once, as the last event, and not after `close` or
   * `terminate`.
   */
  gone(why: string, cause?: unknown): void;
}

export interface WebSocketOptions {
  /** The server's address as host:port, in the format that `parseEndpoints` accepts. */
  readonly address: string;
  readonly token?: string | undefined;
  readonly path: string;
  /** The maximum size of a received message. */
  readonly messageBytesMax: number;
  readonly tls?: Tls | undefined;
}

/** The size of the buffer in which the messages of one tick are combined into one write. */
const OUT_BYTES = 64 * 1024;
const HEAD_BYTES_MAX = 14;
const FINAL = 0x80;
const MASKED = 0x80;
const NOTHING = Buffer.alloc(0);

/** Pings are not answered while more than this many bytes are queued in the socket. */
const QUEUED_BYTES_MAX = 64 * 1024;

/** How long to wait for the server to close its side before the socket is destroyed. */
const GOODBYE_MS = 250;
const NORMAL = 1000;

type State = 'dialling' | 'open' | 'closed';

export class WebSocketClient implements MessageSink {
  readonly #events: WebSocketEvents;
  readonly #socket: Socket;
  readonly #isEncrypted: boolean;
  readonly #reader: MessageReader;
  readonly #key = randomBytes(16).toString('base64');
  #state: State = 'dialling';
  /** The bytes of the handshake response that have arrived so far. */
  #response = NOTHING;
  #out = Buffer.allocUnsafeSlow(OUT_BYTES);
  #outBytes = 0;
  #flushing = false;
  /** True once `onClosed` has been emitted, or the owner has closed the connection. */
  #silent = false;

  constructor(options: WebSocketOptions, events: WebSocketEvents) {
    this.#events = events;
    this.#reader = new MessageReader(options.messageBytesMax, this);
    const { address, path, tls } = options;
    this.#isEncrypted = tls !== undefined;
    const colon = address.lastIndexOf(':');
    const target: TcpSocketConnectOpts & { host: string } = {
      host: address.slice(0, colon).replace(/^\[|\]$/g, ''),
      port: Number(address.slice(colon + 1)),
      noDelay: true,
      onread: {
        buffer: () => this.#reader.room(),
        callback: (bytes, buffer) => {
          this.#received(bytes, buffer);
          return true;
        },
      },
    };
    this.#socket = tls?.connect(target) ?? connect(target);
    // Pending calls keep the process alive, so the socket must not. For a host name with several addresses, each
    // attempt creates a new handle, which has to be unref'd again.
    for (const event of ['connectionAttempt', 'connect']) this.#socket.on(event, () => this.#socket.unref());
    this.#socket.unref();
    const ready = tls === undefined ? 'connect' : 'secureConnect';
    this.#socket.on(ready, () => this.#socket.write(requestOf(address, path, this.#key, options.token), 'latin1'));
    this.#socket.on('error', (error) =>
      this.#gone(tlsReason(error) ?? this.#hungUp(error) ?? networkReason(error), error),
    );
    this.#socket.on('close', () => this.#gone(this.#hungUp() ?? 'the connection was closed'));
  }

  /**
   * Suggests a cause if the server closed the connection during the handshake. It is only a guess: a server that is
   * shutting down or at its connection limit behaves the same way.
   */
  #hungUp(error?: NodeJS.ErrnoException): string | undefined {
    if (this.#state !== 'dialling' || (error !== undefined && error.code !== 'ECONNRESET')) return undefined;
    const guess = this.#isEncrypted ? 'the server does not use TLS' : 'this port requires TLS';
    return `the connection was closed before the handshake completed; perhaps ${guess}, or this is not a client port`;
  }

  /** Copies a message into the send buffer, which is flushed on the next tick. */
  send(payload: Uint8Array): void {
    if (this.#state === 'open') this.#append(OPCODE.binary, payload);
  }

  ping(): void {
    if (this.#state === 'open') this.#append(OPCODE.ping, NOTHING);
  }

  /** Sends a close frame and closes the connection. */
  close(): void {
    this.#silent = true;
    if (this.#state === 'open') this.#leave(NORMAL);
    else if (this.#state === 'dialling') this.terminate();
  }

  /** Destroys the socket without sending a close frame. */
  terminate(): void {
    this.#silent = true;
    this.#end();
    this.#socket.destroy();
  }

  // Receiving.

  #received(bytes: number, buffer: Uint8Array): void {
    try {
      if (this.#state === 'open') this.#reader.received(bytes);
      else if (this.#state === 'dialling') this.#onResponse(buffer.subarray(0, bytes));
    } catch (error) {
      if (!(error instanceof WebSocketViolation)) throw error;
      if (this.#state === 'open') this.#leave(error.code);
      this.#gone(error.message, error);
    }
  }

  #onResponse(bytes: Uint8Array): void {
    const response = Buffer.concat([this.#response, bytes]);
    const end = response.indexOf(HEAD_END);
    if (end < 0 && response.length < RESPONSE_BYTES_MAX) {
      this.#response = response;
      return;
    }
    const head = response.toString('latin1', 0, Math.max(end, 0));
    const body = end + HEAD_END.length;
    if (response.length < Math.min(body + refusalBytes(head), RESPONSE_BYTES_MAX)) {
      this.#response = response; // Wait for the rest of the body, which explains the rejection.
      return;
    }
    checkResponse(head, response.toString('utf8', body), this.#key);
    this.#response = NOTHING;
    this.#state = 'open';
    this.#events.open();
    this.#reader.push(response.subarray(body));
  }

  /** Implements `MessageSink`. */
  message(payload: Uint8Array, binary: boolean): void {
    this.#events.message(payload, binary);
  }

  /** Implements `MessageSink`. */
  control(opcode: number, payload: Uint8Array): void {
    if (opcode === OPCODE.ping) this.#pong(payload);
    this.#events.heard();
  }

  /** Implements `MessageSink`. */
  goodbye(code: number | undefined): void {
    this.#leave(code ?? NORMAL);
    this.#gone(`the connection was closed (${code ?? 'without a code'})`);
  }

  /**
   * Answers a ping, unless the server is not reading. Otherwise a flood of pings could exhaust memory; the queued data
   * shows liveness just as well.
   */
  #pong(payload: Uint8Array): void {
    if (this.#socket.writableLength <= QUEUED_BYTES_MAX) this.#append(OPCODE.pong, payload);
  }

  // Sending.

  #append(opcode: number, payload: Uint8Array): void {
    const bytes = payload.length;
    if (this.#outBytes + HEAD_BYTES_MAX + bytes > OUT_BYTES) this.#flush();
    if (HEAD_BYTES_MAX + bytes > OUT_BYTES) {
      const frame = Buffer.allocUnsafeSlow(HEAD_BYTES_MAX + bytes);
      const at = writeHead(frame, 0, opcode, bytes);
      frame.set(payload, at);
      this.#socket.write(frame.subarray(0, at + bytes));
      return;
    }
    this.#outBytes = writeHead(this.#out, this.#outBytes, opcode, bytes);
    this.#out.set(payload, this.#outBytes);
    this.#outBytes += bytes;
    if (this.#flushing) return;
    this.#flushing = true;
    nextTick(this.#flushLater);
  }

  readonly #flushLater = (): void => {
    this.#flushing = false;
    if (this.#state === 'open') this.#flush();
  };

  /**
   * Writes the send buffer to the socket.
   *
   * Claim:   the buffer is not overwritten before the kernel has consumed its bytes.
   * Why:     the buffer is reused only if the write completed synchronously, which an empty socket queue shows.
   *          Otherwise the socket keeps it and a new one is allocated. Writes with TLS or behind queued data never
   *          complete synchronously, so they get a copy, which is cheaper than a new buffer each time.
   */
  #flush(): void {
    if (this.#outBytes === 0) return;
    const socket = this.#socket;
    if (socket.writableLength > 0 || this.#isEncrypted) {
      socket.write(this.#takeCopy());
      return;
    }
    socket.write(this.#out.subarray(0, this.#outBytes));
    this.#outBytes = 0;
    if (socket.writableLength > 0) this.#out = Buffer.allocUnsafeSlow(OUT_BYTES);
  }

  #takeCopy(): Buffer {
    const copy = Buffer.from(this.#out.subarray(0, this.#outBytes));
    this.#outBytes = 0;
    return copy;
  }

  // Closing.

  #leave(code: number): void {
    this.#append(OPCODE.close, Buffer.of(code >>> 8, code & 0xff));
    this.#flush();
    this.#end();
    this.#socket.end();
    const timer = setTimeout(() => this.#socket.destroy(), GOODBYE_MS).unref();
    this.#socket.once('close', () => clearTimeout(timer));
  }

  #end(): void {
    this.#state = 'closed';
    this.#reader.stop();
  }

  #gone(why: string, cause?: unknown): void {
    this.#end();
    if (this.#silent) return;
    this.#silent = true;
    this.#events.gone(why, cause);
  }
}

/** Writes a frame header at `start`, and returns the offset after it. */
function writeHead(out: Uint8Array, start: number, opcode: number, bytes: number): number {
  let at = start;
  out[at++] = FINAL | opcode;
  if (bytes < 126) {
    out[at++] = MASKED | bytes;
  } else if (bytes < 0x1_0000) {
    out[at++] = MASKED | 126;
    out[at++] = bytes >>> 8;
    out[at++] = bytes;
  } else {
    out[at++] = MASKED | 127;
    out.fill(0, at, at + 4); // The high 32 bits of the length are always zero.
    at += 4;
    out[at++] = bytes >>> 24;
    out[at++] = bytes >>> 16;
    out[at++] = bytes >>> 8;
    out[at++] = bytes;
  }
  out[at++] = 0; // The masking key.
  out[at++] = 0;
  out[at++] = 0;
  out[at++] = 0;
  return at;
}

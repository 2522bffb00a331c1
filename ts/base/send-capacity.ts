/**
 * The size of response that a connection can accept now: any size, up to `SMALL_RESPONSE_BYTES`, or none. It implements
 * backpressure: a node delays reads for a client that has not yet consumed its earlier responses.
 */
export type SendCapacity = 'any' | 'small' | 'none';

export const SMALL_RESPONSE_BYTES = 64 * 1024;

// The counters of one Redis listener.
export class RedisStats {
  /** The number of currently open connections. */
  connections = 0;
  /** The number of connections accepted since the start. */
  opened = 0;
  /** Connections that were rejected or closed because of a limit. */
  dropped = 0;
  commands = 0;
  errors = 0;
  subscriptions = 0;
}

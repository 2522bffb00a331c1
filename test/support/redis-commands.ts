import { commandTable } from '../../ts/server/redis/server.js';

const absent = {} as never;

/** The Redis command table, without the services of a running server. */
export const COMMANDS = commandTable(absent, absent, absent, absent, absent, absent, absent, absent, () => []);

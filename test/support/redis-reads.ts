import { encodeCommand, ReadCommands, type RedisReads } from '../../ts/redis/proto/reads.js';

/** A GET of the key `a/1`. */
export const SAMPLE_READS: RedisReads = {
  commands: getCommand(Buffer.from('a/1')),
  hasUndeclaredKeys: false,
  scope: undefined,
  database: 0,
  resp3: false,
  unixMicros: 0,
  seed: 0,
  costMax: 2 ** 20,
};

function getCommand(key: Buffer): ReadCommands {
  const commands = new ReadCommands();
  commands.add(encodeCommand([Buffer.from('get'), key]));
  commands.addKey(key);
  return commands;
}

import { connect } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { encodeCommand, type RedisCommand } from '../../../simulation/redis-client.js';
import { withTempDir } from '../../../support/directories.js';
import { startRedisProgram } from '../../../support/other-servers.js';
import { HOST, type RedisFixture, redisTest } from '../../../support/redis.js';

type RealRedis = Awaited<ReturnType<typeof startRedisProgram>>;

/** Registers a test with a new node, and with a new Redis of the version that the node reports. */
export function comparisonTest(name: string, body: (eraft: RedisFixture, real: RealRedis) => Promise<void>): void {
  redisTest(name, (eraft) =>
    withTempDir(async (dir) => {
      await using real = await startRedisProgram('eraft-redis72', dir, ['--save', '']);
      await body(eraft, real);
    }),
  );
}

/** Sends the commands on a new connection, and returns all bytes of their replies. */
export async function sendPipeline(port: number, commands: readonly RedisCommand[]): Promise<string> {
  const socket = connect(port, HOST);
  socket.write([...commands, ['QUIT']].map(encodeCommand).join(''), 'latin1');
  return (await buffer(socket)).toString('latin1');
}

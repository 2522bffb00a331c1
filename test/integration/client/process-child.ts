// The child process of process.test.ts. It runs one scenario with a client.
import dns from 'node:dns';
import { mock } from 'node:test';
import { Client } from '../../../ts/client.js';

const [scenario = '', address = ''] = process.argv.slice(2);

const scenarios: Readonly<Record<string, () => Promise<void>>> = {
  /** The first address of the host name refuses the connection. The idle client must still let the process exit. */
  async dualStack() {
    const addresses = [
      { address: '::1', family: 6 },
      { address: '127.0.0.1', family: 4 },
    ];
    type LookupCallback = (error: null, found: typeof addresses) => void;
    dns.lookup = ((_name: string, _options: unknown, callback: LookupCallback) =>
      callback(null, addresses)) as typeof dns.lookup;
    const client = await Client.connect(address.replace('127.0.0.1', 'two.localhost'));
    await client.put('a', '1');
  },

  /** An event listener throws when the connection is lost. The error is uncaught, but the client keeps working. */
  async throwing() {
    const client = await Client.connect(address);
    process.on('uncaughtException', (error) => process.stdout.write(`${error.message}\n`));
    client.on('state', (state) => {
      if (state === 'connecting') throw new Error('mine');
    });
    await client.put('cut', '1'); // The parent's server drops the connection on the first write.
    await client.put('a', '1');
    await client.close();
  },

  /** Timers are mocked after eraft has been loaded. The client must keep using the real ones. */
  async mocked() {
    const client = await Client.connect(address);
    mock.timers.enable({ apis: ['setTimeout', 'setInterval', 'setImmediate', 'Date'] });
    await client.put('a', '1');
    await client.get('a');
    await client.close();
  },
};

await scenarios[scenario]?.();
process.stdout.write(`${scenario} done\n`);

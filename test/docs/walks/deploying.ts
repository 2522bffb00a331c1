// Doc tests of the pages about the deploy/ directory.
import { tryDocker } from './docker.js';
import { tryKubernetes } from './kubernetes.js';
import { tryPrometheus } from './prometheus.js';
import { trySystemd } from './systemd.js';
import type { Walks } from './walk.js';

const SDK = `
  import { NodeTracerProvider, SimpleSpanProcessor, ConsoleSpanExporter } from '@opentelemetry/sdk-trace-node';
  new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(new ConsoleSpanExporter())] }).register();`;

export const DEPLOYING: Walks = {
  async 'docs/deployment.md'(lab, take) {
    await trySystemd(lab, take);
    await tryDocker(lab, take);
    await tryKubernetes(lab, take);
  },

  async 'docs/monitoring.md'(lab, take) {
    await tryPrometheus(lab, take);
    lab.write('tracing.mjs', SDK + take('instrument()'));
    const machine = await lab.machine(4);
    const server = await machine.start('NODE_OPTIONS="--import ./tracing.mjs" eraft serve');
    await machine.until('curl -X PUT -d b 127.0.0.1:2460/v1/kv/a');
    await server.says(/name: 'PUT \/v1\/kv\/\{key\}'/);
  },
};

// Doc tests of the pages about the deploy/ directory. A doc test runs the code snippets of one page on emulated
// machines; see doc-test.ts.

import type { DocTests } from './doc-test.js';
import { testDocker } from './docker.js';
import { testKubernetes } from './kubernetes.js';
import { testPrometheus } from './prometheus.js';
import { testSystemd } from './systemd.js';

const TRACING_SETUP = `
  import { NodeTracerProvider, SimpleSpanProcessor, ConsoleSpanExporter } from '@opentelemetry/sdk-trace-node';
  new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(new ConsoleSpanExporter())] }).register();`;

export const DEPLOYMENT_DOC_TESTS: DocTests = {
  async 'docs/deployment.md'(sandbox, takeSnippet) {
    await testSystemd(sandbox, takeSnippet);
    await testDocker(sandbox, takeSnippet);
    await testKubernetes(sandbox, takeSnippet);
  },

  async 'docs/monitoring.md'(sandbox, takeSnippet) {
    await testPrometheus(sandbox, takeSnippet);
    sandbox.writeFile('tracing.mjs', TRACING_SETUP + takeSnippet('instrument()'));
    const machine = await sandbox.addMachine(4);
    const server = await machine.start('NODE_OPTIONS="--import ./tracing.mjs" eraft serve');
    await machine.retryUntil('curl -X PUT -d b 127.0.0.1:2460/v1/kv/a');
    await server.waitForOutput(/name: 'PUT \/v1\/kv\/\{key\}'/);
  },
};

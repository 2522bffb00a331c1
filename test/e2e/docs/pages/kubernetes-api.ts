// Emulates what deploy/kubernetes/join.sh needs of Kubernetes, for both manifests. kubectl.sh keeps the objects as
// files in api/, and this class does the work of the kubelet.
import assert from 'node:assert/strict';
import { parseAllDocuments } from 'yaml';
import { ROOT, readText } from '../../../support/sources.js';
import type { Machine } from '../sandbox.js';
import { shellQuote } from './deployed-cluster.js';
import { waitForMembers } from './lost-log.js';

// biome-ignore lint/suspicious/noExplicitAny: parsed YAML
export const findByName = (list: any[], name: string): any => list.find((item) => item.name === name);

/** Returns the last object of each kind in a manifest. */
export function readManifest(path: string) {
  return Object.fromEntries(parseAllDocuments(readText(path)).map((object) => [object.get('kind'), object.toJS()]));
}

export class KubernetesApi {
  readonly #operator: Machine;
  readonly #statefulSet;
  /** The directories in api/ of the objects that join.sh changes. */
  readonly #joinedDir: string;
  readonly #secretDir: string;

  /** @param operator - A machine that shares its working directory with the pods. */
  constructor(operator: Machine, manifestPath: string) {
    this.#operator = operator;
    this.#statefulSet = readManifest(manifestPath).StatefulSet;
    const { volumes } = this.#statefulSet.spec.template.spec;
    const nodes = findByName(volumes, 'nodes');
    this.#joinedDir = `api/configmap/${(nodes.projected?.sources.at(-1) ?? nodes).configMap.name}`;
    this.#secretDir = `api/secret/${findByName(volumes, 'secrets').secret.secretName}`;
  }

  /** Creates the objects under the names that the manifest uses, and puts kubectl on the operator's PATH. */
  async install(): Promise<void> {
    const { metadata, spec } = this.#statefulSet;
    await this.#operator.run(`mkdir -p api/{pods,logs} ${this.#joinedDir} ${this.#secretDir} && touch api/deleted &&
      echo ${metadata.name}-{1,2,3} > api/pods/${spec.template.metadata.labels['app.kubernetes.io/name']} &&
      echo ${spec.serviceName}.default.svc > api/domain &&
      ln -s '${ROOT}/test/e2e/docs/pages/kubectl.sh' api/kubectl && PATH=$PWD/api:$PATH`);
  }

  #mountPathOf(volume: string): string {
    return findByName(this.#statefulSet.spec.template.spec.containers[0].volumeMounts, volume).mountPath;
  }

  /** Returns the command that runs `eraft ARGS` as the root user in the first pod. */
  eraft(args: string): string {
    const pod = `${this.#statefulSet.metadata.name}-1`;
    return `kubectl exec ${pod} -- eraft ${args} --token-file ${this.#mountPathOf('secrets')}/root.token`;
  }

  waitForMembers(ids: readonly number[]): Promise<void> {
    return waitForMembers(this.#operator, this.eraft('node list --json'), ids);
  }

  async setLog(pod: string, text: string): Promise<void> {
    await this.#operator.run(`echo ${shellQuote([text])} > api/logs/${pod}`);
  }

  /** Asserts that join.sh fails with `message`, and changes no object. */
  async assertRefuses(joinCommand: string, message: RegExp): Promise<void> {
    const readObjects = () => this.#operator.run('tail -n +1 api/deleted $(find api/configmap api/secret -type f)');
    const before = await readObjects();
    await this.#operator.run(`! ${joinCommand}`, message);
    assert.equal(await readObjects(), before);
  }

  /** Updates the files that the pod has mounted from the Secret and from the ConfigMap of join.sh. */
  async updateMounts(machine: Machine): Promise<void> {
    await machine.run(`install -m 440 -t ${this.#mountPathOf('secrets')} ${this.#secretDir}/*`);
    await machine.run(`install -D -m 440 -t ${this.#mountPathOf('nodes')} ${this.#joinedDir}/*`);
  }

  /**
   * Runs join.sh to its end, for a pod that has stopped. When the script deletes the pod, `start` is called. The pod
   * then has an empty volume if the script has also deleted its claim.
   */
  async join<T>(joinCommand: string, pod: string, machine: Machine, start: () => Promise<T>): Promise<T> {
    await this.#operator.run(': > api/deleted');
    const script = await this.#operator.start(`${joinCommand} && echo succeeded`, new RegExp(`pod ${pod} deleted`));
    const claim = `${this.#statefulSet.spec.volumeClaimTemplates[0].metadata.name}-${pod}`;
    if ((await this.#operator.run('cat api/deleted')).includes(`persistentvolumeclaim ${claim} deleted`))
      await machine.run(`rm -r ${this.#mountPathOf('data')}/*`);
    await this.setLog(pod, '');
    await this.updateMounts(machine);
    const started = await start();
    await script.waitForOutput(/succeeded/);
    await this.updateMounts(machine);
    return started;
  }
}

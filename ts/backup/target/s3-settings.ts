// Applies the settings of the AWS CLI that the SDK ignores: proxies, a CA bundle, the default region and addressing.
import { readFile } from 'node:fs/promises';
import { type ClientRequest, Agent as HttpAgent } from 'node:http';
import { Agent as HttpsAgent } from 'node:https';
import { unescape as percentDecode } from 'node:querystring';
import type { S3ClientConfig } from '@aws-sdk/client-s3';
import { sharedLookup } from '../../base/dns.js';
import { EraftError } from '../../base/errors.js';
import { assertTlsSupported } from '../../base/tls-support.js';
import * as sdk from './s3-sdk.js';

/** Closes a connection to a proxy that does not answer CONNECT. Aborting the request does not close it. */
const PROXY_TIMEOUT_MS = 20_000;

type Handler = Pick<sdk.NodeHttpHandler, 'handle'>;
type Request = Parameters<Handler['handle']>[0];

/**
 * Returns the options of an S3 client. The `endpoint` and `region` of a location override the standard settings.
 *
 * @param previousHandler - A request handler whose connections the client takes over.
 */
export async function clientSettings(
  location: { readonly endpoint: string | undefined; readonly region: string | undefined },
  previousHandler?: S3ClientConfig['requestHandler'],
): Promise<S3ClientConfig> {
  const { env } = process;
  const { configFile, credentialsFile } = await sdk.loadSharedConfigFiles({ ignoreCache: true });
  const profile = { ...configFile[sdk.getProfileName({})], ...credentialsFile[sdk.getProfileName({})] };
  const endpoint = location.endpoint ?? (await new sdk.S3().config.serviceConfiguredEndpoint?.());
  if (!endpoint?.startsWith('http://')) assertTlsSupported();
  const requestHandler = previousHandler ?? new RoutingHandler(env.AWS_CA_BUNDLE || profile.ca_bundle);
  const style = profile['s3.addressing_style'];
  // The SDK passes these on to its credential providers. Without `ignoreCache`, they read ~/.aws once per process.
  const credentialOptions = { ignoreCache: true, clientConfig: { requestHandler } };
  return {
    ...credentialOptions,
    requestHandler,
    region: location.region ?? (env.AWS_REGION || env.AWS_DEFAULT_REGION || profile.region || 'us-east-1'),
    ...(endpoint === undefined
      ? {
          followRegionRedirects: true,
          forcePathStyle: style === 'path',
          ...(profile['s3.use_dualstack_endpoint']?.toLowerCase() === 'true' && { useDualstackEndpoint: true }),
        }
      : { endpoint, forcePathStyle: style !== 'virtual', useFipsEndpoint: false, useDualstackEndpoint: false }),
  };
}

/**
 * Sends each request directly or through a proxy. The providers of instance and container credentials do not use it.
 */
class RoutingHandler implements Handler {
  readonly #caPath: string | undefined;
  /** By scheme and proxy. */
  readonly #handlers = new Map<string, Handler>();

  constructor(caPath: string | undefined) {
    this.#caPath = caPath;
  }

  /**
   * Adds `proxyVariable`, the name of the environment variable that selected the proxy, to the error of a request.
   * Messages show that name instead of the proxy's URL, which may contain a password.
   */
  async handle(...[request, options]: Parameters<Handler['handle']>): ReturnType<Handler['handle']> {
    const isSecure = request.protocol === 'https:';
    const proxyVariable = isExempt(request) ? undefined : variableInUse(isSecure ? 'https_proxy' : 'http_proxy');
    const route = `${request.protocol}${proxyVariable}`;
    const handler = this.#handlers.get(route) ?? (await this.#createHandler(isSecure, proxyVariable));
    this.#handlers.set(route, handler);
    try {
      const { response } = await handler.handle(request, options);
      if (response.statusCode !== 407) return { response };
      response.body.destroy();
      throw proxyRefusal(response.statusCode);
    } catch (error) {
      throw Object.assign(error as Error, { proxyVariable });
    }
  }

  async #createHandler(isSecure: boolean, proxyVariable: string | undefined): Promise<Handler> {
    const proxy = proxyVariable === undefined ? undefined : parseProxy(proxyVariable);
    const usesTls = isSecure || proxy?.protocol === 'https:';
    if (usesTls) assertTlsSupported();
    const ca = usesTls && this.#caPath !== undefined ? await readCaBundle(this.#caPath) : undefined;
    const agent = { keepAlive: true, lookup: sharedLookup, ca };
    if (proxy !== undefined && isSecure) {
      const httpsAgent = new TunnelAgent(proxy, { ...agent, timeout: PROXY_TIMEOUT_MS });
      return new sdk.NodeHttpHandler({ httpsAgent });
    }
    const direct = new sdk.NodeHttpHandler({ httpAgent: new HttpAgent(agent), httpsAgent: new HttpsAgent(agent) });
    return proxy === undefined ? direct : { handle: (request, options) => direct.handle(via(proxy, request), options) };
  }
}

/** Addresses a plain HTTP request to a proxy, with its absolute URL. Many proxies allow tunnels only to port 443. */
function via({ protocol, hostname, port, username, password }: URL, request: Request): Request {
  const headers = { ...request.headers };
  const credentials = Buffer.from(percentDecode(`${username}:${password}`)).toString('base64');
  if (username || password) headers['proxy-authorization'] = `Basic ${credentials}`;
  const path = `http://${headers.host}${request.path}`;
  return { ...request, protocol, hostname, port: Number(port) || undefined, path, headers } as Request;
}

/** The base class uses `ca` only for the proxy, and presents the proxy's refusal as a response of the server. */
class TunnelAgent extends sdk.HttpsProxyAgent<string> {
  override async connect(request: ClientRequest, options: Parameters<sdk.HttpsProxyAgent<string>['connect']>[1]) {
    let status = 200;
    request.once('proxyConnect', ({ statusCode }) => {
      status = statusCode;
    });
    const { ca } = this.connectOpts;
    const socket = await super.connect(request, { ...options, ...(ca && { ca }) });
    if (status === 200) return socket;
    throw proxyRefusal(status);
  }
}

function proxyRefusal(status: number): Error {
  return Object.assign(new Error('the proxy refused the request'), { code: `HTTP ${status}` });
}

/** Returns the spelling of an environment variable that has a value. Lower case takes precedence. */
function variableInUse(lowerCase: string): string | undefined {
  return [lowerCase, lowerCase.toUpperCase()].find((name) => process.env[name]);
}

/** Returns whether NO_PROXY names the host or one of its parent domains, with or without the port. */
function isExempt({ protocol, hostname, port = protocol === 'https:' ? 443 : 80 }: Request): boolean {
  const entries = (process.env.no_proxy || process.env.NO_PROXY || '').toLowerCase().split(',');
  const names = [`.${hostname}`, `.${hostname}:${port}`];
  return entries
    .map((entry) => entry.trim().replace(/^\./, ''))
    .some((entry) => entry === '*' || names.some((name) => name.endsWith(`.${entry}`)));
}

function parseProxy(variable: string): URL {
  const value = process.env[variable] ?? '';
  const url = value.includes('://') ? value : `http://${value}`;
  if (/^https?:/i.test(url) && URL.canParse(url)) return new URL(url);
  throw new EraftError(
    'ERAFT_CONFIG',
    `${variable} is not the URL of an HTTP or HTTPS proxy. Use http://USER:PASSWORD@HOST:PORT, with special characters percent-encoded.`,
  );
}

async function readCaBundle(path: string): Promise<Buffer> {
  const invalid = (cause: string | undefined): EraftError =>
    new EraftError('ERAFT_CONFIG', `cannot use the CA bundle ${path}: ${cause}. Check AWS_CA_BUNDLE or ca_bundle.`);
  const pem = await readFile(path).catch((error: NodeJS.ErrnoException) => Promise.reject(invalid(error.code)));
  if (!pem.includes('CERTIFICATE-----')) throw invalid('it contains no certificate in PEM format');
  return pem;
}

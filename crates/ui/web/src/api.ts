// Requests to the API. The token is in a cookie that no script can read: the node takes it only from this page.
import { parseExact, RoundedNumber } from './json.ts';
import { namespace, sessionHeaders, signedOut } from './session.ts';
import { texts } from './texts.ts';
import { quote } from './visible.ts';

/** JSON as the API sends it. */
export type Json = null | boolean | number | string | Json[] | { [name: string]: Json };

export type Method = 'GET' | 'LIST' | 'POST' | 'PUT' | 'PATCH' | 'DELETE';

/** The capability that a request needs, as policies name it. */
const RIGHTS: Record<Method, string> = { GET: 'read', LIST: 'list', POST: 'update', PUT: 'update', PATCH: 'patch', DELETE: 'delete' };

/** An error answer, or none at all (`status` 0). */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    readonly errors: string[],
    readonly requestId: string,
    /** The right that the request needs: `read on sys/alerts`. */
    readonly needs = '',
  ) {
    super(errors.join('\n') || (status === 0 ? 'The node does not answer.' : `HTTP status ${status}`));
  }

  get isDenied(): boolean {
    return this.status === 403;
  }

  get isNotFound(): boolean {
    return this.status === 404;
  }

  get isSealed(): boolean {
    return this.status === 503;
  }
}

export interface Options {
  body?: unknown;
  /** Encoded: `limit=10`. */
  query?: string;
  /** Instead of the one that is selected. */
  namespace?: string;
  headers?: Record<string, string>;
  signal?: AbortSignal;
  /** A token to use instead of the session's. */
  token?: string;
  /** The answer has values of secrets: numbers stay as they were written. They are for `JSON.stringify`, not to calculate with. */
  isExact?: boolean;
  /** The request goes on when the tab is closed. */
  keepalive?: boolean;
}

/** What is wrong with a path. Browsers resolve `..`, which would open another path. */
export function pathProblem(path: string): string | undefined {
  const dots = path.split('/').find((name) => name === '.' || name === '..');
  if (dots) return texts.common.wrongName(dots);
  const encoded = /%[0-9a-f]{2}/i.exec(path)?.[0];
  return encoded && texts.common.wrongPart(encoded);
}

/** Encodes the segments of a path, and leaves its slashes. Names in paths may come from strangers. */
export function encodePath(path: string): string {
  const problem = pathProblem(path);
  if (problem) throw new ApiError(400, [problem], '');
  return path.split('/').map(encodeURIComponent).join('/');
}

/**
 * Sends a request and returns the whole answer, `{}` if it has no body.
 *
 * `path` comes after `/v1/`, and is not encoded: `secret/data/my app`. A `LIST` with an empty result is the error 404, as the API says it.
 */
export async function request<T = Record<string, Json>>(method: Method, path: string, options: Options = {}): Promise<T> {
  const text = await (await send(method, path, options)).text();
  if (!options.isExact || !text) return parse(text) as T;
  try {
    return parseExact(text) as T;
  } catch (error) {
    throw error instanceof RoundedNumber ? new ApiError(400, [texts.common.longNumber(quote(path))], '') : error;
  }
}

/** As `request`, but returns the answer before its body was read: for files. */
export async function send(method: Method, path: string, options: Options = {}): Promise<Response> {
  const headers: Record<string, string> = { ...sessionHeaders(), ...options.headers };
  const within = options.namespace ?? namespace.value;
  if (within) headers['X-Vault-Namespace'] = within;
  if (options.token) headers['X-Vault-Token'] = options.token;
  if (options.body !== undefined) headers['Content-Type'] = method === 'PATCH' ? 'application/merge-patch+json' : 'application/json';
  // Browsers and proxies do not know the method LIST.
  const list = method === 'LIST' ? 'list=true' : '';
  const search = [options.query, list].filter(Boolean).join('&');
  const url = `/v1/${encodePath(path)}`;
  let response: Response;
  try {
    response = await fetch(`${url}${search && `?${search}`}`, {
      method: method === 'LIST' ? 'GET' : method,
      headers,
      body: options.body === undefined ? null : JSON.stringify(options.body),
      cache: 'no-store',
      credentials: 'same-origin',
      keepalive: options.keepalive ?? false,
      redirect: 'error',
      signal: options.signal ?? null,
    });
  } catch (error) {
    if (options.signal?.aborted) throw error;
    throw new ApiError(0, [], '');
  }
  if (response.ok) return response;
  const answer = parse(await response.text());
  const errors = Array.isArray(answer.errors) ? answer.errors.map(String) : [];
  const failed = new ApiError(response.status, errors, response.headers.get('X-Conclave-Request-Id') ?? '', `${RIGHTS[method]} on ${path}`);
  if (failed.isDenied && !options.token) void signedOut.check();
  throw failed;
}

/** The `data` of an answer. */
export async function read<T = Record<string, Json>>(path: string, options?: Options): Promise<T> {
  return (await request<{ data: T }>('GET', path, options)).data;
}

/** The names in a folder; none if there is no such folder. */
export async function list(path: string, options?: Options): Promise<string[]> {
  try {
    return (await request<{ data: { keys: string[] } }>('LIST', path, options)).data.keys;
  } catch (error) {
    if (error instanceof ApiError && error.isNotFound) return [];
    throw error;
  }
}

/** The entries of a folder whose list shows more than names, by name; none if there is no such folder. */
export async function listDetails<T>(path: string, options?: Options): Promise<Record<string, T>> {
  try {
    return (await request<{ data: { key_info: Record<string, T> } }>('LIST', path, options)).data.key_info;
  } catch (error) {
    if (error instanceof ApiError && error.isNotFound) return {};
    throw error;
  }
}

function parse(text: string): Record<string, Json> {
  try {
    return text ? (JSON.parse(text) as Record<string, Json>) : {};
  } catch {
    return {};
  }
}

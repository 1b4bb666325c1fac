// Who is signed in, in which namespace. All tabs share one session, and tell each other when it begins and ends.
//
// The token is in a cookie that no script can read, encrypted with a key that is in the storage of this page, which no other page can read. Without the key, the cookie is of no use.
import { computed, signal } from '@preact/signals';
import { ApiError, request } from './api.ts';

/** What the API says of the session's token, without the token. */
export interface Account {
  display_name: string;
  entity_id: string;
  policies: string[];
  path: string;
  expire_time: string | null;
  renewable: boolean;
  /** Ends with a slash. Not there for a token of the root namespace. */
  namespace_path?: string;
}

/** The same for all sessions of a person. Tokens of nobody in particular are the same if they may do the same. */
export function personOf({ entity_id, display_name, path, policies, namespace_path }: Account): string {
  return entity_id || JSON.stringify([display_name, path, policies, namespace_path]);
}

/** `undefined`: not known yet. `null`: nobody is signed in. */
export const account = signal<Account | null | undefined>(undefined);

/** The selected namespace, without slashes around it; empty for the root. It is part of each URL. The start page begins with the one that was used last. */
export const namespace = signal(new URLSearchParams(location.search).get('namespace') ?? ((location.pathname === '/ui/' && localStorage.getItem('namespace')) || ''));

/** Namespaces that the person has chosen. Nothing else makes one known, also not that somebody is signed in. */
const knownNamespaces = signal([localStorage.getItem('namespace') ?? '']);

/** Whether a link has chosen the namespace. Its administrators decide what becomes of a password or a secret that is entered there. */
export const isNamespaceOfLink = computed(() => {
  const path = trimmed(namespace.value);
  // Those around a known one rule over that, too.
  return path !== '' && !knownNamespaces.value.some((known) => `${known}/`.startsWith(`${path}/`));
});

/** How many sessions have ended in this tab. What is in its memory belongs to the last one: whoever keeps secrets there forgets them when this changes. */
export const endings = signal(0);

/** Whose secrets may be in its memory, also after their token has ended. */
let owner = '';

/** After so many milliseconds without a key, click or touch in any tab, the session ends. */
const IDLE_MS = 10 * 60_000;
/** How exactly activity is known. */
const ACTIVITY_MS = 5_000;
/** What is kept for the next person at this browser. */
const KEPT = ['theme', 'login', 'namespace', 'active'];
/** Beside the session's key, if a login on this page has created the token: its namespace. A token that somebody has entered may be in use elsewhere, so it is not revoked. */
const REVOCABLE = 'revocable';

type Message = 'signed in' | 'signed out';
const tabs = new BroadcastChannel('conclave');

/** Headers of every request: they tell the node that it comes from this page, and open the session. */
export function sessionHeaders(): Record<string, string> {
  const key = localStorage.getItem('session');
  return { 'X-Vault-Request': 'true', ...(key && { 'X-Conclave-Session': key }) };
}

export function selectNamespace(path: string): void {
  enterNamespace(trimmed(path));
  localStorage.setItem('namespace', namespace.value);
}

/** As `selectNamespace`, for this tab alone. */
export function enterNamespace(path: string): void {
  knownNamespaces.value = [...knownNamespaces.value, path];
  namespace.value = path;
}

function trimmed(path: string): string {
  return path.replace(/^\/+|\/+$/g, '');
}

function isIdle(): boolean {
  return Date.now() - Number(localStorage.getItem('active') ?? 0) > IDLE_MS;
}

/** Looks the token up. Its policies allow that in its own namespace: the selected one, or one around that. */
async function lookUp(within = namespace.value): Promise<Account> {
  try {
    return (await request<{ data: Account }>('GET', 'auth/token/lookup-self', { namespace: within })).data;
  } catch (error) {
    if (!within || !(error instanceof ApiError && error.isDenied)) throw error;
    return lookUp(within.slice(0, Math.max(0, within.lastIndexOf('/'))));
  }
}

/** Finds out whether the browser has a session. */
export async function resume(): Promise<void> {
  try {
    const found = await lookUp();
    if (owner && owner !== personOf(found)) forget();
    owner = personOf(found);
    account.value = found;
  } catch (error) {
    if (error instanceof ApiError && (error.isDenied || error.status === 400)) account.value = null;
    // Sealed, or out of reach: nothing is known. The page shows that by itself.
    else account.value ??= null;
  }
}

/** Hands a token to the node, which returns it as a cookie that scripts cannot read. `isOfLogin`: the token was created for this session. */
export async function signIn(token: string, isOfLogin: boolean): Promise<void> {
  // Perhaps of somebody else.
  if (localStorage.getItem('session')) await endSession();
  const key = crypto.getRandomValues(new Uint8Array(32));
  // First, so that no other tab takes the session for one that was left.
  localStorage.setItem('active', String(Date.now()));
  localStorage.setItem('session', Array.from(key, (byte) => byte.toString(16).padStart(2, '0')).join(''));
  if (isOfLogin) localStorage.setItem(REVOCABLE, namespace.value);
  await session('POST', token);
  await resume();
  if (isOfLogin && account.value) localStorage.setItem(REVOCABLE, ownNamespace());
  if (!account.value) throw new ApiError(403, ['permission denied'], '');
  tabs.postMessage('signed in' satisfies Message);
}

export async function signOut(): Promise<void> {
  const ended = endSession();
  tabs.postMessage('signed out' satisfies Message);
  await ended;
}

/** Ends the session that all tabs share, also if no node answers: without its key, nobody can use the cookie. */
async function endSession(): Promise<void> {
  const headers = sessionHeaders();
  const within = localStorage.getItem(REVOCABLE);
  // Sent before the key is removed.
  const revoked = within === null ? undefined : request('POST', 'auth/token/revoke-self', { namespace: within, keepalive: true }).catch(() => undefined);
  for (const name of Object.keys(localStorage)) if (!KEPT.includes(name)) localStorage.removeItem(name);
  forget();
  await revoked;
  await session('DELETE', undefined, headers).catch(() => undefined);
}

/** Forgets the person in this tab. The session in the storage may be another one by now. */
function forget(): void {
  account.value = null;
  owner = '';
  endings.value += 1;
}

function ownNamespace(): string {
  return account.value?.namespace_path?.replace(/\/$/, '') ?? '';
}

async function session(method: 'POST' | 'DELETE', token?: string, headers = sessionHeaders()): Promise<void> {
  const response = await fetch('/ui/session', { method, headers: { ...headers, ...(token && { 'X-Vault-Token': token }) }, credentials: 'same-origin' });
  if (!response.ok) throw new ApiError(response.status, [], '');
}

/** After a denied request: whether it was the token that has ended. */
export const signedOut = {
  checking: false,
  async check(): Promise<void> {
    if (!account.value || this.checking) return;
    this.checking = true;
    try {
      await request('GET', 'auth/token/lookup-self', { namespace: ownNamespace() });
    } catch (error) {
      if (error instanceof ApiError && error.isDenied) account.value = null;
    } finally {
      this.checking = false;
    }
  },
};

/** Ends a session that was left, also if no node has said yet whose it is. */
function endIfIdle(): boolean {
  if (!isIdle() || !(account.value || localStorage.getItem('session'))) return false;
  void signOut();
  return true;
}

function active(): void {
  if (endIfIdle()) return;
  const now = Date.now();
  if (now - Number(localStorage.getItem('active') ?? 0) > ACTIVITY_MS) localStorage.setItem('active', String(now));
}

/** Starts to watch for activity. */
export function watchActivity(): void {
  // The last tab was closed long ago.
  endIfIdle();
  localStorage.setItem('active', String(Date.now()));
  for (const event of ['keydown', 'pointerdown', 'wheel', 'touchstart']) addEventListener(event, active, { capture: true, passive: true });
  tabs.onmessage = ({ data }: MessageEvent<Message>) => {
    if (data === 'signed in') void resume();
    else if (account.value) forget();
  };
  setInterval(() => {
    // A secret that was shared may be on the page.
    if (!endIfIdle() && isIdle() && location.pathname.startsWith('/ui/unwrap')) location.replace('/ui/');
  }, 1_000);
}

import type { ApiFailure } from "../types";
import { createStore } from "./store";

/** Longer than the node's own timeouts, whose errors say more. */
const TIMEOUT_MS = 45_000;

export class ApiError extends Error {
  /** 0 if there was no response. */
  readonly status: number;
  readonly code?: string;

  constructor(status: number, message: string, code?: string) {
    super(message);
    this.status = status;
    this.code = code;
  }
}

export const asApiError = (error: unknown) => (error instanceof ApiError ? error : new ApiError(0, String(error)));

/** Counts the responses that asked for a log-in. */
export const loginDemands = createStore(0);

async function request<T>(
  path: string,
  init: RequestInit,
  read = (it: Response): Promise<unknown> => it.json(),
): Promise<T> {
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  const signal = init.signal ? AbortSignal.any([init.signal, timeout]) : timeout;
  // The node then ignores a Basic password that the browser has cached, which would outlast a log-out.
  const headers = { ...init.headers, "X-Ringmain-Page": "1" };
  let response: Response;
  try {
    response = await fetch(path, { ...init, headers, signal, cache: "no-store" });
  } catch {
    throw new ApiError(0, "This node does not respond. Check that it runs, or open the console on another node.");
  }
  const body: unknown = await (response.ok ? read(response) : response.json()).catch(() => undefined);
  if (response.ok && body !== undefined) return body as T;
  if (response.status === 401 && path !== "/v1/session") loginDemands.set(loginDemands.get() + 1);
  const { message, code } = (body as Partial<ApiFailure> | null | undefined)?.error ?? {};
  throw new ApiError(response.status, message ?? `The response could not be read (HTTP ${response.status}).`, code);
}

export const get = <T>(path: string, signal: AbortSignal) => request<T>(path, { signal });

const withJson = (method: string, body?: object): RequestInit => ({
  method,
  headers: { "Content-Type": "application/json" },
  body: JSON.stringify(body),
});

export function send<T = unknown>(method: "POST" | "PATCH" | "DELETE", path: string, body?: object): Promise<T> {
  return request<T>(path, withJson(method, body));
}

/** For a response that is saved as it is. */
export const postForBlob = (path: string, body: object) =>
  request<Blob>(path, withJson("POST", body), (it) => it.blob());

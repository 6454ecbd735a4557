export type Params = Record<string, string | number | boolean | null | undefined>;

/** Leaves out parameters that are null, undefined or empty. */
export function url(path: string, params: Params = {}): string {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(params)) {
    if (value !== null && value !== undefined && value !== "") query.set(name, String(value));
  }
  return query.size > 0 ? `${path}?${query}` : path;
}

export const topicApi = (name: string) => `/v1/topics/${encodeURIComponent(name)}`;

/** The empty string is a valid group id, so it is not left out. */
export const groupApi = (id: string, action = "") => `/v1/group${action}?${new URLSearchParams({ id })}`;

export const topicLink = (name: string, params?: Params) => url(`#/topics/${encodeURIComponent(name)}`, params);

export const groupLink = (id: string) => `#/groups/detail?${new URLSearchParams({ id })}`;

export const subjectLink = (subject: string, params?: Params) => url("#/schemas/detail", { subject, ...params });

export const nodeLink = (id: number, params?: Params) => url(`#/nodes/${id}`, params);

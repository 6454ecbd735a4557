import { choiceParam, countParam } from "../../lib/router";

/** Which records the address asks for. */
export interface RecordQuery {
  topic: string;
  partition: number | null;
  from: "latest" | "start" | "offset" | "time";
  offset: number;
  time: number;
  filter: string;
}

export function recordQuery(topic: string, params: URLSearchParams): RecordQuery {
  return {
    topic,
    partition: countParam(params, "partition"),
    from: choiceParam(params, "from", ["latest", "start", "offset", "time"]),
    offset: countParam(params, "offset") ?? 0,
    time: countParam(params, "time") ?? 0,
    filter: params.get("filter") ?? "",
  };
}

export const recordKey = (record: { partition: number; offset: number }) => `${record.partition}-${record.offset}`;

import { isJson, layOut } from "../../lib/json";
import { url } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { SchemaType, SchemaVersion } from "../../types";

export const SCHEMA_TYPES: Record<SchemaType, string> = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };

export const subjectApi = (name: string, action = "", version?: number) =>
  url(`/v1/subject${action}`, { name, version });

/** Only what refers to a version can change. */
export const useVersion = (name: string, version: number) =>
  usePoll<SchemaVersion>(subjectApi(name, "/version", version), 60_000);

/** A registry stores JSON on one line, and Protobuf laid out. */
export function prettyText({ schema }: SchemaVersion): string {
  if (!isJson(schema)) return schema;
  return layOut(schema, true)
    .map(({ text }) => text)
    .join("");
}

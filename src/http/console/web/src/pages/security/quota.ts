import { size } from "../../lib/format";
import type { Quota } from "../../types";

export const PARTS = { user: "User", "client-id": "Client ID", ip: "IP address" };

export type Part = keyof Quota["entity"];

export const ADDRESS_QUOTA = "connection_creation_rate";

const bytes = (limit: number) => `${size(limit)}/s`;

export const QUOTAS: Record<string, { hint: string; format(limit: number): string }> = {
  producer_byte_rate: { hint: "Bytes per second that may be produced, such as 10MiB", format: bytes },
  consumer_byte_rate: { hint: "Bytes per second that may be fetched, such as 50MiB", format: bytes },
  request_percentage: { hint: "Time for handling requests, in percent of one thread", format: (limit) => `${limit}%` },
  controller_mutation_rate: {
    hint: "Partitions per second that may be created or deleted",
    format: (limit) => `${limit}/s`,
  },
  [ADDRESS_QUOTA]: { hint: "New connections per second", format: (limit) => `${limit}/s` },
};

import { Badge, type Tone } from "../../ui/Badge";

const TONES: Record<string, Tone> = { Stable: "good", Empty: "neutral", Dead: "neutral" };

/** Any other state is a step of a rebalance, or unknown. */
export const GroupState = ({ state }: { state: string }) => <Badge tone={TONES[state] ?? "warning"}>{state}</Badge>;

import { Text } from "./Text";

/** A message of the broker, in which backticks enclose commands. */
export function Prose({ value }: { value: string }) {
  const parts = value.split(/`([^`]+)`/).map((part) => <Text value={part} />);
  return <>{parts.map((part, index) => (index % 2 ? <code>{part}</code> : part))}</>;
}

import { Text } from "./Text";

/** The broker's errors start in lower case. Names, which must keep their case, are in backticks or follow a noun. */
const capitalise = (message: string) => message.replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase());

/** A message of the broker, in which backticks enclose commands and names. */
export function Prose({ value }: { value: string }) {
  const parts = capitalise(value)
    .split(/`([^`]+)`/)
    .map((part) => <Text value={part} />);
  return <>{parts.map((part, index) => (index % 2 ? <code>{part}</code> : part))}</>;
}

import { escapeInvisible, INVISIBLE, INVISIBLE_BUT_LAYOUT } from "../lib/escape";
import { groupLink, subjectLink, topicLink } from "../lib/url";

/** Text that a client chose. Invisible characters are marked, and its direction does not affect its neighbours. */
export function Text({ value, multiline }: { value: string; multiline?: boolean }) {
  const parts = value.split(multiline ? INVISIBLE_BUT_LAYOUT : INVISIBLE);
  return (
    <bdi dir="ltr">
      {parts.map((part, index) => (index % 2 ? <span class="escape">{escapeInvisible(part)}</span> : part))}
    </bdi>
  );
}

/** An id on one line, cut off if it is long. */
export function Name({ value, href }: { value: string; href?: string }) {
  const Tag = href ? "a" : "span";
  return (
    <Tag class="name" href={href} title={escapeInvisible(value)}>
      {value === "" ? <i class="muted">empty</i> : <Text value={value} />}
    </Tag>
  );
}

export const TopicName = ({ name }: { name: string }) => <Name value={name} href={topicLink(name)} />;

export const GroupName = ({ id }: { id: string }) => <Name value={id} href={groupLink(id)} />;

export const SubjectName = ({ name, version }: { name: string; version?: number }) => (
  <Name value={name} href={subjectLink(name, { version })} />
);

/** A name within a sentence. */
export const Code = ({ value }: { value: string }) => (
  <code>
    <Text value={value} />
  </code>
);

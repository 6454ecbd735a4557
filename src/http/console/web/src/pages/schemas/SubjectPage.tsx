import { plural } from "../../lib/format";
import { countParam, setParams, useRoute } from "../../lib/router";
import { topicLink } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { Subject } from "../../types";
import { ChangeButton } from "../../ui/Button";
import { Select } from "../../ui/Field";
import { Loaded } from "../../ui/Loaded";
import { PageHeader } from "../../ui/PageHeader";
import { Text } from "../../ui/Text";
import { DeleteSchema } from "./DeleteSchema";
import { Difference } from "./Difference";
import { RegisterSchema } from "./RegisterSchema";
import { SetCompatibility } from "./SetCompatibility";
import { subjectApi, useVersion } from "./schema";
import { References, SchemaText } from "./VersionView";

function Facts({ subject: { versions, compatibility, inherits_compatibility, topic } }: { subject: Subject }) {
  return (
    <>
      {plural(versions.length, "version")} · Compatibility <Text value={compatibility ?? "unknown"} />
      {inherits_compatibility && " (inherited)"}
      {topic !== null && " · Topic "}
      {topic !== null && <a href={topicLink(topic)}>{topic}</a>}
    </>
  );
}

function Versions({ subject, onChange }: { subject: Subject; onChange(): void }) {
  const { name, versions } = subject;
  const { params } = useRoute();
  const latest = versions.at(-1) ?? 1;
  const shown = countParam(params, "version") ?? latest;
  const compared = countParam(params, "compare");
  const resource = useVersion(name, shown);

  const label = (version: number) =>
    `Version ${version}${version === latest ? " (latest)" : versions.includes(version) ? "" : " (deleted)"}`;
  const options = [...new Set([...versions, shown, compared ?? shown])]
    .sort((a, b) => b - a)
    .map((version): [string, string] => [`${version}`, label(version)]);
  return (
    <>
      <div class="toolbar">
        <Select label="Show" value={`${shown}`} onValue={(version) => setParams({ version })} options={options} />
        <Select
          label="Compare with"
          value={`${compared ?? ""}`}
          onValue={(compare) => setParams({ compare })}
          options={[["", "Nothing"], ...options]}
        />
        <span class="total" />
        {versions.includes(shown) && (
          <ChangeButton
            kind="danger"
            dialog={(close) => <DeleteSchema subject={subject} version={shown} onChange={onChange} onClose={close} />}
          >
            Delete version
          </ChangeButton>
        )}
        {resource.data && (
          <ChangeButton
            kind="primary"
            icon="plus"
            dialog={(close) => <RegisterSchema name={name} base={resource.data} onChange={onChange} onClose={close} />}
          >
            New version
          </ChangeButton>
        )}
      </div>
      <Loaded resource={resource}>
        {(version) => (
          <>
            {compared === null ? (
              <SchemaText version={version} />
            ) : (
              <Difference name={name} from={compared} to={version} />
            )}
            <References version={version} />
          </>
        )}
      </Loaded>
    </>
  );
}

export function SubjectPage({ name }: { name: string }) {
  const resource = usePoll<Subject>(subjectApi(name), 10_000);
  const { data, reload } = resource;
  return (
    <>
      <PageHeader
        title={name}
        parent={{ title: "Schemas", href: "#/schemas" }}
        note={data ? <Facts subject={data} /> : "\u00a0"}
      >
        {data && (
          <>
            <ChangeButton
              kind="danger"
              dialog={(close) => <DeleteSchema subject={data} onChange={reload} onClose={close} />}
            >
              Delete subject
            </ChangeButton>
            <ChangeButton dialog={(close) => <SetCompatibility subject={data} onChange={reload} onClose={close} />}>
              Set compatibility
            </ChangeButton>
          </>
        )}
      </PageHeader>
      <Loaded resource={resource}>{(subject) => <Versions subject={subject} onChange={reload} />}</Loaded>
    </>
  );
}

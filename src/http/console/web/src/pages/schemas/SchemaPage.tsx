import { url } from "../../lib/url";
import { usePoll } from "../../lib/usePoll";
import type { SubjectVersion } from "../../types";
import { Loaded } from "../../ui/Loaded";
import { PageHeader } from "../../ui/PageHeader";
import { useVersion } from "./schema";
import { SchemaText, Uses } from "./VersionView";

const SHOWN_USES = 100;

function Schema({ subject, version }: SubjectVersion) {
  return <Loaded resource={useVersion(subject, version)}>{(found) => <SchemaText version={found} />}</Loaded>;
}

/** The schema that a record names. `id` is a number or a GUID, and `subject` chooses the context. */
export function SchemaPage({ id, subject }: { id: string; subject: string | null }) {
  const resource = usePoll<{ versions: SubjectVersion[] }>(url("/v1/schema", { id, subject }), 10_000);
  return (
    <>
      <PageHeader title={`Schema ${id}`} parent={{ title: "Schemas", href: "#/schemas" }} />
      <Loaded resource={resource}>
        {({ versions }) => (
          <>
            {versions[0] && <Schema {...versions[0]} />}
            <Uses
              title="Registered as"
              uses={versions.slice(0, SHOWN_USES)}
              note={versions.length > SHOWN_USES ? "There are more" : undefined}
            />
          </>
        )}
      </Loaded>
    </>
  );
}

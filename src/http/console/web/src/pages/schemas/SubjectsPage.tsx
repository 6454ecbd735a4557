import { plural } from "../../lib/format";
import { ChangeButton } from "../../ui/Button";
import { PageHeader } from "../../ui/PageHeader";
import { SearchBox } from "../../ui/SearchBox";
import { RegisterSchema } from "./RegisterSchema";
import { SubjectList, useSubjects } from "./SubjectList";

export function SubjectsPage() {
  const subjects = useSubjects();
  return (
    <>
      <PageHeader title="Schemas">
        {subjects.hasRegistry && (
          <ChangeButton kind="primary" icon="plus" dialog={(close) => <RegisterSchema onClose={close} />}>
            Register schema
          </ChangeButton>
        )}
      </PageHeader>
      {subjects.hasRegistry && (
        <div class="toolbar">
          <SearchBox label="Search subjects" />
          <span class="total">{subjects.data && plural(subjects.data.total, "subject")}</span>
        </div>
      )}
      <SubjectList subjects={subjects} empty="Serializers register their schemas when they first produce." />
    </>
  );
}

import { choiceParam, setParams, useRoute } from "../../lib/router";
import { useRestriction } from "../../lib/session";
import type { Topic } from "../../types";
import { Button } from "../../ui/Button";
import { Card } from "../../ui/Card";
import { Segmented } from "../../ui/Field";
import { Empty } from "../../ui/Notice";
import { SearchBox } from "../../ui/SearchBox";
import { Position } from "./Position";
import { recordQuery } from "./query";
import { RecordList } from "./RecordList";

export function RecordBrowser({ topic }: { topic: Topic }) {
  const { params } = useRoute();
  if (useRestriction()) {
    return (
      <Card>
        <Empty icon="lock" title="Records are not available">
          The notice at the top of the page says how to get them.
        </Empty>
      </Card>
    );
  }

  const query = recordQuery(topic.name, params);
  const format = choiceParam(params, "format", ["json", "text", "hex"]);
  const follow = query.from === "latest" && params.get("follow") === "true";
  const toggleFollow = () =>
    setParams(follow ? { follow: null } : { follow: true, from: null, offset: null, time: null, open: null });
  return (
    <>
      <div class="toolbar">
        <Position query={query} partitions={topic.partitions.total} />
        <SearchBox label="Filter keys, values, headers" param="filter" />
        <span class="total" />
        <Segmented
          label="Format"
          value={format}
          onValue={(format) => setParams({ format })}
          options={[
            ["json", "JSON"],
            ["text", "Text"],
            ["hex", "Hex"],
          ]}
        />
        <Button icon={follow ? "pause" : "play"} aria-pressed={follow} onClick={toggleFollow}>
          Follow
        </Button>
      </div>
      <RecordList key={JSON.stringify([topic.id, query])} topic={topic} query={query} follow={follow} format={format} />
    </>
  );
}

import { choiceParam, useRoute } from "../../lib/router";
import { url } from "../../lib/url";
import { PageHeader } from "../../ui/PageHeader";
import { Tabs } from "../../ui/Tabs";
import { Acls } from "./Acls";
import { Quotas } from "./Quotas";
import { Users } from "./Users";

const TABS = { acls: "ACLs", users: "Users", quotas: "Quotas" };

const NOTES = {
  acls: "Who may do what. A denial overrides what is allowed, and super users need no ACL.",
  users: "SCRAM users. Those of PLAIN, OAuth and certificates are not stored in the cluster.",
  quotas: "A quota holds for each broker separately. The most specific one applies.",
};

export function SecurityPage() {
  const tab = choiceParam(useRoute().params, "tab", ["acls", "users", "quotas"]);
  const tabs = Object.entries(TABS).map(([id, title]) => ({ id, title, href: url("#/security", { tab: id }) }));
  return (
    <>
      <PageHeader title="Security" note={NOTES[tab]} />
      <Tabs current={tab} tabs={tabs} />
      {tab === "acls" && <Acls />}
      {tab === "users" && <Users />}
      {tab === "quotas" && <Quotas />}
    </>
  );
}

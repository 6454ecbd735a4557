import assert from "node:assert/strict";
import type { Tab } from "../support/browser";
import type { Cluster } from "../support/cluster";
import { tokenFor, writeKeySet } from "../support/oauth";
import type { Steps } from "../support/step";
import { kcat } from "../support/workload";

export const securedSettings = (directory: string, keystore: string) => ({
  "listener.security.protocol.map": "CLIENT:SASL_SSL,CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT",
  "ssl.keystore.type": "PEM",
  "ssl.keystore.location": keystore,
  "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512,OAUTHBEARER",
  "sasl.oauthbearer.jwks.endpoint.url": writeKeySet(directory),
  "sasl.oauthbearer.expected.issuer": "issuer",
  "sasl.oauthbearer.expected.audience": "kafka",
  "listener.name.client.plain.sasl.jaas.config":
    'org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="admin-secret" user_alice="alice-secret";',
  "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
  "super.users": "User:admin;User:ANONYMOUS",
  "ringmain.admin.security.listener": "CLIENT",
});

export const saslOptions = (cluster: Cluster, mechanism: string, user: string, password: string) =>
  [
    "security.protocol=SASL_SSL",
    `ssl.ca.location=${cluster.certificate}`,
    `sasl.mechanism=${mechanism}`,
    `sasl.username=${user}`,
    `sasl.password=${password}`,
  ].flatMap((setting) => ["-X", setting]);

export async function logIn(tab: Tab, user: string, password: string): Promise<void> {
  await tab.fill("User", user);
  await tab.fill("Password", password);
  await tab.page.keyboard.press("Enter");
}

export const login: Steps = {
  async "a wrong password is refused, and the right one opens the linked page"(tab) {
    await tab.go("/topics");
    await logIn(tab, "admin", "wrong");
    await tab.page.getByRole("alert").waitFor();
    await tab.screenshot("login");
    await logIn(tab, "admin", "admin-secret");
    await tab.see("User:admin");
    await tab.see("No topics");
    await tab.screenshot("empty");
    await tab.click("Create topic");
    await tab.fill("Name", "secrets");
    await tab.click("Create");
    await tab.see("1 partition · 1 replica");
    const [request] = await Promise.all([tab.page.waitForRequest("**/v1/session"), tab.click("Log out")]);
    assert.equal(request.headers()["x-ringmain-page"], "1");
    await tab.see("Use your Kafka credentials");
    assert.equal((await tab.page.request.get(`${tab.origin}/v1/topics`)).status(), 401);
  },

  async "a user without rights is denied"(tab, cluster) {
    await logIn(tab, "alice", "alice-secret");
    await tab.see("Not allowed");
    await tab.screenshot("denied");
    await tab.follow("Topics");
    await tab.see("No topics");
    await tab.click("Create topic");
    await tab.fill("Name", "mine");
    await tab.click("Create");
    await tab.dialog.getByRole("alert").waitFor();
    await tab.screenshot("denied-change");
    await tab.click("Cancel");
    const listing = await kcat(cluster, ["-L", ...saslOptions(cluster, "PLAIN", "admin", "admin-secret")]);
    assert.match(listing, /"secrets"/);
    assert.doesNotMatch(listing, /"mine"/);
  },

  async "an ended session leads back to the log-in"(tab) {
    await tab.page.context().clearCookies();
    await tab.go("/groups");
    await tab.see("Use your Kafka credentials");
  },

  async "an OAuth token logs in"(tab) {
    await tab.click("Token");
    await tab.fill("OAuth token", tokenFor("robot"));
    await tab.click("Log in");
    await tab.see("User:robot");
  },
};

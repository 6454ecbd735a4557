import assert from "node:assert/strict";
import type { Tab } from "../support/browser";
import type { Steps } from "../support/step";
import { LONG_TOPIC } from "../support/workload";

const focused = (tab: Tab) =>
  tab.page.evaluate(() => document.activeElement?.ariaLabel ?? document.activeElement?.textContent);

async function setHidden(tab: Tab, hidden: boolean): Promise<void> {
  await tab.page.evaluate((value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, hidden);
}

export const shell: Steps = {
  async "the keyboard reaches pages, search, dialogs and the theme"(tab) {
    const { keyboard } = tab.page;
    await tab.go("/no-such-page");
    await tab.page.reload();
    await tab.see("no such page");
    await keyboard.press("Tab");
    assert.equal(await focused(tab), "Skip to content");
    await keyboard.press("Enter");
    await keyboard.press("Tab");
    assert.equal(await focused(tab), "Go to the overview");

    await keyboard.type("gt");
    await tab.see("5 topics");
    await keyboard.press("Tab");
    await keyboard.press("Enter");
    await tab.dialog.waitFor();
    await keyboard.press("Escape");
    await tab.dialog.waitFor({ state: "detached" });
    assert.equal(await focused(tab), "Create topic");
    await keyboard.press("?");
    await tab.see("Keyboard shortcuts", tab.dialog);
    await tab.screenshot("help");
    await tab.click("Close");
    await keyboard.type("t/gt");
    await tab.see("No topic matches");

    await tab.page.reload();
    await tab.page.locator("html[data-theme=dark]").waitFor();
    await tab.click("Switch the theme");
    await tab.page.locator("html[data-theme=light]").waitFor();
  },

  async "a long name does not widen the page"(tab) {
    await tab.go(`/topics/${LONG_TOPIC}?tab=records`);
    await tab.see("No records");
    await tab.screenshot("long-name");
  },

  async "a hidden tab stops polling"(tab) {
    await setHidden(tab, true);
    let requests = 0;
    tab.page.on("request", (request) => {
      if (request.url().endsWith("/v1/cores")) requests++;
    });
    await tab.go("/cores");
    await tab.see("1 min ago");
    await tab.page.waitForTimeout(1500);
    assert.equal(requests, 1);
    await Promise.all([tab.page.waitForRequest("**/v1/cores"), setHidden(tab, false)]);
  },

  async "a page that waits shows no other page's data"(tab) {
    await tab.go("/topics?search=orders");
    await tab.see(/^1 topic$/);
    await tab.page.route(/search=payments/, () => {});
    await tab.go("/topics?search=payments");
    await tab.page.getByRole("status", { name: "Loading" }).waitFor();
    assert.equal(await tab.rows("Topics").count(), 0);
    await tab.go("/groups");
    await tab.page.unroute(/search=payments/);
  },

  async "a caller behind a proxy is offered no records or changes, and told why"(tab) {
    await tab.page.setExtraHTTPHeaders({ "X-Forwarded-Proto": "http" });
    await tab.go("/topics/orders?tab=records");
    await tab.page.reload();
    await tab.see("ringmain.console.allow.remote");
    await tab.see("Records are not available");
    assert.ok(await tab.page.getByRole("button", { name: "Delete topic" }).isDisabled());
    await tab.screenshot("restricted");
    await tab.page.setExtraHTTPHeaders({});
    await tab.page.reload();
  },
};

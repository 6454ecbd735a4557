import assert from "node:assert/strict";
import { type Browser, chromium, type Locator, type Page } from "playwright-core";
import { eventually } from "./processes";

export interface Options {
  screenshots?: string;
  assets?: string;
}

const DESKTOP = { width: 1360, height: 900 };
const PHONE = { width: 400, height: 800 };

export function launch(): Promise<Browser> {
  return chromium.launch({
    executablePath: process.env.CHROMIUM,
    args: [
      "--disable-gpu",
      "--disable-quic",
      "--disable-background-networking",
      "--disable-component-update",
      "--disable-sync",
    ],
  });
}

/** A browser tab on one node's console, which notes everything that a page must never do. */
export class Tab {
  private readonly faults: string[] = [];

  private constructor(
    readonly page: Page,
    readonly origin: string,
    private readonly options: Options,
  ) {}

  static async open(browser: Browser, origin: string, options: Options): Promise<Tab> {
    // The zone is not UTC, so that a confusion of the two shows.
    const page = await browser.newPage({
      viewport: DESKTOP,
      timezoneId: "Asia/Kolkata",
      reducedMotion: "reduce",
      // The certificate of the secured node is self-signed.
      ignoreHTTPSErrors: true,
    });
    page.setDefaultTimeout(30_000);
    const tab = new Tab(page, origin, options);
    const fault = (text: string) => void tab.faults.push(text);
    page.on("pageerror", (error) => fault(`page error: ${error.stack}`));
    page.on("dialog", (dialog) => {
      fault(`a script opened a dialog: ${dialog.message()}`);
      void dialog.dismiss();
    });
    page.on("console", (message) => {
      // The browser logs every status of 400 or more, which some steps provoke.
      const text = message.text();
      if (message.type() === "error" && !text.startsWith("Failed to load resource")) fault(`console: ${text}`);
    });
    page.on("request", (request) => {
      const url = request.url();
      // A data: URL is the browser's own icon in a date field.
      if (!url.startsWith(`${origin}/`) && !url.startsWith("data:")) fault(`outside request: ${url}`);
    });
    await page.addInitScript(() => {
      addEventListener("securitypolicyviolation", (event) =>
        console.error(`policy violation: ${event.violatedDirective}`),
      );
      new MutationObserver(() => {
        if (document.querySelector(".injected")) console.error("injected element");
      }).observe(document, { childList: true, subtree: true });
    });
    const { assets } = options;
    if (assets)
      await page.route("**/assets/app.*", (route) =>
        route.fulfill({ path: `${assets}/${route.request().url().split("/").at(-1)}` }),
      );
    return tab;
  }

  assertNoFaults(): void {
    assert.deepEqual(this.faults.splice(0), []);
  }

  async go(address: string): Promise<void> {
    await this.page.goto(`${this.origin}/#${address}`);
  }

  async api<T>(path: string): Promise<T> {
    const response = await this.page.request.get(this.origin + path);
    assert.equal(response.status(), 200, await response.text());
    return response.json();
  }

  get dialog(): Locator {
    return this.page.getByRole("dialog");
  }

  /** The fields and buttons of an open dialog hide those of the page. */
  private async scope(): Promise<Locator | Page> {
    return (await this.dialog.count()) > 0 ? this.dialog : this.page;
  }

  async click(name: string): Promise<void> {
    await (await this.scope()).getByRole("button", { name, exact: true }).click();
  }

  async follow(name: string): Promise<void> {
    await this.page.getByRole("link", { name, exact: true }).first().click();
  }

  async fill(label: string, value: string): Promise<void> {
    await (await this.scope()).getByLabel(label, { exact: true }).fill(value);
  }

  async select(label: string, option: string): Promise<void> {
    await (await this.scope()).getByLabel(label, { exact: true }).selectOption({ label: option });
  }

  see(text: string | RegExp, within: Locator | Page = this.page): Promise<void> {
    return within.getByText(text).first().waitFor();
  }

  rows(table: string): Locator {
    return this.page.locator(`table[aria-label="${table}"] > tbody > tr`);
  }

  /**
   * Checks that at a phone's width nothing is off the screen, scrolls sideways or is cut off at its side. If screenshots
   * were asked for, saves the page at that width, and at the desktop's in both themes.
   */
  async screenshot(name: string): Promise<void> {
    const save = async (suffix: string, fullPage: boolean) => {
      await this.page.waitForTimeout(150);
      await this.page.screenshot({ path: `${this.options.screenshots}/${name}-${suffix}.png`, fullPage });
    };
    await this.page.setViewportSize(PHONE);
    if (this.options.screenshots) await save("narrow", (await this.dialog.count()) === 0);
    // Charts follow the new width a moment later.
    await eventually(async () => assert.deepEqual(await this.page.evaluate(findOverflow), [], `${name} at 400 px`));
    await this.page.setViewportSize(DESKTOP);
    if (!this.options.screenshots) return;
    for (const colorScheme of ["dark", "light"] as const) {
      await this.page.emulateMedia({ colorScheme });
      await this.page.locator(`html[data-theme=${colorScheme}]`).waitFor({ state: "attached" });
      await save(colorScheme, false);
    }
  }
}

/** Runs in the page. */
function findOverflow(): string[] {
  const width = document.documentElement.clientWidth;
  const found = document.documentElement.scrollWidth > width ? ["the page"] : [];
  for (const element of document.querySelectorAll("body *:not(input, select, textarea, .visually-hidden, .chart *)")) {
    const { left, right } = element.getBoundingClientRect();
    const clips = getComputedStyle(element).overflowX !== "visible" && element.scrollWidth > element.clientWidth + 1;
    if (left < -1 || right > width + 1 || clips)
      found.push(`${element.localName}.${element.className}: ${element.textContent?.slice(0, 80)}`);
  }
  return found.slice(0, 5);
}

// A browser and a client for the console's tests. tests/tests/cluster/console/system.rs starts the cluster and passes the admin
// and plain ports of n1, and the process ID of n3. With WEIR_SCREENSHOTS=DIR, each view is also saved, wide and narrow.

import assert from "node:assert/strict";
import Redis from "ioredis";
import { launch } from "./browser.mjs";

export const [adminPort, plainPort, victim] = process.argv.slice(2).map(Number);
export const origin = `http://localhost:${adminPort}`;
export const screenshots = process.env.WEIR_SCREENSHOTS;
const WIDE = { width: 1360, height: 900 };
const NARROW = { width: 390, height: 800 };
export const HOSTILE = `<img src=x onerror="alert(1)">'&?#/%`;
export const BINARY = Buffer.from([0, 255, 254, 1]);

export const redis = new Redis({ port: plainPort, password: "secret" });
const browser = await launch();
export const page = await browser.newPage({ viewport: WIDE });
page.setDefaultTimeout(60_000);
const problems = [];
page.on("dialog", (dialog) => problems.push(`a script opened a dialog: ${dialog.message()}`));
page.on("pageerror", (error) => problems.push(error.stack));
page.on("console", (message) => message.text().includes("Content Security Policy") && problems.push(message.text()));
page.on("request", (request) => new URL(request.url()).origin === origin || problems.push(`loaded ${request.url()}`));

export const card = (name) => page.getByRole("region", { name, exact: true });
export const row = (name, hasText) => card(name).locator("tbody tr", { hasText });
export const click = (within, name) => within.getByRole("button", { name, exact: true }).click();
export const sees = (within, text) => within.getByText(text).first().waitFor();
export const tab = (name) => page.locator(".tabs").getByRole("link", { name: new RegExp(`^${name}`) });
export const dialog = page.getByRole("dialog");

/** Checks that the view fits both widths. */
export async function look(name) {
  for (const [size, viewport] of Object.entries({ narrow: NARROW, wide: WIDE })) {
    await page.setViewportSize(viewport);
    await page.waitForFunction(() => globalThis.document.documentElement.scrollWidth <= globalThis.innerWidth);
    if (screenshots) await page.screenshot({ path: `${screenshots}/${name}-${size}.png`, fullPage: !(await dialog.isVisible()) });
  }
}

export async function logIn(user, password) {
  await page.getByLabel("User").fill(user);
  await page.getByLabel("Password").fill(password);
  await click(page, "Log in");
}

/** Carries out the action behind `button`, with `inputs` by name, and saves the preview as `view`. */
export async function perform(within, button, verb, result, inputs, view) {
  await click(within, button);
  for (const [name, value] of Object.entries(inputs ?? {})) {
    const input = dialog.locator(`[name=${name}]`);
    await ((await input.evaluate(({ tagName }) => tagName)) === "SELECT" ? input.selectOption(value) : input.fill(value));
  }
  if (inputs) await click(dialog, "Preview");
  await dialog.getByRole("button", { name: verb, exact: true }).waitFor();
  if (view) await look(view);
  await click(dialog, verb);
  await dialog.locator(".notice.good", { hasText: result }).waitFor();
  await click(dialog, "Close");
}

export async function find(label, text) {
  await page.getByRole("searchbox", { name: label }).fill(text);
  await page.keyboard.press("Enter");
}

export async function run(seed, steps) {
  try {
    await seed();
    for (const [name, step] of Object.entries(steps)) {
      console.log(name);
      await step();
      assert.deepEqual(problems, []);
    }
  } catch (error) {
    console.error(problems, await page.locator("body").innerText());
    throw error;
  } finally {
    redis.disconnect();
    await browser.close();
  }
}

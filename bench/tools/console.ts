import type { Browser, Page } from "playwright-core";
import type { Cluster } from "../cluster.ts";
import { spread } from "./spread.ts";
import type { Loads } from "./warm-loads.ts";

const WATCHERS = 10;
const PAGES = ["ring", "nodes", "repair", "metrics"];

/** Until verdict and ring are drawn, with an empty cache. */
export async function openingTime({ adminUrls }: Cluster, browser: Browser, rounds: number): Promise<void> {
  const times: number[] = [];
  for (let round = 0; round < rounds; round++) {
    const page = await browser.newPage();
    await page.goto(adminUrls[0]!, { waitUntil: "commit" });
    times.push(
      await page.evaluate<number>(`new Promise(function look(done) {
        const isThere = document.querySelector(".part") !== null;
        requestAnimationFrame(() => (isThere ? done(performance.now()) : look(done)));
      })`),
    );
    await page.close();
  }
  console.log(`the console opens in ${spread(times)} ms`);
}

/** The same cluster in turns, with and without watchers. A hidden page asks nothing. */
export async function watchingCost(
  { adminUrls }: Cluster,
  browser: Browser,
  { rounds, turn }: Loads,
): Promise<void> {
  const pages: Page[] = [];
  let asked = 0;
  const count = (): void => void asked++;
  for (let i = 0; i < WATCHERS; i++) {
    const page = await browser.newPage();
    await page.goto(`${adminUrls[0]}/console/#${PAGES[i % PAGES.length]}`);
    pages.push(page.on("response", count));
  }
  for (const phase of ["get", "put"] as const) {
    const [alone, watched] = [true, false].map((isHidden) => ({ isHidden, cpuUs: [] as number[], asked: 0 }));
    for (let round = 0; round < rounds; round++)
      for (const side of round % 2 === 0 ? [alone!, watched!] : [watched!, alone!]) {
        const hide = `void Object.defineProperty(document, "hidden", { value: ${side.isHidden}, configurable: true })`;
        await Promise.all(pages.map((page) => page.evaluate(hide)));
        asked = 0;
        side.cpuUs.push((await turn(phase)).cpuUs);
        side.asked += asked;
      }
    const ratios = watched!.cpuUs.map((cpuUs, round) => cpuUs / alone!.cpuUs[round]!);
    console.log(
      `${phase}: CPU ${spread(alone!.cpuUs)} µs alone, ${spread(watched!.cpuUs)} µs watched, ratio ${spread(ratios, 2)}; ` +
        `the browsers got ${alone!.asked} and ${watched!.asked} answers`,
    );
  }
}

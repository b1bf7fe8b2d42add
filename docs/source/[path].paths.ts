/** A VitePress dynamic route that publishes the files outside docs/ that pages link to. */
import { sourcePageName, sourcePages } from "../.vitepress/links.ts";

export default {
  paths: () =>
    [...sourcePages()].map(([path, content]) => ({ params: { path: sourcePageName(path) }, content })),
};

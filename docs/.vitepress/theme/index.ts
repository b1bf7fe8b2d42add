import type { Theme } from "vitepress";
import DefaultTheme from "vitepress/theme";
import { h } from "vue";
import consoleDark from "../../pictures/console-dark.png";
import consoleLight from "../../pictures/console-light.png";
import MermaidDiagram from "./MermaidDiagram.vue";
import "./style.css";

const alt = "The web console";

export default {
  extends: DefaultTheme,
  Layout: () =>
    h(DefaultTheme.Layout, null, {
      "home-hero-image": () => [
        h("img", { class: "console light-only", src: consoleLight, alt }),
        h("img", { class: "console dark-only", src: consoleDark, alt }),
      ],
    }),
  enhanceApp({ app }) {
    app.component("MermaidDiagram", MermaidDiagram);
  },
} satisfies Theme;

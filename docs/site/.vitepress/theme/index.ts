import { type Theme, useData } from "vitepress";
import DefaultTheme from "vitepress/theme";
import { defineComponent, h, onMounted, ref, watchEffect } from "vue";
import "./style.css";

/** Renders a Mermaid diagram in the browser. Mermaid is large, so only pages with a diagram load it. */
const Diagram = defineComponent({
  props: { source: { type: String, required: true } },
  setup(props) {
    const { isDark } = useData();
    const svg = ref("");

    onMounted(() =>
      watchEffect(async () => {
        const theme = isDark.value ? "dark" : "neutral";
        const { default: mermaid } = await import("mermaid");
        mermaid.initialize({ startOnLoad: false, theme });
        svg.value = (await mermaid.render(`diagram-${Math.random().toString(36).slice(2)}`, props.source)).svg;
      }),
    );

    return () => h("figure", { innerHTML: svg.value });
  },
});

export default {
  extends: DefaultTheme,
  enhanceApp: ({ app }) => {
    app.component("Diagram", Diagram);
  },
} satisfies Theme;

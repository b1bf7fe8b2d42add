<script setup lang="ts">
import { useData } from "vitepress";
import { onMounted, ref, useId, watch } from "vue";

const { source } = defineProps<{ source: string }>();
const { isDark } = useData();
const id = useId();
const svg = ref("");

async function render(): Promise<void> {
  const { default: mermaid } = await import("mermaid");
  // Mermaid sizes its boxes by measuring the text.
  await document.fonts.ready;
  mermaid.initialize({
    startOnLoad: false,
    theme: isDark.value ? "dark" : "neutral",
    fontFamily: getComputedStyle(document.body).fontFamily,
  });
  svg.value = (await mermaid.render(`diagram-${id}-${isDark.value}`, source)).svg;
}

onMounted(() => watch([isDark, () => source], render, { immediate: true }));
</script>

<template>
  <div class="diagram" v-html="svg" />
</template>

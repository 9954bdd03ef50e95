// The site is built from the repository's Markdown files as they are, so that they also read well on GitHub.

import { readFileSync } from "node:fs";
import { posix } from "node:path";
import { fileURLToPath } from "node:url";
import { slug } from "github-slugger";
import { type DefaultTheme, defineConfig, type MarkdownRenderer, type Plugin } from "vitepress";
import { miniSearch } from "./search.ts";

const repository = "https://github.com/waxwing-mq/waxwing";
const root = fileURLToPath(new URL("../../..", import.meta.url));

/** Builds the navigation from docs/README.md: a section for each heading, with the link that starts each table row. */
function sidebar(): DefaultTheme.SidebarItem[] {
  const sections = readFileSync(`${root}/docs/README.md`, "utf8").split(/^## /m).slice(1);

  return sections.map((section, index) => ({
    text: section.slice(0, section.indexOf("\n")),
    collapsed: index > 0,
    items: Array.from(section.matchAll(/^\| \[(.+?)\]\((.+?)\)/gm), ([, text, target]) => ({
      text,
      link: posix.join("/docs", target).replace(/^\/README\.md$/, "/"),
    })),
  }));
}

/** Points links to source files at the repository, because the site contains only the pages. */
function linkSourceFiles(markdown: MarkdownRenderer): void {
  markdown.core.ruler.push("source-links", ({ tokens, env }) => {
    for (const link of tokens.flatMap((token) => token.children ?? [])) {
      const target = link.type === "link_open" ? link.attrGet("href") : null;
      if (target === null || /^(\w+:|#)/.test(target)) continue;

      const path = posix.join(posix.dirname(env.relativePath ?? ""), target);
      if (!/\.md(#|$)/.test(path)) {
        link.attrSet("href", `${repository}/blob/main/${path}`);
      } else if (path.startsWith("README.md")) {
        link.attrSet("href", path.replace("README.md", "/"));
      }
    }
  });
}

/** Leaves diagrams to the theme, and keeps Vue from interpreting `{{ }}` in inline code. */
function renderCode(markdown: MarkdownRenderer): void {
  const { rules } = markdown.renderer;
  const { escapeHtml } = markdown.utils;
  const fence = rules.fence;

  rules.fence = (tokens, index, ...rest) => {
    if (tokens[index].info !== "mermaid") return fence?.(tokens, index, ...rest) ?? "";
    return `<Diagram source="${escapeHtml(tokens[index].content)}" />`;
  };
  rules.code_inline = (tokens, index) => `<code v-pre>${escapeHtml(tokens[index].content)}</code>`;
}

/** The pages are compiled to Vue modules, but are outside this package, and so cannot find its node_modules. */
const resolveVueHere: Plugin = {
  name: "resolve-vue-here",
  resolveId(id, importer, options) {
    const isFromPage = /^vue(\/|$)/.test(id) && importer?.includes(".md");
    return isFromPage ? this.resolve(id, fileURLToPath(import.meta.url), options) : null;
  },
};

export default defineConfig({
  title: "Waxwing",
  description: "A replicated message broker for pub/sub and work queues, secured by mutual TLS",
  srcDir: root,
  srcExclude: ["bin/**", "dist/**", "**/testdata/**", "**/target/**"],
  outDir: `${root}/bin/site`,
  cacheDir: `${root}/bin/site-cache`,
  rewrites: { "README.md": "index.md" },
  markdown: {
    anchor: { slugify: (heading) => slug(heading) }, // The same anchors as on GitHub.
    attrs: { disable: true }, // It would consume text in braces, such as the labels of a metric.
    config: (markdown) => markdown.use(linkSourceFiles).use(renderCode),
  },
  vite: {
    plugins: [resolveVueHere],
    build: { chunkSizeWarningLimit: 2000 },
  },
  themeConfig: {
    sidebar: sidebar(),
    outline: [2, 3],
    search: { provider: "local", options: { miniSearch, detailedView: true } },
    socialLinks: [{ icon: "github", link: repository }],
  },
});

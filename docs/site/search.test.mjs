// questions.tsv lists questions that people asked about other brokers, in their terms, with the thread of each.
// The pages that answer them are model-labelled.

import assert from "node:assert/strict";
import { globSync, readFileSync } from "node:fs";
import { test } from "node:test";
import MiniSearch from "minisearch";
import { miniSearch } from "./.vitepress/search.ts";

test("the first three hits answer at least nine in ten questions", async (t) => {
  const [indexFile] = globSync(`${import.meta.dirname}/../../bin/site/assets/chunks/@localSearchIndexroot.*.js`);
  const index = MiniSearch.loadJSON((await import(indexFile)).default, {
    fields: ["title", "titles", "text"],
    searchOptions: miniSearch.searchOptions,
    ...miniSearch.options,
  });

  const rows = readFileSync(`${import.meta.dirname}/questions.tsv`, "utf8")
    .trim()
    .split("\n")
    .slice(1);
  const misses = [];
  for (const row of rows) {
    const [question, answers] = row.split("\t");
    const hits = index.search(question).slice(0, 3);
    const isAnswer = (hit) => answers.split(" ").some((answer) => hit.id.replace(".html", "").includes(answer));
    if (!hits.some(isAnswer)) misses.push(`${question}: ${hits.map((hit) => hit.id).join(" ")}`);
  }

  t.diagnostic([`${rows.length - misses.length} of ${rows.length} answered`, ...misses].join("\n"));
  assert.ok(rows.length >= 30 && misses.length <= rows.length / 10);
});

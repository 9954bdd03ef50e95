// VitePress copies the source text of these functions into the pages, so they can refer to nothing outside themselves.

/** Normalizes a word of a page or a query, so that a question in other brokers' terms finds the page. */
function processTerm(term: string): string | null {
  const word = term.toLowerCase();
  const stopWords =
    "a about all an and any are as at be by can could do does for from get have how i if in is it my of on or " +
    "possible should support supported that the there this to use using way we what when which why with you";
  if (stopWords.split(" ").includes(word)) return null;

  const synonyms: Record<string, string> = {
    cert: "certificate",
    certs: "certificate",
    k8s: "kubernetes",
    message: "record",
    messages: "record",
    revocation: "revoke",
    ssl: "tls",
  };
  const canonical = Object.hasOwn(synonyms, word) ? synonyms[word] : word;

  // Without its suffix, "rotation" also matches "rotate" and "rotating".
  return canonical.replace(/(?<=.{3})(?:ions?|ing|ed|es|e|(?<!s)s)$/, "");
}

/** Ranks guides above the reference, and that above the pages for contributors and the long lists. */
function boostDocument(id: string): number {
  if (/internals|test\/|ARCHITECTURE|CONTRIBUTING|PROTOCOL|CHANGELOG|frames|commands|docs\/README/.test(id)) return 0.4;
  return /reference\/|limitations/.test(id) ? 0.7 : 1;
}

/** The MiniSearch settings of the site's search box. */
export const miniSearch = {
  options: { processTerm },
  searchOptions: {
    boost: { title: 4, text: 2, titles: 1 },
    boostDocument,
    prefix: (term: string): boolean => term.length > 3,
    fuzzy: (term: string): number => (term.length > 5 ? 1 : 0),
  },
};

// Ranks ENTRIES (search_index.py) with BM25. `Stemmer` is from Sphinx's language_data.js.
"use strict";

const RESULTS_MAX = 30;
const EXCERPT_WORDS = 36;
// What to do ranks above how it works, and above what has changed.
const PAGE_WEIGHTS = [
  [/^docs\/runbook/, 1.4],
  [/^(docs\/internals|docs\/reference\/benchmarks|ARCHITECTURE|CHANGELOG|CONTRIBUTING)/, 0.4],
];
// Unlike in Sphinx's list, "no", "not" and "down" are significant.
const FILLERS = new Set("a an are do how i is my of the to".split(" "));

const stemmer = new Stemmer();
const stems = new Map();

function terms(text) {
  const lower = text.toLowerCase().replace(/\bpostgres\b/g, "postgresql");
  // An option counts twice: "force" finds --force, and "--force" prefers it to the verb.
  const words = [...(lower.match(/[a-z0-9]+/g) ?? []), ...(lower.match(/--[a-z]+/g) ?? [])];
  return words.filter((word) => !FILLERS.has(word)).map((word) => {
    if (!stems.has(word)) stems.set(word, stemmer.stemWord(word));
    return stems.get(word);
  });
}

const index = ENTRIES.map((entry) => ({
  entry,
  path: terms(entry.path),
  title: terms(entry.title),
  text: terms(entry.text),
  weight: (PAGE_WEIGHTS.find(([page]) => page.test(entry.url))?.[1] ?? 1) * (entry.isRow ? 0.8 : 1),
}));
const vocabulary = [...stems];

// A term that the manual does not contain is taken as the beginning of a word.
function complete(term) {
  if (vocabulary.some(([, stem]) => stem === term)) return term;
  return vocabulary.find(([word]) => word.startsWith(term))?.[1] ?? term;
}

function frequency(item, term) {
  const count = (field) => field.filter((other) => other === term).length;
  const inText = count(item.text) / (0.6 + item.text.length / 250);
  return inText + 4 * count(item.title) + 0.5 * count(item.path);
}

function phraseBonus(item, wanted) {
  const hasPhrase = (field) => ` ${field.join(" ")} `.includes(` ${wanted.join(" ")} `);
  if (hasPhrase(item.title)) return 1.4 + wanted.length / new Set(item.title).size;
  const shareInTitle = wanted.filter((term) => item.title.includes(term)).length / wanted.length;
  return (hasPhrase(item.text) ? 1.3 : 1) + (item.entry.isRow ? 0 : shareInTitle ** 2);
}

// An entry need not have every term: a pasted message includes names and numbers of one cluster.
function search(wanted) {
  const hits = new Map();
  for (const term of new Set(wanted)) {
    const found = index.map((item) => [item, frequency(item, term)]).filter(([, n]) => n > 0);
    const rarity = Math.log(1 + index.length / found.length);
    for (const [item, n] of found) {
      const { sum, matched } = hits.get(item) ?? { sum: 0, matched: 0 };
      hits.set(item, { sum: sum + (rarity * n) / (n + 1.2), matched: matched + 1 });
    }
  }
  return [...hits]
    .map(([item, hit]) => [item, hit.sum * hit.matched * item.weight * phraseBonus(item, wanted)])
    .sort((a, b) => b[1] - a[1])
    .map(([item]) => item.entry);
}

function element(tag, ...children) {
  const node = document.createElement(tag);
  node.append(...children);
  return node;
}

// Returns the first passage with the most search terms.
function excerpt(text, wanted) {
  const words = text.split(" ");
  const matches = words.map((word) => terms(word).filter((term) => wanted.includes(term)));
  const counts = words.map((_, at) => new Set(matches.slice(at, at + EXCERPT_WORDS - 8).flat()).size);
  const start = counts.indexOf(Math.max(...counts));
  const end = start + EXCERPT_WORDS;
  const shown = words
    .slice(start, end)
    .flatMap((word, at) => [matches[start + at].length ? element("mark", word) : word, " "]);
  return element("p", start ? "… " : "", ...shown, end < words.length ? "…" : "");
}

function result(entry, wanted) {
  const link = element("a", entry.title || entry.path);
  link.href = entry.url;
  return element("li", element("small", entry.path), link, excerpt(entry.text, wanted));
}

function show(query) {
  const wanted = terms(query).map(complete);
  const results = search(wanted).slice(0, RESULTS_MAX).map((entry) => result(entry, wanted));
  document.getElementById("results").replaceChildren(...results);
  document.getElementById("summary").textContent = query && !results.length ? "No results." : "";
}

const input = document.getElementById("query");
input.value = new URLSearchParams(location.search).get("q") ?? "";
input.addEventListener("input", () => {
  show(input.value);
  history.replaceState(null, "", `?${new URLSearchParams({ q: input.value })}`);
});
show(input.value);

// Returns what is wrong with the page that is open.
(() => {
  const problems = new Set();
  const luminance = colour => colour.match(/[\d.]+/g).slice(0, 3).map(c => c / 255)
    .map(c => c <= 0.04045 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4)
    .reduce((sum, c, i) => sum + c * [0.2126, 0.7152, 0.0722][i], 0.05);
  const background = e => {
    const colour = getComputedStyle(e).backgroundColor;
    return colour.startsWith("rgba") ? background(e.parentElement) : colour;
  };
  for (const e of document.querySelectorAll("body *")) {
    if (!e.checkVisibility()) continue;
    const name = `${e.localName}.${e.getAttribute("class")}`;
    if (e.matches("input, select, textarea") && !e.labels.length && !e.ariaLabel) problems.add(`${name} has no label`);
    if (e.matches("a") && /^\/|:/.test(e.getAttribute("href"))) problems.add(`${e.href} is not relative`);
    if (![...e.childNodes].some(n => n.nodeValue?.trim())) continue;
    const ratio = luminance(getComputedStyle(e).color) / luminance(background(e));
    if (Math.max(ratio, 1 / ratio) < 4.5) problems.add(`${name} has too little contrast`);
  }
  if (document.documentElement.scrollWidth > innerWidth) problems.add("the page scrolls sideways");
  if (document.getElementById("attack")) problems.add("a record has become HTML");
  return [...problems];
})()

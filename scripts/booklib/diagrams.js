// Draws a page's Mermaid blocks in the site's theme. Mermaid is large, so other pages do not load it.
/* global document, MutationObserver */

(() => {
  const DARK_THEMES = ["ayu", "coal", "navy"];
  const blocks = [...document.querySelectorAll("pre:has(> code.language-mermaid)")];
  const diagrams = blocks.map((element) => ({ element, source: element.querySelector("code")?.textContent ?? "" }));
  let drawnTheme = "";

  async function draw() {
    const isDark = DARK_THEMES.some((name) => document.documentElement.classList.contains(name));
    const theme = isDark ? "dark" : "neutral";
    if (theme === drawnTheme) return;
    const isFirst = drawnTheme === "";
    drawnTheme = theme;
    for (const diagram of diagrams) {
      const element = document.createElement("div");
      element.className = "diagram";
      element.textContent = diagram.source;
      diagram.element.replaceWith(element);
      diagram.element = element;
    }
    const mermaid = Reflect.get(globalThis, "mermaid");
    // Mermaid measures its labels, so the font must be there first.
    await document.fonts.ready;
    mermaid.initialize({
      startOnLoad: false,
      theme,
      fontFamily: "Open Sans",
      themeVariables: { fontSize: "14px" },
    });
    await mermaid.run({ querySelector: ".diagram" });
    // The diagrams have moved the heading that the URL names.
    if (isFirst) document.querySelector(":target")?.scrollIntoView();
  }

  if (diagrams.length === 0) return;
  const script = document.createElement("script");
  script.src = new URL("mermaid.min.js", /** @type {HTMLScriptElement} */ (document.currentScript).src).href;
  script.addEventListener("load", () => {
    let drawing = draw();
    const observer = new MutationObserver(() => (drawing = drawing.then(draw, draw)));
    observer.observe(document.documentElement, { attributeFilter: ["class"] });
  });
  document.head.append(script);
})();

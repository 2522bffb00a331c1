// Renders the page's Mermaid diagrams in the reader's colour scheme.
window.mermaid.initialize({
  startOnLoad: true,
  theme: matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'neutral',
  look: 'classic',
  fontFamily: 'system-ui, sans-serif',
  flowchart: { wrappingWidth: 300 },
  sequence: { mirrorActors: false, actorMargin: 24, diagramMarginX: 8 },
});

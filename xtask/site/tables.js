// Shows a table that is wider than the page as a list of its rows, with a label in each cell.
// A table of figures scrolls instead, because its columns are there to be compared.
"use strict";

function fitTables() {
  for (const table of document.querySelectorAll(".table-wrapper table")) {
    const headings = [...table.querySelectorAll("th")];
    if (headings.some((heading) => heading.style.textAlign === "right")) continue;
    for (const cell of table.querySelectorAll("td")) {
      const label = headings[cell.cellIndex]?.textContent;
      if (label) cell.dataset.label = label;
    }
    table.classList.remove("stacked");
    table.classList.toggle("stacked", table.offsetWidth > table.parentElement.clientWidth);
  }
}

{
  // A phone also reports a resize when it hides its address bar, so only the width counts.
  let fittedWidth = innerWidth;
  addEventListener("resize", () => {
    if (innerWidth !== fittedWidth) fitTables();
    fittedWidth = innerWidth;
  });
  fitTables();
  document.fonts.ready.then(fitTables);
}

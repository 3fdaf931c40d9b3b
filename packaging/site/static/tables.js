// Labels each cell with its column, so that manual.css can stack the cells on a phone.
"use strict";

for (const table of document.querySelectorAll("table.docutils")) {
  const columns = [...table.rows[0].cells].map((cell) => cell.textContent.trim());
  for (const cell of table.querySelectorAll("td")) {
    if (columns[cell.cellIndex]) cell.dataset.column = columns[cell.cellIndex];
  }
  table.classList.add("labelled");
}

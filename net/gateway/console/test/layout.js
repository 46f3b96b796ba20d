// Checks of the layout that the tours share.

/**
 * Describes the tables that are wider than their place, so that their last columns are out of view.
 * @param {import("playwright-core").Page} page
 */
export const cutOffTables = (page) => page.locator(".scroll").evaluateAll((areas) => areas
  .filter((area) => area.scrollWidth > area.clientWidth)
  .map((area) => {
    const columns = [...area.querySelectorAll("th")].map((th) => th.textContent).join(", ");
    return `the table of ${columns} needs ${area.scrollWidth} pixels and has ${area.clientWidth}`;
  }));

// Lists search results from the known issues and the configuration reference after all others. These pages mention almost
// every term, so they would outrank the pages that explain it, and mdBook has no setting for the weight of a page.
(() => {
    const LAST = ["known-issues.html", "CONFIG.html"];
    const isLast = (result) => LAST.includes(window.search.doc_urls[result.ref].split("#")[0]);
    const search = elasticlunr.Index.prototype.search;
    elasticlunr.Index.prototype.search = function (query, options) {
        // The sort is stable, so both groups stay in the order of their scores.
        return search.call(this, query, options).sort((a, b) => isLast(a) - isLast(b));
    };
})();

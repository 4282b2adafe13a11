// search.js SITE QUERY...: prints the first results of each query, as the search box of the built manual would list them.
// It runs the site's own scripts, and makes the same calls as mdBook's searcher.js.
const fs = require("node:fs");
const path = require("node:path");
const vm = require("node:vm");

const RESULTS = 5;
const [site, ...queries] = process.argv.slice(2);

const browser = vm.createContext({ search: {}, console });
vm.runInContext("window = this", browser);

// Runs a script of the site. mdBook appends a hash of the contents to each file's name.
function load(directory, name) {
    const file = fs.readdirSync(path.join(site, directory)).find((file) => file.startsWith(`${name}-`));
    vm.runInContext(fs.readFileSync(path.join(site, directory, file), "utf8"), browser);
}

load(".", "elasticlunr");
load("theme", "ranking");
load(".", "searchindex");

const { index, doc_urls, search_options } = browser.search;
const loaded = browser.elasticlunr.Index.load(index);
for (const query of queries) {
    console.log(query);
    for (const { ref, score, doc } of loaded.search(query, search_options).slice(0, RESULTS)) {
        console.log(`  ${doc_urls[ref]}  ${score.toFixed(2)}  ${doc.breadcrumbs}`);
    }
}

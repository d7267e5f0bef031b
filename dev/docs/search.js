// Normalizes search queries. hooks.py appends this file to the theme's search worker.
//
// The theme turns every word into a prefix query, including stop words that the index omits. The
// "a" in "create a database" would therefore match "add", "anti-affinity" and "awareness".
{
  const search = lunr.Index.prototype.search;
  const removePunctuation = (term) => term.replace(/(?<=\w)(['’]s|\?)(?=\*?$)/, "");
  const isSignificant = (term) => lunr.stopWordFilter(term.replace(/^\+|\*$/g, ""));
  // A short word such as "up" must not match "upgrade".
  const matchShortWordExactly = (term) => term.replace(/^(\w{1,2})\*$/, "$1");

  lunr.Index.prototype.search = function (query) {
    const terms = query.toLowerCase().split(/\s+/).map(removePunctuation);
    const significant = terms.filter(isSignificant).map(matchShortWordExactly);
    // A single word stays a prefix query, because the user may still be typing it.
    const normalized = terms.length > 1 && significant.length > 0 ? significant : terms;
    return search.call(this, normalized.join(" "));
  };
}

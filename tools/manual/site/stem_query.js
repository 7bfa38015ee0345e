// The theme stems its index but not its queries, so "retries" would not find "retri". This runs first in its search worker.
addEventListener("message", ({ data: message }) => {
  const QUERY = 2;
  if (message.type !== QUERY) return;
  const words = message.data.toLowerCase().match(/\w+/g) ?? [];
  message.data = words.filter(lunr.stopWordFilter).map((word) => lunr.stemmer(new lunr.Token(word))).join(" ");
});

export default {
  printWidth: 130,
  arrowParens: "avoid",
  // htm drops the whitespace around line breaks, so reformatting an html`` template would change the page's text.
  embeddedLanguageFormatting: "off",
};

import js from "@eslint/js";
import globals from "globals";
import prettier from "./prettier.config.js";

export default [
  js.configs.recommended,
  {
    rules: {
      eqeqeq: ["error", "smart"],
      // Prettier doesn't wrap templates, strings or comments.
      "max-len": ["error", prettier.printWidth],
      "no-var": "error",
      "prefer-const": "error",
    },
  },
  { files: ["crates/**/*.js"], languageOptions: { globals: globals.browser } },
  { files: ["{tests,tools}/**/*.js"], languageOptions: { globals: globals.nodeBuiltin } },
];

// For the page's script. The type checker finds undefined names, and knows the browser's.
import js from "@eslint/js";

export default [js.configs.recommended, { rules: { "no-undef": "off" } }];

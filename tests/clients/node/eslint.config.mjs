import js from "@eslint/js";
import globals from "globals";

// ops/lint-scripts selects the files, including scripts without an extension.
export default [js.configs.recommended, { files: [() => true], languageOptions: { globals: globals.node } }];

// `npm run lint` runs ESLint in the repository's root, so that it reaches the files outside of this
// folder.

import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import typescript from "typescript-eslint";

const tsconfigRootDir = import.meta.dirname;
/** The test runner awaits these itself. */
const TESTS = { from: "package", package: "node:test", name: ["test", "describe"] };

export default defineConfig(
  { ignores: ["typescript/build", "typescript/dist"] },
  js.configs.recommended,
  { rules: { eqeqeq: "error" } },
  {
    ignores: ["**/generated/**"],
    rules: { "max-len": ["error", 100], "max-lines-per-function": ["error", 70] },
  },
  {
    files: ["**/*.ts", "**/*.mts"],
    extends: [typescript.configs.recommendedTypeChecked],
    languageOptions: { parserOptions: { project: "tsconfig.json", tsconfigRootDir } },
    rules: {
      "@typescript-eslint/no-floating-promises": ["error", { allowForKnownSafeCalls: [TESTS] }],
    },
  },
);

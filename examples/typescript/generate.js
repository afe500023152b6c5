// Generates src/generated from the schemas, and works around the faults of capnp-es's generator.
// PINION_SCHEMAS names the folder of the schemas, if it is not that of this repository.
import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { compileAll } from "capnp-es/compiler";

const SCHEMAS = process.env.PINION_SCHEMAS ?? "../../capnp/schema";
const NAMES = ["admin", "common", "link", "pinion", "raw", "txn", "watch"];
const OUT = "src/generated";

mkdirSync(OUT, { recursive: true });
for (const name of NAMES) {
  // The generator confuses `Error` of common.capnp with that of txn.capnp, so rename the first.
  // The name of a struct is not part of a message.
  const error = name === "common" ? /\bError\b/g : /(?<=\bCommon\.)Error\b/g;
  const schema = readFileSync(`${SCHEMAS}/${name}.capnp`, "utf8");
  writeFileSync(`${OUT}/${name}.capnp`, schema.replace(error, "StoreError"));
}
// The generator exceeds its own traversal limit if it gets all schemas at once.
for (const name of NAMES) {
  const options = ["--no-standard-import", `-I${SCHEMAS}/include`, `--src-prefix=${OUT}`, "-o-"];
  const command = ["compile", ...options, `${OUT}/${name}.capnp`];
  const request = execFileSync("capnp", command, { maxBuffer: 64 << 20 });
  const { files } = await compileAll(request, { ts: true });
  writeFileSync(`${OUT}/${name}.ts`, repairImports(files.get(`${name}.ts`)));
}

// Removes the imports of names that the file declares or has imported before. The generator also
// copies the results of a method from other files, without importing their `StoreError`.
function repairImports(code) {
  const known = new Set(code.match(/(?<=^export class )\S+/gm));
  const complete = `import { StoreError } from "./common.js";\n${code}`;
  return complete.replace(/^import \{ (.*) \} from (.*)\n/gm, (_, list, source) => {
    const names = list.split(", ").filter((name) => !known.has(name));
    names.forEach((name) => known.add(name));
    return names.length > 0 ? `import { ${names.join(", ")} } from ${source}\n` : "";
  });
}

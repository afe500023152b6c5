/** The forms in which the generated codec describes structs and methods. */

import type { StructReader } from "./reader";
import type { Init, Layout } from "./writer";

export interface Codec<T> extends Layout<Init<T>> {
  readonly read: (reader: StructReader) => T;
}

export interface Method<Params, Results> {
  /** As in the schema, such as "Raw". */
  readonly interfaceName: string;
  readonly interfaceId: bigint;
  readonly number: number;
  readonly params: Layout<Params>;
  readonly read: (reader: StructReader) => Results;
}

// Prints Zod's schemas of a model, a wider one and a narrower one, for each kind of change and each target.
const z = require("zod");

const changes = [
  [z.number().positive(), z.number().nonnegative(), z.number().gt(1)],
  [z.number().lte(9), z.number().lt(10), z.number().lt(9)],
  [z.int(), z.number(), z.boolean()].map((last) => z.tuple([z.string(), last])),
];
const schemas = (target) => changes.map((change) => change.map((value) => z.toJSONSchema(z.object({ value }), { target })));
console.log(JSON.stringify(["openapi-3.0", "draft-4", "draft-7", "draft-2020-12"].flatMap(schemas)));

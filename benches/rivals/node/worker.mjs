// node worker.mjs LIBRARY CONCURRENCY [PREFETCH|auto]

const { work } = await import(`./${process.argv[2]}.mjs`);
await work(...process.argv.slice(3).map((text) => (text === "auto" ? text : Number(text))));

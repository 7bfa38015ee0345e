// node worker.mjs LIBRARY CONCURRENCY [PREFETCH]

const { work } = await import(`./${process.argv[2]}.mjs`);
await work(...process.argv.slice(3).map(Number));

/** The program of the link's thread: tools/build.js makes it of link/main.ts. */
export declare const source: string;

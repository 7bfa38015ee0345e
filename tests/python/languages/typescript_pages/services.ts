/** The outside world of docs/typescript/steps-and-batches.md. */

export const calls: string[] = [];

export const charge = (_order: number, _key: string) => calls.push("charge");
export const refundIfCharged = (_order: number, _key: string) => calls.push("refund");
export const remind = (_about: string) => calls.push("remind");
export const isReady = async (_document: string) => calls.push("poll") > 1;
export const listPages = async (site: string) => [1, 2, 3].map((n) => `${site}${n}`);
export const download = async (url: string) => url;

export function ship(order: number, _key: string): void {
  calls.push("ship");
  if (order === 13) throw new Error("out of stock");
}

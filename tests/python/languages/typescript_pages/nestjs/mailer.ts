import { once } from "node:events";
import { Injectable } from "@nestjs/common";
import { Client, defineTask } from "corndogs-client";
import { currentJob } from "corndogs-client/worker";

/** Finishes its mail only during the shutdown. */
@Injectable()
export class Mailer {
  constructor(private readonly corndogs: Client) {}

  async send(to: string) {
    console.log("mailer: sending to", to);
    await once(currentJob()!.stopping, "abort");
    await this.corndogs.submit(defineTask("audit"));
    console.log("mailer: sent");
  }

  onModuleDestroy() {
    console.log("mailer: closed");
  }
}

// Validates openapi.json, and generates the client's types from it.
import { writeFileSync } from "node:fs";
import SwaggerParser from "@apidevtools/swagger-parser";
import openapiTS, { astToString } from "openapi-typescript";

await SwaggerParser.validate("openapi.json");
writeFileSync("corndogs.d.ts", astToString(await openapiTS(new URL("openapi.json", import.meta.url))));

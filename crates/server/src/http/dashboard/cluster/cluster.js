// The cluster's page, and the summary of its nodes.
import { call, downloadBackup, usePolled } from "../core/api.js";
import { ActionButton, ErrorBanner, Table } from "../core/components.js";
import { ago, count, micros, number, shortTime, size } from "../core/format.js";
import { html } from "../core/html.js";

/** Whether the cluster has a leader and every node is healthy. */
export const isHealthy = ({ leader, nodes = [], isRestartSafe }) => number(leader) > 0 && nodes.every(node => node.role !== "unreachable" && !node.refusesWrites)
  && (isRestartSafe || nodes.filter(node => node.role !== "learner").length < 3);

/** Whether most voters are reachable and have a leader. Otherwise, reads do not complete. */
export function hasQuorum({ leader, nodes = [] }) {
  const voters = nodes.filter(node => node.role !== "learner");
  return number(leader) > 0 && 2 * voters.filter(node => node.role !== "unreachable").length > voters.length;
}

const describeRole = node => `${node.isEmpty ? "empty" : node.role}${number(node.unreachableSince) ? ` since ${shortTime(node.unreachableSince)}` : ""}`;

export function Nodes({ status }) {
  const nodes = status.nodes ?? [];
  return html`<ul class="nodes" aria-label="Nodes">${nodes.map(node => html`
      <li class=${node.role === "unreachable" || node.refusesWrites || node.lagReason ? "away" : ""}><b>Node ${node.id}</b> ${describeRole(node)}${node.role !== "unreachable" && `${node.role === "leader" ? "" : ` · lag ${count(node.lag)}`} · ${size(node.diskBytes)}`}</li>`)}</ul>
    ${status.outlook && (isHealthy(status) ? html`<p class="soft">${status.outlook}</p>` : html`<p class="bar" role="alert">${status.outlook}</p>`)}
    ${nodes.filter(node => node.refusesWrites).map(node => html`<p class="bar">Node ${node.id} is rejecting writes: ${node.refusesWrites}</p>`)}`;
}

function Backup({ last = {} }) {
  return html`${number(last.time) ? `${ago(last.time)}, ${size(last.bytes)}, ${last.place}, by ${last.caller || last.address}` : "None recorded"}
    ${number(last.failures) > 0 && html` <span class="hot">${count(last.failures)} failed since then: ${last.lastFailure}</span>`}`;
}

export function Cluster({ may }) {
  const status = usePolled(() => call("Status"), []);
  const { nodes = [], leader, clusterId, clusterVersion, changes = [], lastBackup, clockTrouble } = status.data ?? {};
  const lead = id => () => call("Change", { transferLeader: id });
  return html`<h2>Cluster</h2><${ErrorBanner} error=${status.error} />${status.data && html`<${Nodes} status=${status.data} />`}
    <dl class="facts card"><dt>Cluster ID</dt><dd>${clusterId}</dd><dt>Cluster version</dt><dd>${clusterVersion}</dd><dt>Last backup</dt><dd>${status.data ? html`<${Backup} last=${lastBackup} />` : "–"} <${ActionButton} disabled=${!may("admin")} run=${downloadBackup} done=${status.again}>Download backup</${ActionButton}></dd>
      ${clockTrouble && html`<dt>Clocks</dt><dd class="hot">${clockTrouble}</dd>`}${changes.map(change => html`<dt>In progress</dt><dd>${change}</dd>`)}</dl>
    <${Table} label="Nodes" titles=${["#Node", "Role", "Address", "Version", "#Lag", "#Log index", "#Snapshot index", "#Disk used", "#Disk free", "#Sync p50 / p99", "Accepts writes", ""]}>${nodes.map(node => html`<tr key=${node.id}>
      <td class="n">${node.id}</td><td class=${node.role === "unreachable" ? "hot" : ""}>${describeRole(node)}</td><td>${node.address}</td><td>${node.version}</td><td class="n">${node.lag === undefined ? "–" : count(node.lag)}</td><td class="n">${count(node.lastLogIndex)}</td><td class="n">${count(node.snapshotIndex)}</td><td class="n">${size(node.diskBytes)}</td>
      <td class="n">${number(node.diskTotalBytes) ? size(node.diskFreeBytes) : "–"}</td><td class="n">${micros(node.syncP50Us)} / ${micros(node.syncP99Us)}</td>
      <td class=${node.refusesWrites ? "text" : ""}>${node.refusesWrites || (node.role === "unreachable" ? "–" : "yes")}</td>
      <td>${node.role === "follower" && html`<${ActionButton} disabled=${!may("admin")} run=${lead(node.id)} ask=${async () => `Transfer leadership from node ${leader} to node ${node.id}?`} done=${status.again}>Make leader</${ActionButton}>`}</td></tr>`)}</${Table}>`;
}

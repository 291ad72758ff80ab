// @ts-check
// Draws /ui/state and /ui/usage. Text from the cluster goes into the page as text, never as markup.

/**
 * @typedef {{revision: number, behind: number, bytes: number, quota: number}} Data
 * @typedef {{name: string, role: string, problems: string[], data?: Data}} Member
 * @typedef {{address: string, host: string, readiness: string, silentSeconds: number}} FrontEnd
 * @typedef {{owner: string, name: string, secondsLeft: number, isDue: boolean}} Certificate
 * @typedef {{name: string, lagMs: number, isConnected: boolean, isBehind: boolean}} Backup
 * @typedef {{count: number, failed: number, seconds: number, buckets: Record<string, number>}} Requests
 * @typedef {{name: string, objects: number, bytes: number}} Kind
 * @typedef {{client: string, cause: string, delayed: number, rejected: number, secondsAgo: number}} Throttled
 * @typedef {{controller: string, key: string, cause: string, failures: number, seconds: number}} StuckObject
 * @typedef {{term: number, leader: string, cause: string, secondsAgo: number}} Election
 * @typedef {{requests: number, failures: number, cpuSeconds: number, sentBytes: number, writtenBytes: number,
 *   openWatches: number, codes?: Record<string, number>}} Cost
 * @typedef {{isProblem: boolean, summary: string, details: string[]}} Finding
 * @typedef {{user: string, userAgent: string, cost: Cost, byRequest: {verb: string, resource: string}[]}} Client
 * @typedef {{frontEnds: string[], windowSeconds: number, clients: Client[]}} Top
 * @typedef {{version: string, address: string, storeAvailable: boolean, members: Member[], frontEnds: FrontEnd[],
 *   faultTolerance: number, certificates: Certificate[], requests: Record<string, Requests>, kinds: Kind[],
 *   uncached: string[], throttled: Throttled[], backups: Backup[], problems?: string[], findings?: Finding[],
 *   elections?: Election[], top?: Top | null, controllersLeader: string | null, stuckObjects: StuckObject[],
 *   at: number}} State
 * @typedef {Kind & {historyBytes: number, writesPerMinute: number | null}} Share
 * @typedef {{resources: Share[], namespaces: Share[], problem?: string}} Usage
 * @typedef {{cells: string[], tone?: string}} Row
 */

const REFRESH_MS = 3000;
const USAGE_REFRESH_MS = 20000;
const TIMEOUT_MS = 10000;
const WINDOW_MS = 60000;
const ELECTIONS_SHOWN = 5;
const DAY_SECONDS = 86400;
/** @type {Requests} */
const NONE = { count: 0, failed: 0, seconds: 0, buckets: {} };

/** @type {State[]} */
let earlier = [];

/** @type {(selector: string) => Element} */
const find = (selector) => /** @type {Element} */ (document.querySelector(selector));
/** @type {(tag: string, textContent: string) => HTMLElement} */
const element = (tag, textContent) => Object.assign(document.createElement(tag), { textContent });
/** @type {(value: number) => string} */
const number = (value) => value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 1 : 0 });
/** @type {(seconds: number) => string} */
const duration = (seconds) => (seconds < 1 ? `${number(seconds * 1000)} ms` : `${number(seconds)} s`);

/** @type {(bytes: number) => string} */
function size(bytes) {
  const power = Math.min(3, Math.floor(Math.log10(bytes || 1) / 3));
  return `${number(bytes / 1000 ** power)} ${["B", "kB", "MB", "GB"][power]}`;
}

/** @type {(selector: string, rows: Row[]) => void} */
function fill(selector, rows) {
  find(selector).replaceChildren(...rows.map(({ cells, tone }) => {
    const row = Object.assign(document.createElement("tr"), { className: tone ?? "" });
    row.append(...cells.map((cell) => Object.assign(element("td", cell), { title: cell })));
    return row;
  }));
}

/** @type {(member: Member) => Row} */
function memberRow({ name, role, problems, data }) {
  const figures = data
    ? [number(data.revision), number(data.behind), size(data.bytes), `${number(100 * data.bytes / data.quota)} %`]
    : ["", "", "", ""];
  return { cells: [name, role, ...figures], tone: problems.length ? "bad" : role === "leader" ? "good" : "" };
}

/** @type {(frontEnd: FrontEnd) => Row} */
function frontEndRow({ address, host, readiness, silentSeconds }) {
  const tone = readiness === "ready" ? "good" : readiness.startsWith("not ") ? "bad" : "";
  return { cells: [host, address, readiness, `${number(silentSeconds)} s ago`], tone };
}

/** @type {(members: number) => string} */
const tolerance = (members) => `${members || "no"} more ${members === 1 ? "member" : "members"} may fail`;

/** @type {(certificate: Certificate) => string} */
function expiry({ owner, name, secondsLeft }) {
  const days = Math.floor(secondsLeft / DAY_SECONDS);
  const when = days > 1 ? `expires in ${number(days)} days` : "expires within 2 days";
  return `${owner}: the ${name} certificate ${secondsLeft < 0 ? "has expired" : when}`;
}

/** @type {(backup: Backup) => string} */
const backupLag = ({ name, lagMs, isConnected }) =>
  `Backup ${name} is ${duration(lagMs / 1000)} behind${isConnected ? "" : ", and not connected"}`;

/** @type {(verb: string, now: Requests, before: Requests, seconds: number) => Row} */
function requestRow(verb, now, before, seconds) {
  const count = now.count - before.count;
  const failed = now.failed - before.failed;
  const enough = Object.keys(now.buckets).filter((le) => now.buckets[le] - (before.buckets[le] ?? 0) >= 0.99 * count);
  const p99 = Math.min(...enough.map(Number).filter(Number.isFinite));
  const latencies = count
    ? [duration((now.seconds - before.seconds) / count), p99 < Infinity ? `≤ ${duration(p99)}` : "> 60 s"]
    : ["–", "–"];
  const rate = seconds ? number(count / seconds) : "–";
  return { cells: [verb, number(count), rate, ...latencies, number(failed)], tone: failed ? "bad" : "" };
}

/** @type {(state: State) => void} */
function drawRequests(state) {
  // Counters reset at a restart, and a load balancer may have switched to another front-end.
  earlier = earlier.filter((old) => state.at - old.at < WINDOW_MS && old.address === state.address &&
    Object.entries(old.requests).every(([verb, { count }]) => count <= state.requests[verb]?.count));
  const first = earlier.at(0);
  const seconds = first ? (state.at - first.at) / 1000 : 0;
  earlier.push(state);
  find("#period").textContent = first ? `last ${Math.round(seconds)} s` : "since its start";
  fill("#requests", Object.entries(state.requests)
    .map(([verb, now]) => requestRow(verb, now, first?.requests[verb] ?? NONE, seconds)));
}

/** @type {(finding: Finding) => HTMLElement} */
function findingItem({ summary, details }) {
  const item = document.createElement("li");
  item.append(Object.assign(element("div", summary), { className: "summary" }));
  item.append(...details.map((detail) => element("p", detail)));
  return item;
}

/** @type {(verdict: string, findings: Finding[]) => void} */
function showVerdict(verdict, findings) {
  document.title = `kuorum: ${verdict}`;
  Object.assign(find("#verdict"), { textContent: verdict, className: verdict === "Healthy" ? "good" : "bad" });
  find("#problems").replaceChildren(...findings.filter(({ isProblem }) => isProblem).map(findingItem));
  find("#notes").replaceChildren(...findings.filter(({ isProblem }) => !isProblem).map(findingItem));
}

/** @type {(summary: string, ...details: string[]) => Finding} */
const problem = (summary, ...details) => ({ isProblem: true, summary, details });

/** @type {(state: State) => Finding[]} */
function findingsOf({ findings, problems = [] }) {
  // Behind a load balancer, the state may come from release 0.6.0, which has only summaries.
  return findings ?? problems.map((summary) => problem(summary));
}

/** @type {(cost: Cost) => string} */
function commonestCodesFirst({ codes = {} }) {
  const byCount = Object.entries(codes).sort(([, a], [, b]) => b - a);
  return byCount.map(([code, count]) => `${code} (${number(count)})`).join(", ");
}

/** @type {(client: Client, seconds: number) => Row} */
function clientRow({ user, userAgent, cost, byRequest: [{ verb, resource }] }, seconds) {
  const millicores = `${number(1000 * cost.cpuSeconds / Math.max(seconds, 1))}m`;
  const requests = [number(cost.requests), number(cost.failures), commonestCodesFirst(cost)];
  const traffic = [size(cost.sentBytes), size(cost.writtenBytes), number(cost.openWatches)];
  const action = verb === "(others)" ? "" : `${verb} ${resource}`;
  return { cells: [user, userAgent, action, millicores, ...requests, ...traffic] };
}

/** @type {(top: Top | null | undefined) => void} */
function drawClients(top) {
  const count = top?.frontEnds.length;
  find("#top").textContent = top
    ? `last ${Math.round(top.windowSeconds)} s, on ${count} ${count === 1 ? "front-end" : "front-ends"}`
    : "only for those who may get /debug/clients";
  fill("#clients", top?.clients.map((client) => clientRow(client, top.windowSeconds)) ?? []);
}

/** @type {(election: Election) => Row} */
const electionRow = ({ term, leader, cause, secondsAgo }) =>
  ({ cells: [number(term), leader, cause, secondsAgo < 120 ? `${secondsAgo} s ago` : `${number(Math.floor(secondsAgo / 60))} min ago`] });

/** @type {(state: State) => void} */
function draw(state) {
  const findings = findingsOf(state);
  const verdict = findings.some(({ isProblem }) => isProblem) ? "Needs attention" : "Healthy";
  showVerdict(state.storeAvailable ? verdict : "No quorum", findings);
  drawClients(state.top);
  fill("#elections", (state.elections ?? []).slice(0, ELECTIONS_SHOWN).map(electionRow));
  find("#server").textContent = `${state.address} · ${state.version}`;
  fill("#members", state.members.map(memberRow));
  find("#tolerance").textContent = state.storeAvailable && state.members.length ? tolerance(state.faultTolerance) : "";
  fill("#front-ends", state.frontEnds.map(frontEndRow));
  find("#backups").textContent = state.backups.map(backupLag).join(" · ") || "No continuous backup is running";
  const first = state.certificates.at(0);
  find("#certificates").textContent = first ? `Next expiry · ${expiry(first)}` : "";
  fill("#kinds", state.kinds.map(({ name, objects, bytes }) => ({ cells: [name, number(objects), size(bytes)] })));
  find("#uncached").textContent = state.uncached.length ? `served from the store: ${state.uncached.join(", ")}` : "";
  fill("#throttled", state.throttled.map(({ client, cause, delayed, rejected, secondsAgo }) =>
    ({ cells: [client, cause, number(delayed), number(rejected), `${secondsAgo} s ago`] })));
  find("#leader").textContent = state.controllersLeader ? `the leader is ${state.controllersLeader}` : "";
  fill("#stuck", state.stuckObjects.map(({ controller, key, cause, failures, seconds }) =>
    ({ cells: [key, controller, cause, number(failures), `${number(seconds)} s`] })));
  drawRequests(state);
}

/** @type {() => Promise<void>} */
async function refresh() {
  try {
    const response = await fetch("state", { signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (!response.ok) throw new Error(`status ${response.status}`);
    draw({ ...await response.json(), at: performance.now() });
    Object.assign(find("main"), { className: "", hidden: false });
  } catch (error) {
    showVerdict("No response", [problem("The front-end does not respond.", `${error}`, "Any values below are stale.")]);
    find("main").className = "stale";
  }
  setTimeout(refresh, REFRESH_MS);
}

/** @type {(share: Share) => Row} */
function usageRow({ name, objects, bytes, historyBytes, writesPerMinute }) {
  const rate = writesPerMinute === null ? "–" : number(writesPerMinute);
  return { cells: [name, number(objects), size(bytes), size(historyBytes), rate] };
}

/** @type {() => Promise<void>} */
async function refreshUsage() {
  try {
    const response = await fetch("usage");
    if (!response.ok) throw new Error(`status ${response.status}`);
    /** @type {Usage} */
    const { resources, namespaces, problem } = await response.json();
    fill("#resources", resources.map(usageRow));
    fill("#namespaces", namespaces.map(usageRow));
    find("#usage-problem").textContent = problem ?? "";
  } catch {
    find("#usage-problem").textContent = "stale";
  }
  setTimeout(refreshUsage, USAGE_REFRESH_MS);
}

refresh();
refreshUsage();

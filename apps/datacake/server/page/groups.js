// This view lists the Raft groups with their leaders, and the acceptors of the registers.
import { getJson, request } from "./api.js";
import { openForm } from "./dialog.js";
import { fill, h, patch } from "./dom.js";
import { count, plural, sentence } from "./format.js";
import { cluster, watchCluster } from "./monitor.js";
import { session } from "./session.js";
import { badge, button, card, empty, failure, labelled, notice, select, table, toast } from "./widgets.js";

const SHOWN_MAX = 200;

function statusOf(group) {
  const errors = group.replicas.filter(replica => replica.error);
  return [
    group.leader === 0 ? badge("No leader", "critical") : group.healthy ? badge("Healthy", "ok")
      : badge("Degraded", "warning"),
    group.lacks_voters && h("p.muted", "The group has too few voters."),
    errors.map(replica => h("p.muted", sentence(`Node ${replica.id}: ${replica.why}`))),
  ];
}

function memberBadge({ id, voter, reachable, lag }) {
  const notes = [!voter && "learner", !reachable && "unreachable", reachable && lag > 0 && `lag ${count(lag)}`];
  return badge([`Node ${id}`, ...notes.filter(note => note)].join(" · "), reachable ? "neutral" : "critical");
}

async function transferLeadership(group) {
  const candidates = group.members.filter(member => member.voter && member.reachable && member.id !== group.leader);
  const leader = select({ name: "leader" },
    [...candidates.map(({ id }) => [id, `Node ${id}`]), [0, "Automatic balancing"]]);
  const isDone = await openForm({
    title: `Transfer the leadership of ${group.name}?`, action: "Transfer",
    content: [h("p", "Commands pause briefly during the transfer."), labelled("Preferred leader", leader)],
    submit: () => request("POST", "groups/transfer",
      { body: JSON.stringify({ group: group.name, leader: Number(leader.value) }) }),
  });
  if (isDone) toast("The preferred leader was changed.");
}

const COLUMNS = [
  ["Group", group => h("strong", group.name)],
  ["Status", statusOf],
  ["Leader", group => group.leader === 0 ? "–" : `Node ${group.leader}`],
  ["Term", group => count(group.term)],
  ["Commit index", group => count(Math.max(0, ...group.replicas.map(replica => replica.commit_index)))],
  ["Members", group => h("div.chips", group.members.toSorted((a, b) => a.id - b.id).map(memberBadge))],
  ["", group => session.admin && group.leader !== 0 && group.members.length > 1 &&
    button("Transfer", () => transferLeadership(group), { label: `Transfer the leadership of ${group.name}` })],
];

function groupList({ nodes, groups }) {
  const silent = nodes.filter(node => node.error).map(node => node.id);
  return [
    h("div", silent.length > 0 && notice("warning", `These nodes did not report their groups: ${silent.join(", ")}.`)),
    groups.length === 0 ? empty("No groups", "A Redis database in mode consistent runs in a Raft group.")
      : table(COLUMNS, groups.toSorted((a, b) => a.healthy - b.healthy).slice(0, SHOWN_MAX)),
    groups.length > SHOWN_MAX &&
      h("p.muted", `${plural(groups.length - SHOWN_MAX, "more group")} not shown. Run datacake groups to list all.`),
  ];
}

function acceptorBadge({ id, alive, lost, joining, leaving }) {
  const note = lost ? " · lost" : !alive ? " · down" : joining ? " · joining" : leaving ? " · leaving" : "";
  return badge(`Node ${id}${note}`, alive && !lost ? "neutral" : "critical");
}

const acceptorCard = ({ ready, why, acceptors }) =>
  card("Voters", ready ? badge("Available", "ok") : badge("Unavailable", "critical"),
    h("p.muted", ready || !why ? "These nodes store the registers, locks and strong keys." : sentence(why)),
    h("div.chips", acceptors.map(acceptorBadge)));

export function showGroups(root, { signal }) {
  const groups = h("div.stack"), acceptors = h("div");
  let isLoading = false;
  root.classList.add("live");
  fill(root, card("Raft groups", null, groups), acceptors);
  watchCluster(async () => {
    patch(acceptors, cluster.status?.registers && acceptorCard(cluster.status.registers));
    if (isLoading || cluster.isStale) return;
    isLoading = true;
    patch(groups, await getJson("groups", { timeoutMs: 10_000 }).then(groupList, failure));
    isLoading = false;
  }, signal);
}

// Follows the simulator's state, and gives it to the parts of the page.

import { showCommands } from "./composer.js";
import { byId, guild, make, redraw, things } from "./shared.js";
import { showStage } from "./stage.js";
import { showEntries } from "./transcript.js";

const RETRY_AFTER_MS = 1000;
// A reader who has scrolled up further than this is left there.
const NEAR_END_PX = 60;
const TEXT_CHANNELS = [0, 5];

function showLink(state, text) {
  document.body.dataset.link = state;
  redraw(byId("link-text"), text, () => [text]);
  byId("send").disabled = state !== "live";
  byId("input").placeholder = state === "live" ? "Message, or /" : text;
}

function showGuild() {
  const you = guild.members.find((it) => it.user.id === guild.owner_id);
  byId("guild").textContent = `you are @${you.user.username}`;
  const channels = [...things(["channels"], TEXT_CHANNELS), { value: guild.direct_id, label: "direct message" }];
  const before = byId("channel").value;
  redraw(byId("channel"), channels, () => channels.map(({ value, label }) => make("option", { value, selected: value === before }, label)));
}

function followNewest(scroller) {
  let [isFollowing, top] = [true, 0];
  scroller.onscroll = () => {
    const isAtEnd = scroller.scrollHeight - scroller.scrollTop - scroller.clientHeight < NEAR_END_PX;
    [isFollowing, top] = [isAtEnd || (isFollowing && scroller.scrollTop >= top), scroller.scrollTop];
  };
  const toEnd = () => scroller.scrollTo(0, scroller.scrollHeight);
  const observer = new ResizeObserver(() => isFollowing && toEnd());
  [scroller, byId("transcript")].forEach((it) => observer.observe(it));
  byId("composer").addEventListener("submit", toEnd);
}

async function followState() {
  for (let query = ""; ;) {
    const state = await fetch(`/simulator/chat/state${query}`).then((it) => it.ok && it.json()).catch(() => null);
    if (!state) {
      // The next answer may come from another run.
      query = "";
      showLink("stale", "Not running");
      await new Promise((resolve) => setTimeout(resolve, RETRY_AFTER_MS));
      continue;
    }
    Object.assign(guild, state.guild);
    if (state.guild) showGuild();
    if (state.guild && !state.awaits_bot) showLink("live", "Live");
    else showLink("reconnecting", "Waiting for the bot");
    showStage(state.stage ?? {});
    showCommands(state.commands);
    showEntries(state.entries, query === "");
    query = `?revision=${state.revision}`;
  }
}

followNewest(byId("scroller"));
followState();

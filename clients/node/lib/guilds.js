import { ApoloError } from "./errors.js";
import { count, only, snowflake, wrong } from "./options.js";

/** @import * as Api from "../index.js" */

/** Errors that are answers. */
const UNKNOWN = ["unknownGuild", "unknownMember", "unknownChannel"];

/** @param {{ id: string, member_count: number | null }} guild */
const listed = ({ id, member_count }) => ({ id, memberCount: member_count });

/** @param {Api.Snowflake} guild @param {Api.Snowflake} user */
const memberPath = (guild, user) => `/${snowflake("guild", guild)}/members/${snowflake("user", user)}`;

/** The routes below `/apolo/v1/guilds`. */
export class GuildQueries {
  #ask;

  /** @param {import("./connection.js").Connection["ask"]} ask */
  constructor(ask) {
    this.#ask = ask;
  }

  /** @param {Api.Snowflake} guild */
  async guild(guild) {
    return this.#get(`/${snowflake("guild", guild)}`);
  }

  /** @param {Iterable<Api.Snowflake>} guilds */
  async guildsAmong(guilds) {
    if (typeof guilds !== "object" || !guilds?.[Symbol.iterator]) throw wrong("guilds", "a list of ids", guilds);
    return (await this.#get(`?ids=${Array.from(guilds, (id) => snowflake("guild", id))}`)).guilds.map(listed);
  }

  /** @param {{ after?: Api.Snowflake | null, limit?: number }} [options] */
  async guilds(options) {
    const { after, limit } = only(options, ["after", "limit"]);
    const page = await this.#get(`?after=${snowflake("after", after ?? "0")}&limit=${count("limit", limit) ?? 200}`);
    const { guilds, next, total_guilds: totalGuilds, total_members: totalMembers } = page;
    return { guilds: guilds.map(listed), next, totalGuilds, totalMembers };
  }

  /** @param {Api.Snowflake} guild @param {Api.Snowflake} user */
  async member(guild, user) {
    return this.#get(memberPath(guild, user));
  }

  /** @param {Api.Snowflake} guild @param {Api.Snowflake} user @param {Api.Snowflake} [channel] */
  async permissions(guild, user, channel) {
    const query = channel === undefined ? "" : `?channel=${snowflake("channel", channel)}`;
    const answer = await this.#get(`${memberPath(guild, user)}/permissions${query}`);
    return answer && BigInt(answer.permissions);
  }

  /** @param {string} rest */
  async #get(rest) {
    try {
      return (await this.#ask({ type: "get", path: `/apolo/v1/guilds${rest}` }, { repeats: true })).data;
    } catch (error) {
      if (error instanceof ApoloError && UNKNOWN.includes(error.code)) return null;
      throw error;
    }
  }
}

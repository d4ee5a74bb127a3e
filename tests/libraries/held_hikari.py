"""A plain hikari bot with the commands of `held.mjs`."""

import os
from functools import partial

import hikari
from hikari import ResponseType

from held_habits import report, start_slowly

PRIVATE = hikari.MessageFlag.EPHEMERAL
bot = hikari.GatewayBot(os.environ["BOTS_OWN_TOKEN"], intents=hikari.Intents.GUILDS, banner=None)


def buttons(*names: str) -> hikari.api.MessageActionRowBuilder:
    row = bot.rest.build_message_action_row()
    for name in names:
        row.add_interactive_button(hikari.ButtonStyle.PRIMARY, name, label=name)
    return row


async def answer(name: str, it: hikari.CommandInteraction | hikari.ComponentInteraction) -> None:
    reply = partial(it.create_initial_response, ResponseType.MESSAGE_CREATE)
    update = partial(it.create_initial_response, ResponseType.MESSAGE_UPDATE)
    defer = partial(it.create_initial_response, ResponseType.DEFERRED_MESSAGE_CREATE)
    file = hikari.Bytes(b"abc", "a.txt")
    match name:
        case "public":
            await reply("hello")
        case "private":
            await reply("secret", flags=PRIVATE)
        case "later":
            await defer()
            await it.edit_initial_response("hello")
            await it.execute("secret", flags=PRIVATE)
        case "hidden":
            await defer(flags=PRIVATE)
            await it.execute("secret")
            await it.execute("hello")
        case "fetch":
            await reply("one")
            await it.edit_initial_response(f"{(await it.fetch_initial_response()).content} two")
        case "delete":
            await reply("gone")
            await it.delete_initial_response()
            await it.execute("hello")
        case "upload":
            await reply("hello", attachment=file)
        case "stash":
            await reply("secret", attachment=file, flags=PRIVATE)
        case "layout":
            await reply(component=hikari.impl.TextDisplayComponentBuilder(content="secret"), flags=PRIVATE)
        case "counter":
            await reply("0", component=buttons("count"))
        case "count":
            await update("1")
        case "form":
            row = bot.rest.build_modal_action_row().add_text_input("text", "Text")
            await it.create_modal_response("Form", "form", row)
        case "menu":
            await reply("menu", component=buttons("update", "whisper", "buy"))
        case "update":
            await update(f"updated {it.id}")
        case "whisper":
            await defer(flags=PRIVATE)
            await it.edit_initial_response("secret")
        case "buy":
            await reply("bought")


@bot.listen()
async def started(_: hikari.StartedEvent) -> None:
    report(f"ready {os.getpid()}")


@bot.listen()
async def used(event: hikari.InteractionCreateEvent) -> None:
    it = event.interaction
    report(f"began {it.id}")
    try:
        await answer(it.command_name if isinstance(it, hikari.CommandInteraction) else it.custom_id, it)
        report(f"finished {it.id}")
    except Exception as error:
        report(f"failed {it.id}: {error!r}")


start_slowly()
bot.run(enable_signal_handlers=False, check_for_updates=False)

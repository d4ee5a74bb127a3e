# Over compose.yaml: your discord.js, discord.py or other bot, in one container of its own.
#
#   export APP_IMAGE=my-bot:1.0.0 DISCORD_TOKEN="$(cat discord-token)"
#   docker compose -f compose.yaml -f compose.app.yaml up -d

services:
  app:
    image: ${APP_IMAGE:?set it to the image of your bot}
    environment:
      # Your bot must pass these addresses on to its library.
      DISCORD_API_URL: http://apolo:7420/api
      DISCORD_GATEWAY_URL: ws://apolo:7420
      DISCORD_TOKEN: ${DISCORD_TOKEN:?set it to the token that the nodes have}
    depends_on: [node-1, node-2, node-3]
    # The bot is then not process 1, so SIGTERM ends it even if it has no handler.
    init: true
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # Most libraries end if their first login fails, as it does before the cluster has formed.
    restart: unless-stopped
    logging:
      driver: json-file
      options: { max-size: 10m, max-file: "3" }

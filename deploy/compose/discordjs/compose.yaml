# One node and a discord.js bot, each in its own container on the project's network. Either may restart without the other.
#
#   DISCORD_TOKEN=… docker compose up --detach --build      # or put the token into a file .env beside this one
name: apolo-discordjs

x-container: &container
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # discord.js ends if its first login fails, as it does before the node is ready.
  restart: unless-stopped
  logging:
    driver: json-file
    options: { max-size: 10m, max-file: "3" }

services:
  apolo:
    <<: *container
    image: ${APOLO_IMAGE:-apolo:dev}
    build:
      context: ../../..
    command: [run]
    # The node's name, which would otherwise change with each new container.
    hostname: apolo
    environment:
      DISCORD_TOKEN: &token ${DISCORD_TOKEN:?set it to the token of your bot}
      # Must include the bot's intents. Without it, all that are not privileged.
      DISCORD_INTENTS: ${DISCORD_INTENTS:-}
      # For the published port.
      APOLO_HTTP_ADDR: 0.0.0.0:3000
      # For the containers of this project. Do not publish the port: it is not encrypted.
      APOLO_GATEWAY_ADDR: "[::]:7420"
    volumes: ["apolo:/var/lib/apolo"]
    # The dashboard.
    ports: ["127.0.0.1:3000:3000"]
    stop_grace_period: 90s

  bot:
    <<: *container
    build: .
    environment:
      DISCORD_TOKEN: *token
      DISCORD_API_URL: http://apolo:7420/api
    depends_on: [apolo]
    # The bot is then not process 1, so SIGTERM ends it even if it has no handler.
    init: true
    tmpfs: [/tmp]

volumes:
  apolo:

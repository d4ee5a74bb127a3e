# One machine of three: your bot's own image with apolo in it. Use the same file on each, with .env and ca beside it.
name: bot

services:
  bot:
    build:
      context: .
      args:
        BOT_IMAGE: ${BOT_IMAGE:-my-bot}
        BOT_USER: ${BOT_USER:-1000:1000}
    # On a single machine: [run, --, npm, start]. If the bot keeps nothing on its machine, add --bot-moves always.
    command: [join, node-1, node-2, node-3, --expect, "3", --ca-dir, /etc/apolo/ca, --, npm, start]
    # The node has its machine's name and addresses, and the other nodes reach it on UDP 7400. Port 3000 stays on
    # the machine's loopback.
    network_mode: host
    env_file: .env
    environment:
      # A new name gets a trial, and `apolo status` says whether the update may go on.
      APOLO_BOT_RELEASE: ${BOT_RELEASE:-${BOT_IMAGE:-my-bot}}
    volumes: ["apolo:/var/lib/apolo", "./ca:/etc/apolo/ca:ro"]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    # The bot and its node need more than Docker's default of 10 s. Raise this together with --stop-timeout.
    stop_grace_period: 90s
    # Also after a reboot.
    restart: unless-stopped
    logging:
      driver: json-file
      options: { max-size: 10m, max-file: "3" }

volumes:
  apolo:

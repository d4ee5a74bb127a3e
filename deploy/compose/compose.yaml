# Three nodes of one bot on one machine, Prometheus and Grafana. deploy/README.md says how to start it.
#
# One machine is one point of failure: this survives the death of a node, not of the machine.
name: apolo

x-node: &node
  image: ${APOLO_IMAGE:-apolo:dev}
  build:
    context: ../..
  # All else comes from the environment, so that a bot's own image, which takes no arguments, is set up by the same.
  command: [join]
  environment: &environment
    APOLO_PEERS: node-1,node-2,node-3
    APOLO_EXPECT: "3"
    APOLO_CA_DIR: /etc/apolo/ca
    # For Prometheus and the published ports.
    APOLO_HTTP_ADDR: 0.0.0.0:3000
    # For the containers of this project. Do not publish the port: it is not encrypted.
    APOLO_GATEWAY_ADDR: "[::]:7420"
    # `bot` holds events until your bot connects (compose.app.yaml); `none` lets them pass.
    APOLO_WAIT_FOR: ${APOLO_WAIT_FOR:-bot}
    DISCORD_TOKEN_FILE: /run/secrets/discord_token
    DISCORD_INTENTS: ${DISCORD_INTENTS:-}
  # One name for all running nodes, so that the bot finds another one when its node is gone.
  networks:
    default:
      aliases: [apolo]
  secrets: [discord_token]
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # A node hands its shards over and ends in this time, and usually in a fraction of it.
  stop_grace_period: 90s
  # Also after the machine's restart. A node that was killed or stopped by hand stays down.
  restart: unless-stopped
  logging: &logging
    driver: json-file
    options: { max-size: 10m, max-file: "3" }

services:
  node-1:
    <<: *node
    hostname: node-1
    volumes: ["node-1:/var/lib/apolo", "ca:/etc/apolo:ro"]
    ports: ["127.0.0.1:13001:3000"]
  node-2:
    <<: *node
    hostname: node-2
    volumes: ["node-2:/var/lib/apolo", "ca:/etc/apolo:ro"]
    ports: ["127.0.0.1:13002:3000"]
  node-3:
    <<: *node
    hostname: node-3
    volumes: ["node-3:/var/lib/apolo", "ca:/etc/apolo:ro"]
    ports: ["127.0.0.1:13003:3000"]

  # Creates the certificate authority, once: `docker compose run --rm ca`.
  ca:
    image: ${APOLO_IMAGE:-apolo:dev}
    profiles: [setup]
    # The image's user owns the folder that this volume begins with.
    command: [ca, create, --ca-dir, /var/lib/apolo/ca]
    volumes: ["ca:/var/lib/apolo"]
    network_mode: none
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/rules.yml:/etc/prometheus/rules.yml:ro
      - prometheus:/prometheus
    ports: ["127.0.0.1:9090:9090"]
    restart: unless-stopped
    logging: *logging

  grafana:
    image: ${GRAFANA_IMAGE:-grafana/grafana:12.1.0}
    environment:
      # Anyone who can reach the port may read, but not change anything.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/apolo/grafana/apolo.json
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana/apolo.json:/etc/apolo/grafana/apolo.json:ro
      - grafana:/var/lib/grafana
    ports: ["127.0.0.1:13000:3000"]
    restart: unless-stopped
    logging: *logging

secrets:
  discord_token:
    file: ${DISCORD_TOKEN_FILE:-./discord-token}

volumes:
  ca:
  node-1:
  node-2:
  node-3:
  prometheus:
  grafana:

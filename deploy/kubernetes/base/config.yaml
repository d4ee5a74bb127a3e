# Every key is a setting of `apolo join --help`. Pods read it when they start: after a change, `kubectl rollout restart statefulset apolo-bot`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: apolo-config
  labels: { app: apolo-bot }
data:
  USERS_PER_SHARD: "100000"
  HEALTH_CHECK_INTERVAL: "30000"
  SHARD_TIMEOUT: "180000"
  # A soft target: beyond it /ready has a note and apolo_shards_over_target counts. No shard stays down for it.
  SHARDS_PER_POD: "64"
  # Every address of the pod, IPv4 and IPv6. Without IPv6 it is 0.0.0.0.
  APOLO_HTTP_ADDR: "[::]:3000"
  APOLO_QUIC_ADDR: "[::]:7400"
  APOLO_GATEWAY_ADDR: "[::]:7420"
  # The headless Service. Looked up in the pod's own namespace.
  APOLO_DISCOVER: dns:apolo-bot-peers
  # As many as the StatefulSet has replicas when the cluster forms, 5 at most. A cluster that exists does not look at it.
  APOLO_EXPECT: "3"
  APOLO_VOTERS: "3"
  APOLO_PROFILE: lan
  APOLO_LOG_FORMAT: json
  # Events wait until the bot has connected (components/app or consumer). A compiled-in bot is not affected.
  APOLO_WAIT_FOR: bot

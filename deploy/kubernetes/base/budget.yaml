# One node at a time may be evicted: two of three voters are a quorum, one is not.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: apolo-bot
  labels: { app: apolo-bot }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: apolo-bot }
  # Not AlwaysAllow: an unready node may still vote, and evicting all such nodes at once would end the quorum.
  unhealthyPodEvictionPolicy: IfHealthyBudget

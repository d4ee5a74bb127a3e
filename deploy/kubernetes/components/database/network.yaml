apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: apolo-bot-database
  labels: { app: apolo-bot }
spec:
  # The bot runs in the nodes' pods or in its own.
  podSelector:
    matchExpressions:
      - { key: app, operator: In, values: [apolo-bot, apolo-app] }
  policyTypes: [Egress]
  egress:
    - to:
        # In this namespace. One outside of Kubernetes is an ipBlock: { cidr: 10.0.0.7/32 }.
        - podSelector:
            matchLabels: { app: postgres }
      ports:
        - { port: 5432, protocol: TCP }

# By this name the nodes find each other. They form a cluster before any of them can be ready.
apiVersion: v1
kind: Service
metadata:
  name: apolo-bot-peers
  labels: { app: apolo-bot }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: apolo-bot }
  ports:
    - { name: quic, port: 7400, targetPort: quic, protocol: UDP }
---
# For people and tools: any ready node answers for the whole cluster. Reading needs no token, so it is not for the open
# internet; components/dashboard has an Ingress.
apiVersion: v1
kind: Service
metadata:
  name: apolo-bot-service
  labels: { app: apolo-bot }
spec:
  type: ClusterIP
  selector: { app: apolo-bot }
  ports:
    - { name: http, port: 3000, targetPort: http, protocol: TCP }
---
# The bot connects here instead of to Discord. Any ready node gives it any of its shards. The port is not encrypted, so
# it must stay inside the cluster.
apiVersion: v1
kind: Service
metadata:
  name: apolo-bot-gateway
  labels: { app: apolo-bot }
spec:
  type: ClusterIP
  selector: { app: apolo-bot }
  ports:
    - { name: gateway, port: 7420, targetPort: gateway, protocol: TCP }

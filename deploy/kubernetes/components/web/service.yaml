# A pod is ready whether or not it runs the bot. So every node accepts connections, and forwards them to the bot's pod.
apiVersion: v1
kind: Service
metadata:
  name: apolo-bot-web
  labels: { app: apolo-bot }
spec:
  type: ClusterIP
  selector: { app: apolo-bot }
  ports:
    - { name: web, port: 80, targetPort: web, protocol: TCP }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: apolo-bot-web
  labels: { app: apolo-bot }
spec:
  podSelector:
    matchLabels: { app: apolo-bot }
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { apolo-web-client: "true" }
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: ingress-nginx }
      ports:
        - { port: 7480, protocol: TCP }
    - from:
        - podSelector:
            matchLabels: { app: apolo-bot }
      ports:
        - { port: 3000, protocol: TCP }
  egress:
    - to:
        - podSelector:
            matchLabels: { app: apolo-bot }
      ports:
        - { port: 3000, protocol: TCP }

apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: apolo-bot
  labels: { app: apolo-bot }
spec:
  ingressClassName: nginx
  tls:
    - hosts: [apolo.example.org]
      secretName: apolo-dashboard-tls
  rules:
    - host: apolo.example.org
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: apolo-bot-service
                port: { name: http }
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: apolo-bot-dashboard
  labels: { app: apolo-bot }
spec:
  podSelector:
    matchLabels: { app: apolo-bot }
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: ingress-nginx }
      ports:
        - { port: 3000, protocol: TCP }
        # The same port under components/hosted.
        - { port: 7430, protocol: TCP }

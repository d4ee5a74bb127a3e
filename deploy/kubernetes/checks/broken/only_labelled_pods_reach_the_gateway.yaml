apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: apolo-bot
spec:
  ingress:
    - from: [{ podSelector: {} }]
      ports: [{ port: 7420, protocol: TCP }]

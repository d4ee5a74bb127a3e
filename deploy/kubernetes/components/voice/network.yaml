apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: apolo-bot-voice
  labels: { app: apolo-bot }
spec:
  # The bot runs in the nodes' pods or in its own.
  podSelector:
    matchExpressions:
      - { key: app, operator: In, values: [apolo-bot, apolo-app] }
  policyTypes: [Egress]
  egress:
    # Discord chooses the server and its ports for each call: a WebSocket that is often not on port 443, and UDP.
    - to:
        - ipBlock:
            cidr: 0.0.0.0/0
            except: [10.0.0.0/8, 100.64.0.0/10, 169.254.0.0/16, 172.16.0.0/12, 192.168.0.0/16]
        - ipBlock:
            cidr: ::/0
            except: [fc00::/7, fe80::/10]
      ports:
        - { port: 1024, endPort: 65535, protocol: TCP }
        - { port: 1024, endPort: 65535, protocol: UDP }

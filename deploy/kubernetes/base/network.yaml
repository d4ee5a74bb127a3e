# What is not named here is refused, also to a bot in the same pod: components/database lets it reach its database.
# Probes come from the pod's own machine, which network plugins let through.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: apolo-bot
  labels: { app: apolo-bot }
spec:
  podSelector:
    matchLabels: { app: apolo-bot }
  policyTypes: [Ingress, Egress]
  ingress:
    # Nodes among themselves, and nobody else.
    - from:
        - podSelector:
            matchLabels: { app: apolo-bot }
      ports:
        - { port: 7400, protocol: UDP }
    # Prometheus, and pods of this namespace that are labelled for it.
    - from:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: monitoring }
        - podSelector:
            matchLabels: { apolo-client: "true" }
      ports:
        - { port: 3000, protocol: TCP }
    # The bot. Only pods with this label, because a node forwards webhook requests to Discord without a token.
    - from:
        - podSelector:
            matchLabels: { apolo-gateway-client: "true" }
      ports:
        - { port: 7420, protocol: TCP }
  egress:
    - to:
        - podSelector:
            matchLabels: { app: apolo-bot }
      ports:
        - { port: 7400, protocol: UDP }
    - to:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: kube-system }
        # A DNS cache on the pod's own machine. Each installer chooses another link-local address for it.
        - ipBlock: { cidr: 169.254.0.0/16 }
      ports:
        - { port: 53, protocol: UDP }
        - { port: 53, protocol: TCP }
    # Discord. Its addresses are a content network's and change, so it is everything but private networks.
    - to:
        - ipBlock:
            cidr: 0.0.0.0/0
            except: [10.0.0.0/8, 100.64.0.0/10, 169.254.0.0/16, 172.16.0.0/12, 192.168.0.0/16]
        - ipBlock:
            cidr: ::/0
            except: [fc00::/7, fe80::/10]
      ports:
        - { port: 443, protocol: TCP }

# The bot accepts no connections, and reaches only the nodes, DNS and public HTTPS. components/voice and
# components/database open more.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: apolo-app
  labels: { app: apolo-app }
spec:
  podSelector:
    matchLabels: { app: apolo-app }
  policyTypes: [Ingress, Egress]
  egress:
    - to:
        - podSelector:
            matchLabels: { app: apolo-bot }
      ports:
        - { port: 7420, protocol: TCP }
    - to:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: kube-system }
        # A DNS cache on the pod's own machine. Each installer chooses another link-local address for it.
        - ipBlock: { cidr: 169.254.0.0/16 }
      ports:
        - { port: 53, protocol: UDP }
        - { port: 53, protocol: TCP }
    # Discord's attachments and other public APIs.
    - to:
        - ipBlock:
            cidr: 0.0.0.0/0
            except: [10.0.0.0/8, 100.64.0.0/10, 169.254.0.0/16, 172.16.0.0/12, 192.168.0.0/16]
        - ipBlock:
            cidr: ::/0
            except: [fc00::/7, fe80::/10]
      ports:
        - { port: 443, protocol: TCP }

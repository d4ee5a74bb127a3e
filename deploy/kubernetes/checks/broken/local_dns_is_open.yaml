apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: apolo-bot-database
spec:
  egress:
    - to:
        - ipBlock: { cidr: 169.254.0.0/16 }
      ports:
        - { port: 80, protocol: TCP }

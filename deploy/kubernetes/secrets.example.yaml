# What the pods mount. Empty values are refused at the start, before Discord is asked. Better than to fill this in and
# keep it: the README's `kubectl create secret`, or the tool that manages your secrets.
apiVersion: v1
kind: Secret
metadata:
  name: discord-secret
stringData:
  token: ""
---
# From `apolo ca create`. Anyone who has ca.key can join the cluster.
apiVersion: v1
kind: Secret
metadata:
  name: apolo-ca
stringData:
  ca.crt: ""
  ca.key: ""
---
# api-token is for changes over port 3000 (`--endpoint`), bot-token for the WebSocket API. Any long random text.
apiVersion: v1
kind: Secret
metadata:
  name: apolo-tokens
stringData:
  api-token: ""
  bot-token: ""

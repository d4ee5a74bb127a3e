apiVersion: apps/v1
kind: Deployment
metadata:
  name: apolo-app
spec:
  replicas: 3

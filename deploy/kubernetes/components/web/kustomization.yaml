# For components/hosted: the Service apolo-bot-web, which leads to port 3000 of the bot, wherever that runs. For another
# port, copy this folder and replace 3000 in it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - service.yaml
patches:
  - target: { kind: ConfigMap, name: apolo-config }
    patch: |
      - { op: add, path: /data/APOLO_WEB_FORWARD, value: "7480:3000" }
  - target: { kind: StatefulSet, name: apolo-bot }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/ports/-
        value: { name: web, containerPort: 7480, protocol: TCP }

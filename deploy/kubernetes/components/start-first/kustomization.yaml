# For components/hosted or components/app, and a bot whose two processes may run side by side for some seconds: in an
# update, the old one answers until the new one has its guilds.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: { kind: ConfigMap, name: apolo-config }
    patch: |
      - { op: add, path: /data/APOLO_DEPLOY, value: start-first }
  # Without a readiness probe, minReadySeconds is the time that the new process has to take over. The timers of both
  # processes run meanwhile, so it is short. If your bot can report that it has got READY, add a probe.
  - target: { kind: Deployment, name: apolo-app }
    patch: |
      - op: replace
        path: /spec/strategy
        value: { type: RollingUpdate, rollingUpdate: { maxSurge: 1, maxUnavailable: 0 } }
      - { op: add, path: /spec/minReadySeconds, value: 10 }

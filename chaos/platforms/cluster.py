"""A Kubernetes cluster: the control plane at the bridge, and a kubelet with containerd on each test machine."""

import json
import os
import secrets
from pathlib import Path

from machines import BRIDGE, Machine, address, pod_network
from shell import run, start, until

CONTEXT = "apolo-test"

CONTAINERD = """version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/pause:test"
restrict_oom_score_adj = true
disable_apparmor = true
cni.bin_dir = "/usr/lib/cni"
"""

KUBELET = f"""apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {{ anonymous: {{ enabled: true }}, webhook: {{ enabled: false }} }}
authorization: {{ mode: AlwaysAllow }}
featureGates: {{ KubeletInUserNamespace: true }}
cgroupsPerQOS: false
enforceNodeAllocatable: []
oomScoreAdj: 0
failSwapOn: false
localStorageCapacityIsolation: false
evictionHard: {{ memory.available: 1Mi }}
imageGCHighThresholdPercent: 100
clusterDNS: [{BRIDGE}]
clusterDomain: cluster.local
"""

STORAGE_CLASS = """apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: { name: local, annotations: { storageclass.kubernetes.io/is-default-class: "true" } }
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
"""

VOLUME = """---
apiVersion: v1
kind: PersistentVolume
metadata: { name: MACHINE-NUMBER }
spec:
  capacity: { storage: 4Gi }
  accessModes: [ReadWriteOnce]
  storageClassName: local
  local: { path: /var/lib/volumes/NUMBER }
  nodeAffinity:
    required:
      nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: In, values: [MACHINE] }] }]
"""


def create(machines: list[Machine], images: Path, work: Path) -> None:
    os.environ["KUBECONFIG"] = f"{work}/shared/kubeconfig"
    start_control_plane(work)
    storage = STORAGE_CLASS
    for machine in machines:
        addresses = {"type": "host-local", "subnet": pod_network(machine.number), "routes": [{"dst": "0.0.0.0/0"}]}
        network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
        machine.write("/etc/cni/net.d/pods.conflist", json.dumps(network))
        machine.write("/etc/containerd/config.toml", CONTAINERD)
        machine.write("/etc/kubelet.yaml", KUBELET)
        machine.run("mkdir -p /var/lib/volumes/{0..3}")
        storage += "".join(VOLUME.replace("MACHINE", machine.name).replace("NUMBER", str(it)) for it in range(4))
        start_kubelet(machine)
        machine.run(f"ctr -n k8s.io images import {images}")
    run("kubectl create -f -", storage)
    until("all machines are ready", lambda: run("kubectl get nodes").count(" Ready ") == len(machines), 90)


def start_control_plane(work: Path) -> None:
    token, config = secrets.token_hex(), os.environ["KUBECONFIG"]
    (work / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    # kubeadm's time to live.
    (work / "Corefile").write_text(f". {{\nkubernetes cluster.local {{\nkubeconfig {config} {CONTEXT}\nttl 30\n}}\n}}")
    run(f"""
        cd {work}
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.crt
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -keyout api.key -out api.crt -CA ca.crt -CAkey ca.key \
          -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{BRIDGE},DNS:kubernetes.default.svc
        kubectl config set-cluster test --server https://{BRIDGE}:6443 --certificate-authority ca.crt --embed-certs
        kubectl config set-credentials admin --token {token}
        kubectl config set-context {CONTEXT} --cluster test --user admin
        kubectl config use-context {CONTEXT}""")

    def serve(command: str) -> None:
        start(f"cd {work}; exec {command}", work / f"{command.split()[0]}.log")

    serve("etcd --unsafe-no-fsync")
    serve(f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {BRIDGE} \
        --tls-cert-file api.crt --tls-private-key-file api.key --token-auth-file tokens --authorization-mode RBAC \
        --service-cluster-ip-range 10.96.0.0/24 --kubelet-preferred-address-types InternalIP \
        --service-account-key-file api.crt --service-account-signing-key-file api.key \
        --service-account-issuer https://{BRIDGE}""")
    until("the API server is ready", lambda: run("kubectl get --raw /readyz"), 90)
    alone = f"--kubeconfig {config} --leader-elect=false --secure-port 0"
    serve(f"""kube-controller-manager {alone} --root-ca-file ca.crt --service-account-private-key-file api.key \
        --flex-volume-plugin-dir {work}/plugins""")
    serve(f"kube-scheduler {alone}")
    serve("coredns")


def start_kubelet(machine: Machine) -> None:
    config = f"--kubeconfig {os.environ['KUBECONFIG']}"
    machine.start("containerd")
    until("containerd answers", lambda: machine.run("ctr version"), 60)
    machine.start(f"kubelet {config} --config /etc/kubelet.yaml --node-ip {address(machine.number)}")
    machine.start(f"kube-proxy {config} --cluster-cidr 10.78.0.0/16 --conntrack-max-per-core 0 --oom-score-adj 0")

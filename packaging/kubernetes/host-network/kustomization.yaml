# Runs steerdns on the host network, without a load balancer. Each node labeled `steerdns` serves DNS on port 53 of its own addresses.
# Pods run only on labeled nodes, so other nodes never open that port. See packaging/kubernetes/README.md.
#
# These pods share no state and lose it when they are replaced. Do not use DNSSEC or dynamic zones with them. An override applies to one
# pod only, and a new pod serves a destructive change that the others hold back. For these features, use ../fleet.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: steerdns
resources:
  - ../load-balancer
configMapGenerator:
  - name: steerdns
    behavior: replace
    files:
      - steerdns.toml
  # Replaces clusters.toml from the base. The other zone files are inherited.
  - name: zones
    behavior: merge
    files:
      - zones/clusters.toml
generatorOptions:
  disableNameSuffixHash: true
patches:
  - target:
      kind: Service
      name: steerdns
    patch: |
      $patch: delete
      apiVersion: v1
      kind: Service
      metadata:
        name: steerdns
  # Stricter Pod Security levels do not allow host networking.
  - patch: |
      apiVersion: v1
      kind: Namespace
      metadata:
        name: steerdns
        labels:
          pod-security.kubernetes.io/enforce: privileged
  # NET_BIND_SERVICE, required for port 53, takes effect only for root, so the pod runs as root with all other capabilities dropped.
  - patch: |
      apiVersion: apps/v1
      kind: DaemonSet
      metadata:
        name: steerdns
      spec:
        template:
          spec:
            hostNetwork: true
            dnsPolicy: ClusterFirstWithHostNet
            nodeSelector:
              steerdns: ""
            securityContext:
              runAsNonRoot: false
              runAsUser: 0
              runAsGroup: 0
            containers:
              - name: steerdns
                ports:
                  - $patch: replace
                  - name: admin
                    containerPort: 9353
                    protocol: TCP
                securityContext:
                  capabilities:
                    add: [NET_BIND_SERVICE]

# Runs three steerdns pods as a fleet behind a load balancer. The pods share overrides, DNSSEC keys and dynamic records, and store them
# on persistent volumes. Create the Secrets first, and then run `kubectl apply --kustomize packaging/kubernetes/fleet`. See docs/containers.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: steerdns
resources:
  # Provides the namespace, the load balancer's Service and the zones.
  - ../load-balancer
  - statefulset.yaml
  - peers-service.yaml
  - disruption-budget.yaml
configMapGenerator:
  - name: steerdns
    behavior: replace
    files:
      - steerdns.toml
generatorOptions:
  disableNameSuffixHash: true
patches:
  - patch: |
      $patch: delete
      apiVersion: apps/v1
      kind: DaemonSet
      metadata:
        name: steerdns

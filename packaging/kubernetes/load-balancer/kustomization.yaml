# Runs steerdns behind a load balancer. Deploy with `kubectl apply --kustomize packaging/kubernetes/load-balancer`. See packaging/kubernetes/README.md.
#
# These pods share no state and lose it when they are replaced. Do not use DNSSEC or dynamic zones with them. An override applies to one
# pod only, and a new pod serves a destructive change that the others hold back. For these features, use ../fleet.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: steerdns
resources:
  - namespace.yaml
  - daemonset.yaml
  - service.yaml
# Keep the ConfigMap names stable so that changes do not restart pods. steerdns reloads changed files automatically.
generatorOptions:
  disableNameSuffixHash: true
configMapGenerator:
  - name: steerdns
    files:
      - steerdns.toml
  - name: zones
    files:
      - zones/clusters.toml
      - zones/live.example.com.toml
      - zones/live.example.com.zone

# Runs steerdns behind a load balancer. Deploy with `kubectl apply --kustomize packaging/kubernetes/load-balancer`. See docs/install.md.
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

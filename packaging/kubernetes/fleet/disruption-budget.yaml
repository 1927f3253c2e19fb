# Node drains evict one pod at a time, so the other pods keep answering and can pass their state to the replacement.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: steerdns
spec:
  maxUnavailable: 1
  # A pod that is not ready receives no queries, so it must not block a node drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: steerdns

apiVersion: v1
kind: Service
metadata:
  name: steerdns
spec:
  type: LoadBalancer
  # Preserve the source address, which steerdns uses to locate clients. With the default, `Cluster`, a node that forwards a query replaces
  # the source address with its own, so all clients appear to be at the node's location.
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: steerdns
  ports:
    - name: dns-udp
      port: 53
      targetPort: dns-udp
      protocol: UDP
    - name: dns-tcp
      port: 53
      targetPort: dns-tcp
      protocol: TCP

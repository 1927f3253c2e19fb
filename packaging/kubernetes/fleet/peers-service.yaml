# Gives each pod a stable DNS name, such as steerdns-0.steerdns-peers, that follows the pod's IP address.
apiVersion: v1
kind: Service
metadata:
  name: steerdns-peers
spec:
  clusterIP: None
  # A new pod becomes ready only after it has reached its peers, so the names must resolve before then.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: steerdns
  ports:
    - name: fleet
      port: 7946
      targetPort: fleet
      protocol: TCP

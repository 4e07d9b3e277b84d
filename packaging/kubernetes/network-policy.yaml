# A second line of defence: only pods with the Holdfast label may reach the coordinators. Any pod
# may reach the port of the metrics.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: holdfast
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: holdfast}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: holdfast}
    - ports:
        - {port: 9404}

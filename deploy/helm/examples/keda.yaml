# Scales the Deployment billing on the work queue of values.yaml, in the namespace mortarmq.
# See docs/reference/manifests.md#scale-workers.
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: billing
spec:
  secretTargetRef:
    - {parameter: token, name: mortarmq-user-billing, key: token}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: billing
spec:
  scaleTargetRef:
    name: billing
  minReplicaCount: 0
  maxReplicaCount: 20
  pollingInterval: 5
  cooldownPeriod: 60
  triggers:
    - type: metrics-api
      authenticationRef:
        name: billing
      metadata:
        url: https://mortarmq-admin.mortarmq.svc:7190/api/v1/topics/orders/groups/billing?node=leader
        authMode: bearer
        # Running jobs count, so that their workers stay. Delayed jobs count only once they are due.
        valueLocation: due
        # Jobs for each worker.
        targetValue: "10"

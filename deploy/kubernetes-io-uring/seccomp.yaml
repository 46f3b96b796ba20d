# Only the broker gets the profile. Any other container of the pod keeps the runtime's default.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: mortarmq
spec:
  template:
    spec:
      containers:
        - name: mortard
          securityContext:
            seccompProfile:
              type: Localhost
              localhostProfile: mortarmq.json

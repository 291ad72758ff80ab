apiVersion: v1
kind: ConfigMap
metadata:
  name: store
data:
  greeting: hello
---
apiVersion: v1
kind: Service
metadata:
  name: store
spec:
  type: NodePort
  selector: {app: store}
  ports:
  - port: 80
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: store
spec:
  replicas: 2
  selector:
    matchLabels: {app: store}
  template:
    metadata:
      labels: {app: store}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: store:1

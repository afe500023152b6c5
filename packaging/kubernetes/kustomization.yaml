# The base for overlays, such as ../kubernetes-insecure.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [pinion.yaml]

# Fields for a Flux Kustomization (Flux 2.5 or later) that applies stopped Databases. See docs/how-to/databases/gitops.md.
spec:
  wait: true
  healthCheckExprs:
    - apiVersion: backlot.dev/v1beta1
      kind: Database
      failed: status.conditions.exists(c, c.type == 'Stalled' && c.status == 'True')
      current: status.conditions.all(c, c.type != 'Reconciling' || c.status != 'True')

# Health checks for Argo CD: a merge patch for its ConfigMap argocd-cm. See docs/how-to/databases/gitops.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: argocd-cm
data:
  resource.customizations.health.backlot.dev_DatabaseAccount: &check |
    local status = obj.status or {}
    if status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "Waiting for Backlot to process the current spec"}
    end
    local conditions = status.conditions or {}
    for _, condition in ipairs(conditions) do
      if condition.type == "Stalled" and condition.status == "True" then
        return {status = "Degraded", message = condition.message}
      end
      if condition.type == "Reconciling" and condition.status == "True" then
        return {status = obj.spec.paused and "Suspended" or "Progressing", message = condition.message}
      end
    end
    return {status = "Healthy", message = conditions[1] and conditions[1].message or ""}
  resource.customizations.health.backlot.dev_DatabaseBackup: *check
  resource.customizations.health.backlot.dev_BackupStore: *check
  resource.customizations.health.backlot.dev_Database: *check
  resource.customizations.health.backlot.dev_DatabaseClass: *check
  resource.customizations.health.backlot.dev_DatabaseLink: *check
  resource.customizations.health.backlot.dev_DatabaseObject: *check
  resource.customizations.health.backlot.dev_LocalDatabaseLink: *check
  resource.customizations.health.backlot.dev_DatabaseOperation: *check
  resource.customizations.health.backlot.dev_DatabaseRollout: *check

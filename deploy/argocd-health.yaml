# Health checks of the DynamoKV resources for Argo CD. Add them to its configuration with:
#   kubectl patch configmap argocd-cm --namespace argocd --type merge --patch-file deploy/argocd-health.yaml
data:
  resource.customizations.health.dynamokv.io_DynamoCluster: &script |
    local conditions = {}
    for _, condition in ipairs((obj.status or {}).conditions or {}) do
      conditions[condition.type] = condition
    end
    local function isTrue(name)
      return conditions[name] ~= nil and conditions[name].status == "True"
    end

    local ready = conditions.Ready
    if ready == nil or ready.observedGeneration ~= obj.metadata.generation then
      return { status = "Progressing", message = "waiting for the operator" }
    end
    if isTrue("Ready") then
      return { status = "Healthy", message = ready.message }
    end
    if isTrue("Stalled") then
      return { status = "Degraded", message = conditions.Stalled.message }
    end
    if isTrue("Paused") then
      return { status = "Suspended", message = ready.message }
    end
    -- A node that restarts is no reason to fail a sync, but a lost quorum is.
    if obj.status.phase == "Unavailable" then
      return { status = "Degraded", message = conditions.Available.message }
    end
    return { status = "Progressing", message = ready.message }
  resource.customizations.health.dynamokv.io_DynamoUser: *script
  resource.customizations.health.dynamokv.io_DynamoBucket: *script
  resource.customizations.health.dynamokv.io_DynamoRestore: *script

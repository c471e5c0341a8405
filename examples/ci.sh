#!/bin/bash
# Installs a chart on a new node, runs a command, saves the logs, and removes the node.
# Usage: bash ci.sh IMAGE CHART COMMAND...
set -euo pipefail
image=$1 chart=$2
shift 2

root=$(mktemp -d "${TMPDIR:-/var/tmp}/holdfast-ci.XXXXXX")
logs=ci-logs/${root##*.}
KUBECONFIG=$(mktemp)
export KUBECONFIG HOLDFAST_ROOT_DIR=$root
as_root() { sudo holdfast --root-dir "$root" "$@"; }

finish() {
  set +e # a log that cannot be saved must not prevent the cleanup
  as_root status -o wide >"$logs/status.txt" 2>&1
  holdfast kubectl events -A >"$logs/events.txt" 2>&1
  sudo tar -c -C "$root/logs" --exclude ./containers . | tar -x -C "$logs"
  rm "$KUBECONFIG"
  # The pods need no time to save their data, which is erased next.
  delete() { as_root kubectl --kubeconfig "$root/admin.kubeconfig" delete --all -A --timeout 20s "$@" &>/dev/null; }
  delete cronjobs,jobs,deployments,replicasets,statefulsets,daemonsets
  delete pods --now
  as_root uninstall --yes --purge --ignore-not-found || exit 1
}
trap finish EXIT

mkdir -p "$logs"
cat >"$logs/node.yaml" <<END
apiVersion: holdfast.dev/v1alpha1
kind: NodeConfiguration
disks:
  directoryClassMap:
    local-path: {aliases: [standard]} # the name of kind's storage class
END

as_root up --detach --config "$PWD/$logs/node.yaml" --api-port 0 --kubelet-port 0
as_root kubeconfig >"$KUBECONFIG"
docker save "$image" | as_root image load
holdfast helm install app "$chart" --wait --timeout 5m
"$@"

#!/bin/sh
# Replaces the pods that differ from the StatefulSet's template, and ends when all pods are ready.
# It evicts them, so the disruption budget decides which pod may go, and when. A pod that is ready
# goes only while the cluster is healthy. It is safe to interrupt this script, and to run it again.
#
# The arguments go to kubectl: roll-out.sh --namespace shop
set -eu

said=
say() {
    [ "$1" = "$said" ] || echo "$1"
    said=$1
}

while :; do
    fields='{.metadata.namespace},{.spec.replicas},{.metadata.generation},'
    fields=$fields'{.status.observedGeneration},{.status.updateRevision}'
    state=$(kubectl "$@" get statefulset pinion --output "jsonpath=$fields")
    IFS=, read -r namespace replicas generation observed wanted <<END
$state
END
    if [ "$generation" != "$observed" ]; then
        say "waiting for the controller of the StatefulSet"
        sleep 2
        continue
    fi

    fields='{.metadata.name},{.metadata.uid},{.metadata.labels.controller-revision-hash},'
    fields=$fields'{.status.conditions[?(@.type=="Ready")].status},{.metadata.deletionTimestamp}'
    pods=$(kubectl "$@" get pods --selector app.kubernetes.io/name=pinion \
        --output "jsonpath={range .items[*]}$fields{\"\\n\"}{end}")
    finished=0 unready='' outdated=''
    while IFS=, read -r name uid revision ready deleted; do
        if [ "$ready" != True ] || [ -n "$deleted" ]; then
            unready="$unready $name"
        elif [ "$revision" = "$wanted" ]; then
            finished=$((finished + 1))
        fi
        [ -z "$name" ] || [ -n "$deleted" ] || [ "$revision" = "$wanted" ] ||
            outdated="$name,$uid,$ready $outdated"
    done <<END
$pods
END
    if [ "$finished" = "$replicas" ] && [ -z "$unready$outdated" ]; then
        echo "all $replicas pods are up to date and ready"
        exit 0
    fi
    say "pods that are up to date and ready: $finished of $replicas${unready:+; not ready:$unready}"

    for pod in $outdated; do
        IFS=, read -r name uid ready <<END
$pod
END
        # The budget learns late of a failed node.
        if [ "$ready" = True ]; then
            [ -z "$unready" ] || continue
            if ! status=$(kubectl "$@" exec "$name" --container store -- pinion cluster status 2>&1)
            then
                printf 'waiting until the cluster is healthy:\n%s\n' "$status"
                sleep 10
                break
            fi
        fi
        # The uid keeps a pod that has been replaced meanwhile.
        eviction='{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "'$name'"},
            "deleteOptions": {"preconditions": {"uid": "'$uid'"}}}'
        url=/api/v1/namespaces/$namespace/pods/$name/eviction
        if answer=$(echo "$eviction" | kubectl "$@" create --raw "$url" --filename - 2>&1); then
            say "evicted $name"
            break
        fi
        case $answer in
        *'(TooManyRequests)'* | *'(Conflict)'* | *'(NotFound)'*) ;;
        *) echo "$answer" >&2 && exit 1 ;;
        esac
    done
    sleep 2
done

#!/bin/sh
# Only a service runner of 0.2.0 that is still running after a package upgrade calls this copy.
# Stands in for the tools of Pacemaker that OCF agents call; the name of the link says for which.
# Attributes and promotion scores are stored on this node only, and do not choose the coordinator.
# The promoted node is known during `notify`. At other times an agent must not wait for one.
set -eu

tool=${0##*/}
promoted=${QUORUMDOG_PROMOTED_NODE:-}

attribute() {
    name=master-$OCF_RESOURCE_INSTANCE node=$QUORUMDOG_NODE verb=get value='' quiet='' group=''
    unset default
    while [ $# -gt 0 ]; do
        option=$1
        shift
        case $option in --*=*)
            set -- "${option#*=}" "$@"
            option=${option%%=*}
            ;;
        esac
        case $tool:$option in
        attrd_updater:-Q | attrd_updater:-q) ;;
        attrd_updater:-d) shift ;;
        attrd_updater:-[UB] | *:-v | *:--update | *:--attr-value) verb=put value=$1 && shift ;;
        *:-n | *:--name | *:--attr-name) name=$1 && shift ;;
        *:-[NU] | *:--node) node=$1 && shift ;;
        *:-s | *:--set-name) group=$1 && shift ;;
        *:-d | *:--default) default=$1 && shift ;;
        *:-D | *:--delete | *:--delete-attr) verb=delete ;;
        *:-[qQ] | *:--quiet) quiet=yes ;;
        esac
    done
    file=$QUORUMDOG_ATTRIBUTES/$node:$name
    case $verb in
    put) printf '%s\n' "$value" >"$file" ;;
    delete) rm -f "$file" ;;
    get)
        if [ "$group" = redis_replication ]; then
            value=${QUORUMDOG_PROMOTED_ADDRESS:-} # names of nodes need not be host names
        elif [ -e "$file" ]; then
            value=$(cat "$file")
        elif [ -n "${default+given}" ]; then
            value=$default
        else
            exit 105 # Pacemaker's "no such object"
        fi
        if [ -n "$quiet" ]; then
            printf '%s\n' "$value"
        elif [ "$tool" = attrd_updater ]; then
            printf 'name="%s" host="%s" value="%s"\n' "$name" "$node" "$value"
        else
            printf 'scope=status  name=%s value=%s\n' "$name" "$value"
        fi
        ;;
    esac
}

case "$tool $*" in
crm_attribute* | crm_master* | attrd_updater*) attribute "$@" ;;
"crm_node -n" | "crm_node --name") echo "$QUORUMDOG_NODE" ;;
pacemakerd*) echo "Pacemaker 2.1.5" ;; # without a version, agents do not ask crm_node
"cibadmin -Q") echo "<cib/>" ;;
crm_mon*)
    echo "<resources>"
    if [ -n "$promoted" ]; then
        echo "<resource id=\"$OCF_RESOURCE_INSTANCE\" role=\"Promoted\" active=\"true\"" \
            'orphaned="false" failed="false">'
        echo "<node name=\"$promoted\"/></resource>"
    fi
    echo "</resources>"
    ;;
crm_resource*--locate*)
    [ -z "$promoted" ] || echo "resource $OCF_RESOURCE_INSTANCE is running on: $promoted Master"
    ;;
*)
    echo "ERROR: the agent needs Pacemaker for this command: $tool $*" >&2
    exit 3
    ;;
esac

#!/bin/sh
# Stands in for the tools of Pacemaker that OCF agents call, and for their database clients; the
# name of the link says for which.
# It exchanges files with the service runner; agent_files.py describes them. The limits for names
# and values are those of services/rules/ocf_exchange.py.
set -euf
export LC_ALL=C

tool=${0##*/}
directory=${QUORUMDOG_ATTRIBUTES%/*}
me=$QUORUMDOG_NODE

fail() {
    echo "ERROR: $tool: $2" >&2
    exit "$1"
}

unsupported() {
    echo "ERROR: the agent needs Pacemaker for this command: $tool $*" >&2
    exit 3
}

# `quorumdog service test` has no runner, and so no view of the cluster.
cluster="node $me 1 true"
[ ! -e "$directory/cluster" ] || cluster=$(cat "$directory/cluster")

# each KIND FUNCTION: call FUNCTION with the fields of each row of that kind.
each() {
    while read -r kind fields; do
        # shellcheck disable=SC2086 # the fields are separate arguments
        [ "$kind" != "$1" ] || "$2" $fields
    done <<END
$cluster
END
}

# lookup KIND KEY: set `first` and `third` to those further fields of that row.
lookup() {
    while read -r kind key first _ third; do
        [ "$kind $key" != "$1 $2" ] || return 0
    done <<END
$cluster
END
    return 1
}

# load NODE: set `found` to the value of the attribute; "" if it has none.
load() {
    found=''
    for place in pending attributes; do
        if { IFS= read -r found <"$directory/$place/$lifetime:$1:$name"; } 2>/dev/null; then
            return
        fi
    done
}

store() {
    case $value in *[!A-Za-z0-9\ _.,:/@+=\|\(\)%#~^-]*)
        fail 65 "the value of $name may only contain letters, digits, spaces and _.,:/@+=|()%#~^-"
        ;;
    esac
    [ ${#value} -le 256 ] || fail 65 "the value of $name is longer than 256 characters"
    load "$node"
    growth=$((${#value} - ${#found}))
    [ -n "$found" ] || growth=$((growth + ${#node} + ${#name} + 48))
    if [ -n "$value" ] && lookup room "$lifetime" && [ "$growth" -gt "$first" ]; then
        fail 1 "no space is left for $name; delete other attributes with the lifetime $lifetime"
    fi
    printf '%s\n' "$value" >"$directory/new.$$"
    mv -f "$directory/new.$$" "$directory/pending/$lifetime:$node:$name"
}

# Names of nodes need not be host names, so the agents of databases get addresses to connect to.
use_addresses() {
    case $name in
    *_mysql_master_IP) [ -n "$found" ] || ! lookup node "$node" || found=$third ;;
    *_REPL_INFO)
        [ "$group" = redis_replication ] || return 0
        found=${QUORUMDOG_PROMOTED_NODE:-$found} # a coordinator of 0.2.0 shares no attributes
        if [ "$found" != "$me" ] && [ -z "${OCF_RESKEY_tunnel_port_map:-}" ]; then
            ! lookup node "$found" || found=$third
            found=${QUORUMDOG_PROMOTED_ADDRESS:-$found}
        fi
        ;;
    esac
}

print_attrd_value() {
    load "$1"
    [ -z "$found" ] || printf 'name="%s" host="%s" value="%s"\n' "$name" "$1" "$found"
}

query() {
    if [ -n "$all" ]; then
        each node print_attrd_value
        return
    fi
    load "$node"
    use_addresses
    [ -n "$found${default+given}" ] || exit 105 # Pacemaker's "no such object"
    if [ "$tool" = attrd_updater ]; then
        print_attrd_value "$node"
    elif [ -n "$quiet" ]; then
        printf '%s\n' "${found:-$default}"
    else
        printf 'scope=%s  name=%s value=%s\n' "$scope" "$name" "${found:-$default}"
    fi
}

attribute() {
    name='' node='' scope='' verb=query value='' quiet='' group='' all='' prefix='' scored=''
    unset default
    [ "$tool" != crm_master ] || scored=$OCF_RESOURCE_INSTANCE
    while [ $# -gt 0 ]; do
        option=$1
        shift
        case $option in
        --*=*) set -- "${option#*=}" "$@" && option=${option%%=*} ;;
        -[BdlnNrsStUv]?*) set -- "${option#??}" "$@" && option=${option%"${option#??}"} ;;
        -[DGqQ]?*) set -- "-${option#??}" "$@" && option=${option%"${option#??}"} ;;
        esac
        case $tool:$option in
        *:-[BdlnNrsStUv] | *:--node | *:--*name | *:--update | *:--update-both | *:--attr-value | \
            *:--lifetime | *:--type | *:--default | *:--delay | *:--set | *:--section | \
            *:--resource)
            [ $# -gt 0 ] || fail 64 "$option needs a value"
            argument=$1
            shift
            ;;
        esac
        case $tool:$option in
        attrd_updater:-[QqpdlsS] | attrd_updater:--private | attrd_updater:--delay) ;;
        attrd_updater:--lifetime | attrd_updater:--set | attrd_updater:--section) ;;
        attrd_updater:-[YR] | attrd_updater:--update-delay | attrd_updater:--refresh) exit 0 ;;
        attrd_updater:-A | attrd_updater:--all) all=yes ;;
        attrd_updater:-[UB] | *:-v | *:--update* | *:--attr-value) verb=store value=$argument ;;
        *:-D | *:--delete | *:--delete-attr) verb=store value='' ;;
        *:-G | *:--query | *:--get-value | *:-V | *:--verbose) ;;
        *:-n | *:--name | *:--attr-name) name=$argument ;;
        *:-[NU] | *:--node | *:--uname) node=$argument ;;
        *:-[lt] | *:--lifetime | *:--type) scope=$argument ;;
        *:-s | *:--set-name) group=$argument ;;
        *:-d | *:--default) default=$argument ;;
        *:-[qQ] | *:--quiet) quiet=yes ;;
        *:-z | *:--utilization) prefix=utilization. scope=nodes ;;
        *:-r | *:--resource) scored=$argument ;;
        *:-p | *:--promotion)
            scored=$OCF_RESOURCE_INSTANCE
            case ${1:--} in -*) ;; *) scored=$1 && shift ;; esac
            ;;
        *) unsupported "$option" ;;
        esac
    done
    [ -z "$scored" ] || name=master-${scored%:*} scope=${scope:-reboot}
    [ "$tool" != attrd_updater ] || scope=reboot
    case ${scope:-${node:+nodes}} in
    reboot | status) scope=status lifetime=reboot node=${node:-$me} ;;
    forever | nodes) scope=nodes lifetime=forever node=${node:-$me} ;;
    crm_config | '') scope=crm_config lifetime=forever node='' ;;
    *) unsupported --type "$scope" ;;
    esac
    case $name in '' | *[!A-Za-z0-9_.:#@+-]*) fail 64 "invalid attribute name: $name" ;; esac
    name=$prefix$name
    [ ${#name} -le 128 ] || fail 64 "the name $name is longer than 128 characters"
    if [ -n "$node" ] && ! lookup node "$node"; then
        [ "$node" = "$(uname -n)" ] || fail 105 "there is no node $node"
        node=$me
    fi
    "$verb"
}

print_member() {
    if [ "$3" = true ]; then echo "$2 $1 member"; else echo "$2 $1 lost"; fi
}

print_if_online() {
    [ "$3" != true ] || printf '%s ' "$1"
}

print_node_xml() {
    echo "<node name=\"$1\" id=\"$2\" online=\"$3\" standby=\"false\" unclean=\"false\"" \
        'type="member"/>'
}

print_instance_xml() {
    # The redis agent waits for a full synchronization whenever it finds a promoted instance. It
    # may do so only after a promotion: nothing would cancel the wait if that instance failed.
    case $OCF_RESOURCE_TYPE:$3:${OCF_RESKEY_CRM_meta_name:-} in redis:Promoted:monitor) ;;
    redis:Promoted:*) [ -n "${QUORUMDOG_PROMOTED_NODE:-}" ] || return 0 ;;
    esac
    echo "<resource id=\"$1\" role=\"$3\" active=\"true\"" \
        'orphaned="false" blocked="false" managed="true" failed="false" nodes_running_on="1">'
    echo "<node name=\"$2\"/>"
    echo "</resource>"
}

print_location() {
    [ "$1" = "$resource" ] || return 0
    if [ -n "$quiet" ]; then
        echo "$2"
    elif [ "$3" = Promoted ]; then
        echo "resource $1 is running on: $2 Master"
    else
        echo "resource $1 is running on: $2"
    fi
}

locate() {
    resource=$OCF_RESOURCE_INSTANCE quiet='' previous=''
    for word; do
        case $previous:$word in
        -r:* | --resource:*) resource=$word ;;
        *:--resource=*) resource=${word#*=} ;;
        *:-Q | *:--quiet) quiet=yes ;;
        esac
        previous=$word
    done
    located=$(each instance print_location)
    [ -n "$located" ] || echo "resource $resource is NOT running" >&2
    [ -z "$located" ] || echo "$located"
}

# The agents mariadb and mysql search the client's vertical output, which quotes the statements of
# applications unescaped, and pass what they find to `test` and to shell arithmetic. So they get
# process lists without statements, and a status in which no value contains ": ". They wait for
# thread states with the word "master", for which MySQL has "source" since 8.0.26.
#
# The agent mysql starts a replica at the binary log position of the promotion. That skips whatever
# the replica lacked then, so it is made to use its GTID. A restored server would also skip the
# transactions that it once wrote itself, unless it has two settings that only the agent mariadb
# makes. Oracle's MySQL ignores both comments.
#
# With `init_rpl_role = SLAVE`, crash recovery rolls back every transaction that is only prepared
# on disk. The setting that the agent mariadb makes acknowledges a commit in that state; 3 syncs it.
sql_client() {
    is_status='' opens_relay_log=''
    for word; do
        shift
        case $word in 'CHANGE MASTER TO '* | 'START SLAVE') opens_relay_log=yes ;; esac
        case $word in
        'SET GLOBAL '*'innodb_flush_log_at_trx_commit=1;') word="${word%??}3" ;;
        'SHOW PROCESSLIST\G')
            word="SELECT user, REPLACE(state, 'source', 'master')"
            word="$word FROM information_schema.processlist WHERE user = 'system user'"
            ;;
        'SHOW PROCESSLIST')
            word='SELECT id, user, command FROM information_schema.processlist'
            word="$word WHERE id <> CONNECTION_ID()"
            ;;
        'SHOW '*' STATUS\G') word=${word%??} is_status=yes ;;
        'CHANGE MASTER TO '*MASTER_LOG_POS=*) word="$word /*M! , MASTER_USE_GTID=current_pos */" ;;
        'START SLAVE')
            word=rpl_semi_sync_slave_enabled # a needless SET would hide that it is configured
            word="EXECUTE IMMEDIATE IF(@@$word, 'DO 0', 'SET GLOBAL $word = ON')"
            word="/*M!100600 SET GLOBAL gtid_strict_mode = ON */; /*M!100600 $word */; START SLAVE"
            ;;
        esac
        set -- "$@" "$word"
    done
    if [ -n "$opens_relay_log" ]; then
        with_relay_log_repair "$@"
        return
    fi
    # shellcheck disable=SC2086 # `client_binary` may include options
    [ -n "$is_status" ] || exec $QUORUMDOG_SQL_CLIENT "$@"
    # shellcheck disable=SC2086
    $QUORUMDOG_SQL_CLIENT "$@" --batch --skip-raw --column-names | awk -F '\t' '
        NR == 1 { split($0, names); next }
        { gsub(/: /, ":_"); for (i = 1; i <= NF; i++) print " " names[i] ": " $i }'
}

# MariaDB does not sync its relay log or relay-log.info. If a power failure has damaged them, it
# refuses to replicate until they are reset. Its GTID position is in InnoDB, and is not affected.
# shellcheck disable=SC2086
with_relay_log_repair() {
    errors=$($QUORUMDOG_SQL_CLIENT "$@" 2>&1) && return
    case $errors in
    *'ERROR 29 '* | *'ERROR 1201 '* | *'ERROR 1371 '* | *'ERROR 1380 '*)
        reset='/*M! RESET SLAVE */; /*M! CHANGE MASTER TO MASTER_USE_GTID=current_pos */'
        exec $QUORUMDOG_SQL_CLIENT "$@" --init-command="$reset"
        ;;
    esac
    printf '%s\n' "$errors" >&2
    return 1
}

# The agent redis sends SLAVEOF once, and then waits for its effect, although Redis refuses it while
# it loads data. The action's timeout ends the repetition here. Without a primary, the agent names a
# host that does not exist, and Redis would freeze whenever DNS is slow to say so.
redis_client() {
    case " $* " in *' slaveof '*) ;; *) exec "$QUORUMDOG_REDIS_CLIENT" "$@" ;; esac
    previous=''
    for word; do
        shift
        case $previous:$word in
        slaveof:no-such-master) set -- "$@" 127.0.0.1 ;;
        no-such-master:*) set -- "$@" 0 ;;
        *) set -- "$@" "$word" ;;
        esac
        previous=$word
    done
    while :; do
        reply=$("$QUORUMDOG_REDIS_CLIENT" "$@")
        case $reply in LOADING*) sleep 1 ;; *) break ;; esac
    done
    printf '%s\n' "$reply"
}

case "$tool $* " in
redis_client*) redis_client "$@" ;;
sql_client*) sql_client "$@" ;;
crm_attribute* | crm_master* | attrd_updater*) attribute "$@" ;;
"crm_node -n " | "crm_node --name ") echo "$me" ;;
"crm_node -i " | "crm_node --cluster-id ") lookup node "$me" && echo "$first" ;;
"crm_node -l " | "crm_node --list ") each node print_member ;;
"crm_node -p " | "crm_node --partition " | "crm_node -l -p ") each node print_if_online && echo ;;
"crm_node -q " | "crm_node --quorum ") if lookup quorum true; then echo 1; else echo 0; fi ;;
pacemakerd*) echo "Pacemaker 2.1.5" ;; # without a version, agents do not ask crm_node
"cibadmin -Q ") echo "<cib/>" ;;
crm_mon*xml* | crm_mon*" -X "* | crm_mon*" -1X "*)
    echo "<pacemaker-result><nodes>"
    each node print_node_xml
    echo "</nodes><resources>"
    each instance print_instance_xml
    echo "</resources></pacemaker-result>"
    ;;
crm_resource*" --locate "* | crm_resource*" -W "*) locate "$@" ;;
*) unsupported "$@" ;;
esac

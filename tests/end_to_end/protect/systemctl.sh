#!/bin/sh
# Stands in for systemctl and loginctl. It records each call, and starts a unit as the unit says.
set -e
echo "${0##*/} $*" >>"$HOME/calls"
case "$1 $2" in
enable-linger*)
    [ -z "$NO_LINGER" ] || { echo 'Access denied' >&2; exit 1; }
    exit 0 ;;
'--user start') unit=$HOME/.config/systemd/user/$3 ;;
start*) unit=/etc/systemd/system/$2 ;;
*) exit 0 ;;
esac

setting() { sed -n "s/^$1=//p" "$unit"; }
cd "$(setting WorkingDirectory)"
set -a
. "$(setting EnvironmentFile)"
sh -c "exec $(setting ExecStart)" >service.log 2>&1 &
# The test stops the process by this file.
echo $! >holdfast.pid

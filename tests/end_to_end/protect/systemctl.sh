#!/bin/sh
# Stands in for systemctl and loginctl. It records each call, and starts a user's unit as the unit says.
set -e
echo "${0##*/} $*" >>"$HOME/calls"
[ "$1 $2" = '--user start' ] || exit 0

unit=$HOME/.config/systemd/user/$3
setting() { sed -n "s/^$1=//p" "$unit"; }
cd "$(setting WorkingDirectory)"
set -a
. "$(setting EnvironmentFile)"
sh -c "exec $(setting ExecStart)" >service.log 2>&1 &
# The test stops the process by this file.
echo $! >holdfast.pid

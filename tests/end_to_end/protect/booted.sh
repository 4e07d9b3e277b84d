#!/bin/sh
# Runs `holdfast` as the user with the given ID, on what looks like a machine that systemd has booted. It needs a
# mount namespace of its own, in which it hides the real systemd, and puts $HOME/etc in the place of its units.
set -e
user=$1
shift
mount -t tmpfs none /run
mkdir -p /run/systemd/system "$HOME/etc/system"
[ "$user" != 0 ] || mount --bind "$HOME/etc" /etc/systemd
unset HOLDFAST_NO_SERVICE
PATH=$HOME/bin:$PATH
exec unshare --map-user="$user" --map-group="$user" "$HOLDFAST_BIN" "$@"

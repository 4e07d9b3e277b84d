# Tests the wheel in a fresh system. $documented holds the commands of docs/guides/INSTALL.md, one file per
# section.
packages=$PWD
cd "$HOME"
ln -s "$packages"/holdfast-*.whl .
. "$documented/python"
PATH=$HOME/holdfast/bin:$PATH
holdfast start --single --data-dir state >/dev/null 2>&1 &
server=$!
until holdfast status; do sleep 0.1; done
sh -ex "$check/round_trip.sh" "$HOME/shop" state/cluster.key
kill $server
. "$documented/python"
holdfast/bin/pip uninstall --yes holdfast
[ ! -e holdfast/bin/holdfast ]

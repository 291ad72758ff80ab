#!/bin/sh
# Prepares a member's volume, and runs `kuorum storage` with the arguments.
set -eu
cd /kuorum/data

# The script `restore` stages a directory on every volume, and then commits to it by making its name the token.
staged=${KUORUM_INITIAL_CLUSTER_TOKEN:-}
if [ -d "$staged" ]; then
    [ ! -e member ] || mv member "before-$staged"
    mv "$staged" member
fi

# A member that has lost its data needs a new ID, which only a quorum of the others can grant. If there is none, as at
# the first start, `kuorum storage` decides whether to bootstrap, wait or exit.
if [ ! -e member/MEMBER ]; then
    kuorum ctl member replace "$KUORUM_NAME" || echo "No cluster has given this member a new ID."
fi

exec kuorum storage "$@"

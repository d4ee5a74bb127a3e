#!/bin/sh
# Stands in for node, python and the like on a bot's PATH. A start script may have replaced the variables that load
# apolo's scripts, as in `NODE_OPTIONS=--enable-source-maps node bot.js`. This completes them, and runs the real program.
if [ -n "$APOLO_SCRIPTS" ]; then
  case $NODE_OPTIONS in *"$APOLO_NODE_OPTION"*) ;; *) export NODE_OPTIONS="$APOLO_NODE_OPTION $NODE_OPTIONS" ;; esac
  case $BUN_OPTIONS in *"$APOLO_SCRIPTS"*) ;; *) export BUN_OPTIONS="\"--preload=${APOLO_NODE_OPTION#*\"} $BUN_OPTIONS" ;; esac
  case $PYTHONPATH: in "$APOLO_SCRIPTS":*) ;; *) export PYTHONPATH="$APOLO_SCRIPTS${PYTHONPATH:+:$PYTHONPATH}" ;; esac
fi

# This folder leaves the PATH, or a version manager's shim could lead back here. The scripts add it again for children.
apolo_rest=$PATH:
PATH=
while [ -n "$apolo_rest" ]; do
  [ "${apolo_rest%%:*}/${0##*/}" -ef "$0" ] || PATH=$PATH${apolo_rest%%:*}:
  apolo_rest=${apolo_rest#*:}
done
PATH=${PATH%:}
command -v "${0##*/}" >/dev/null && exec "${0##*/}" "$@"
# The caller has looked this file up, and then changed the PATH.
exec '@PROGRAM@' "$@"

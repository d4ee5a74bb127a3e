#!/bin/sh
# Stands in for node, python and the like on a bot's PATH. A start script may have replaced the variables that load
# apolo's scripts, as in `NODE_OPTIONS=--enable-source-maps node bot.js`. This completes them, and runs the real program.

# A task runner such as turbo passes only NODE_OPTIONS on. The scripts restore the other variables from it.
if [ -z "$APOLO_SCRIPTS" ]; then
  case $NODE_OPTIONS in *--conditions=apolo:*/preload.cjs\"*)
    apolo_rest=${NODE_OPTIONS#*--conditions=apolo:}
    export APOLO_SCRIPTS="${0%/bin/*}" APOLO_NODE_OPTION="--conditions=apolo:${apolo_rest%%/preload.cjs\"*}/preload.cjs\""
  esac
fi

if [ -n "$APOLO_SCRIPTS" ]; then
  case $NODE_OPTIONS in *"$APOLO_NODE_OPTION"*) ;; *) export NODE_OPTIONS="$APOLO_NODE_OPTION $NODE_OPTIONS" ;; esac
  case $BUN_OPTIONS in *"$APOLO_SCRIPTS"*) ;; *) export BUN_OPTIONS="\"--preload=${APOLO_NODE_OPTION#*\"} $BUN_OPTIONS" ;; esac
  case $PYTHONPATH: in "$APOLO_SCRIPTS":*) ;; *) export PYTHONPATH="$APOLO_SCRIPTS${PYTHONPATH:+:$PYTHONPATH}" ;; esac
fi

# Two options of Node.js would clash with the scripts. Its options end at the name of the bot's file.
if [ -n "$APOLO_SCRIPTS" ] && { [ "${0##*/}" = node ] || [ "${0##*/}" = nodejs ]; }; then
  apolo_option= apolo_may_be_value= apolo_options= apolo_from_file=
  for apolo_word; do
    case $apolo_option$apolo_word in
      --env-file | --env-file-if-exists | -r | --require | --import | --allow-fs-read | --allow-fs-write)
        apolo_option=$apolo_word=
        continue
        ;;
      --env-file=* | --env-file-if-exists=*)
        apolo_word=$apolo_option$apolo_word
        # A pipe can be read only once.
        if [ -f "${apolo_word#*=}" ] && grep -qs NODE_OPTIONS -- "${apolo_word#*=}"; then
          apolo_read='util.parseEnv(fs.readFileSync(process.argv[1], "utf8")).NODE_OPTIONS ?? process.argv[2]'
          apolo_from_file=$(NODE_OPTIONS= @PROGRAM@ -p "$apolo_read" -- "${apolo_word#*=}" "$apolo_from_file" </dev/null 2>/dev/null)
        fi
        ;;
      --permission) apolo_options=--permission ;;
      --) break ;;
      -*) ;;
      # After an option, a word that names no file is that option's value.
      *) if [ -z "$apolo_may_be_value" ] || [ -e "$apolo_word" ] || [ -e "$apolo_word.js" ]; then break; fi ;;
    esac
    case $apolo_option$apolo_word in *=* | [!-]* | --run) apolo_may_be_value= ;; *) apolo_may_be_value=yes ;; esac
    apolo_option=
  done
  # A variable wins over the file, so the file's options would be lost if apolo alone has set it.
  if [ -n "$apolo_from_file" ] && [ "${NODE_OPTIONS% }" = "$APOLO_NODE_OPTION" ]; then
    export NODE_OPTIONS="$APOLO_NODE_OPTION $apolo_from_file"
  fi
  # Without its folders, the script could not be loaded, or not report the files that the bot holds.
  case " $apolo_options $NODE_OPTIONS " in *" --permission "*)
    set -- "--allow-fs-read=$APOLO_SCRIPTS" "$@"
    for apolo_folder in "$APOLO_REPORTS" "$APOLO_PROCESS_REPORTS" "$APOLO_ALIVE_DIR"; do
      [ -z "$apolo_folder" ] || set -- "--allow-fs-read=$apolo_folder" "--allow-fs-write=$apolo_folder" "$@"
    done
  esac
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
exec @PROGRAM@ "$@"

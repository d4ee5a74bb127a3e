// The scripts as the binary writes them.
import { execFileSync } from 'node:child_process';

/** Copies `preload.cjs` and `sitecustomize.py` into a folder. */
export function copyScripts(folder) {
  const copy = 'cp "$APOLO_SCRIPTS/preload.cjs" "$APOLO_SCRIPTS/sitecustomize.py" .';
  const env = { PATH: process.env.PATH, XDG_CACHE_HOME: folder };
  execFileSync(process.env.APOLO_BINARY, ['exec', '--', 'sh', '-c', copy], { cwd: folder, env });
}

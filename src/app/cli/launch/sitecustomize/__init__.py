"""apolo has Python load `sitecustomize.py` before the bot, in every process.

`parts.rs` joins it from the files in this folder, which then share one namespace. So a part imports from another only
with `from .part import name`, and no two parts define the same name.

Every Python process loads the script. To keep their start quick, it imports most modules late, and `typing` never.
"""

from __future__ import annotations

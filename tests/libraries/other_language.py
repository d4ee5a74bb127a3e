"""A bot with the habit of a library in another language. Run it with `python3 -I`, which leaves out apolo's scripts.

- `late-guilds`: a guild is usable only a moment after it has come, and its messages are dropped until then.
- `no-pongs`: it sends heartbeats, but answers no WebSocket ping.

It connects only while there is no file named `away`.
"""

import json
import os
import socket
import struct
import sys
import threading
import time

TEXT, CLOSE, PING, PONG = 1, 8, 9, 10
GUILDS_AND_MESSAGES = 1 | 1 << 9
USABLE_AFTER = 0.5
HEARTBEAT_EVERY = 0.5

habit = sys.argv[1]
while os.path.exists("away"):
    time.sleep(0.05)
address = os.environ["APOLO_GATEWAY_ADDR"]
host, port = address.split(":")
connection = socket.create_connection((host, int(port)))
incoming = connection.makefile("rb")


def send(kind: int, payload: bytes) -> None:
    size = len(payload)
    length = bytes([0x80 | size]) if size < 126 else struct.pack(">BH", 0x80 | 126, size)
    connection.sendall(bytes([0x80 | kind]) + length + bytes(4) + payload)


def receive() -> tuple[int, bytes]:
    kind, size = incoming.read(2)
    if size >= 126:
        size = int.from_bytes(incoming.read(2 if size == 126 else 8), "big")
    return kind & 0x0F, incoming.read(size)


def send_heartbeats() -> None:
    while True:
        time.sleep(HEARTBEAT_EVERY)
        send(TEXT, b'{"op":1,"d":null}')


connection.sendall(
    f"GET /?v=10&encoding=json HTTP/1.1\r\nHost: {address}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    f"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {'A' * 22}==\r\n\r\n".encode()
)
while incoming.readline().strip():
    pass
identify = {"token": os.environ["DISCORD_TOKEN"], "intents": GUILDS_AND_MESSAGES, "properties": {"browser": habit}}
send(TEXT, json.dumps({"op": 2, "d": identify}).encode())
threading.Thread(target=send_heartbeats, daemon=True).start()

usable_at: dict[str, float] = {}
while (frame := receive())[0] != CLOSE:
    if frame[0] == PING and habit != "no-pongs":
        send(PONG, frame[1])
    if frame[0] != TEXT:
        continue
    event = json.loads(frame[1])
    if event["t"] == "READY":
        print("ready", os.getpid(), flush=True)
    elif event["t"] == "GUILD_CREATE":
        usable_at[event["d"]["id"]] = time.monotonic() + USABLE_AFTER
    elif event["t"] == "MESSAGE_CREATE":
        is_usable = time.monotonic() >= usable_at[event["d"]["guild_id"]]
        print("message" if is_usable else "dropped", event["d"]["id"], os.getpid(), flush=True)

"""Plays the reference player page in headless Chromium, which is controlled through the DevTools protocol."""

import itertools
import json
import os
import queue
import subprocess
import threading
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from sandbox.deployment import START_TIMEOUT_SECS
from sandbox.processes import SandboxError
from sandbox.topology import ZONE

from .clients import STREAM
from .model import Client, Server
from .playback import Playback

Message = dict[str, Any]

OPTIONS = """
    --no-sandbox --disable-gpu --no-proxy-server --ignore-certificate-errors --autoplay-policy=no-user-gesture-required
    --disable-audio-output --disable-background-timer-throttling --disable-features=SpareRendererForSitePerProcess
    --window-size=320,240 --user-data-dir=browser --remote-debugging-pipe
""".split()
PAGE_QUERIES = {
    Client.STEERED_SCRIPT: "steering=on&script=on",
    Client.STEERED_STOCK: "steering=on&script=off",
    Client.UNSTEERED_SCRIPT: "steering=off&script=on",
    Client.UNSTEERED_STOCK: "steering=off&script=off",
}
# Calls `reportProgress` while the video plays. A seek also changes `currentTime`, but shows no moving picture.
REPORT_PROGRESS = """{
    let previous = 0;
    setInterval(() => {
        const video = document.querySelector("video");
        if (!video || typeof hls === "undefined") return;
        // Without the script, nothing restarts hls.js after a fatal error.
        if (location.search.includes("script=off") && previous > 0 && !hls.loadingEnabled && video.readyState < 3) reportProgress("stopped");
        // Drawing without a GPU would take more CPU time than playback.
        video.hidden = true;
        if (video.currentTime !== previous && !video.seeking && video.readyState > video.HAVE_CURRENT_DATA) reportProgress("");
        previous = video.currentTime;
    }, 200);
}"""


class Page:
    """An open player page."""

    def __init__(self, log: Path) -> None:
        self._log = log
        self.playback = Playback()
        # The server of the latest segment, or before that of the page itself.
        self.hostname: str | None = None
        self.address: str | None = None

    def handle_event(self, method: str, parameters: Message) -> None:
        """Records playback progress and loaded segments."""
        if method == "Runtime.bindingCalled" and parameters["payload"] == "stopped":
            self.playback.has_stopped = True
        elif method == "Runtime.bindingCalled":
            self.playback.advance()
        elif method == "Network.requestWillBeSent":
            self._write_log(parameters["requestId"], parameters["request"]["url"])
        elif method == "Network.loadingFailed":
            self._write_log(parameters["requestId"], parameters["errorText"])
        elif method == "Network.responseReceived":
            self._write_log(parameters["requestId"], parameters["response"]["status"], parameters["response"].get("remoteIPAddress"))
            url = urlsplit(parameters["response"]["url"])
            if url.path == "/" or url.path.endswith(".ts"):
                self.hostname, self.address = url.hostname, parameters["response"].get("remoteIPAddress")

    def _write_log(self, *values: object) -> None:
        with self._log.open("a") as log:
            print(f"{time.monotonic():.2f}", *values, file=log)


class Browser:
    """A Chromium process."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._ids = itertools.count(1)
        self._replies: queue.Queue[Message] = queue.Queue()
        self._pages: dict[str, Page] = {}
        # Chromium reads commands from file descriptor 3, and writes to 4.
        script = 'exec chromium-headless-shell "$@" 3<&0 4>&1 </dev/null >browser.log 2>&1'
        # Chromium would raise its own priority, and delay the servers.
        command = ["setpriv", "--bounding-set=-sys_nice", "sh", "-c", script, "sh", *OPTIONS]
        environment = {**os.environ, "HOME": str(directory), "TMPDIR": str(directory)}
        process = subprocess.Popen(command, cwd=directory, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert process.stdin and process.stdout
        self._commands, self._messages = process.stdin, process.stdout
        threading.Thread(target=self._read_messages, daemon=True).start()

    def open_player(self, stack: ExitStack, client: Client, server: Server) -> Page:
        """Opens the player. The page has its own connections and its own DNS cache."""
        context = self._call("Target.createBrowserContext", {})
        stack.callback(self._call, "Target.disposeBrowserContext", context)
        target = self._call("Target.createTarget", {"url": "about:blank", **context})
        session = self._call("Target.attachToTarget", {**target, "flatten": True})["sessionId"]
        page = self._pages[session] = Page(self._directory / f"{client.name.lower()}.log")
        stack.callback(self._pages.pop, session)
        for domain in ("Network", "Page", "Runtime"):
            self._call(f"{domain}.enable", {}, session)
        self._call("Runtime.addBinding", {"name": "reportProgress"}, session)
        self._call("Page.addScriptToEvaluateOnNewDocument", {"source": REPORT_PROGRESS}, session)
        backup = "on" if server.has_backup_hostnames else "off"
        self._call("Page.navigate", {"url": f"http://play.{ZONE}/?stream={STREAM}&{PAGE_QUERIES[client]}&backup={backup}"}, session)
        return page

    def _call(self, method: str, parameters: Message, session: str | None = None) -> Message:
        request = {"id": next(self._ids), "method": method, "params": parameters, **({"sessionId": session} if session else {})}
        try:
            self._commands.write(json.dumps(request).encode() + b"\0")
            self._commands.flush()
            while (reply := self._replies.get(timeout=START_TIMEOUT_SECS))["id"] != request["id"]:
                pass
        except (OSError, queue.Empty):
            raise SandboxError(f"Chromium did not respond to {method}") from None
        if "error" in reply:
            raise SandboxError(f"Chromium rejected {method}: {reply['error']}")
        return dict(reply["result"])

    def _read_messages(self) -> None:
        incomplete = b""
        while data := os.read(self._messages.fileno(), 1 << 16):
            *messages, incomplete = (incomplete + data).split(b"\0")
            for message in map(json.loads, messages):
                if "id" in message:
                    self._replies.put(message)
                elif page := self._pages.get(message.get("sessionId")):
                    page.handle_event(message["method"], message["params"])

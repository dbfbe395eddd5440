"""One tab of the machine's Chromium, driven by Playwright."""

import shutil
from pathlib import Path
from typing import Literal

from harness import expect, until
from playwright.sync_api import Playwright

WAIT_SECONDS = 60
FLAGS = ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]


class Browser:
    """Any uncaught exception of the page, and any dialog, is a failure."""

    def __init__(self, playwright: Playwright) -> None:
        self.tab = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=FLAGS).new_page()
        self.open, self.evaluate = self.tab.goto, self.tab.evaluate
        self.events: list[object] = []
        self.tab.on("pageerror", lambda error: self.events.append(error))
        self.tab.on("dialog", lambda dialog: self.events.append((dialog.message, dialog.dismiss())))

    def expect(self, *present: str, absent: tuple[str, ...] = ()) -> None:
        """Waits until the visible text has all of `present` and none of `absent`. Cells are separated by tabs."""

        def is_shown() -> bool:
            text = self.tab.inner_text("body")
            wrong = [part for part in present if part not in text] + [part for part in absent if part in text]
            assert not wrong, f"missing or unwanted: {wrong} in {text[:3000]!r}"
            return True

        until("the page has the text", is_shown, WAIT_SECONDS, ignore=(AssertionError,))
        expect("exceptions and dialogs", self.events, [])

    def click(self, text: str) -> None:
        """Follows the first link whose text starts with `text`."""
        self.evaluate("text => [...document.links].find(link => link.innerText.startsWith(text)).click()", text)

    def search(self, text: str) -> None:
        self.tab.fill("#search", text)

    def picture(self, path: Path, width: int = 1200, scheme: Literal["light", "dark"] = "light") -> None:
        """Takes a screenshot in a window of this width. The page must not be wider than the window."""
        self.tab.set_viewport_size({"width": width, "height": 1100})
        self.tab.emulate_media(color_scheme=scheme)
        self.tab.screenshot(path=path)
        expect(f"the width of {path.name}", max(width, self.evaluate("document.documentElement.scrollWidth")), width)
        expect("exceptions and dialogs", self.events, [])

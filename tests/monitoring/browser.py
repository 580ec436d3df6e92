"""Shows an agent's page in headless Chromium, and checks it.

  browser.py ADDRESS DIRECTORY

The screenshots go into the directory. It prints a word when the scenario has to act, and waits for the result on the page.
"""

import functools
import http.server
import pathlib
import sys
import threading

from selenium import webdriver
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.support.ui import WebDriverWait

ADDRESS, DIRECTORY = sys.argv[1], pathlib.Path(sys.argv[2])
PAGE = f"http://{ADDRESS}/"
HOSTILE = '<img src=x onerror="alert(1)">'


def start():
    options = webdriver.ChromeOptions()
    rebinding = f"--host-resolver-rules=MAP foreign.test {ADDRESS.split(':')[0]}"
    for argument in ["--headless=new", "--no-sandbox", "--disable-dev-shm-usage", "--hide-scrollbars", rebinding]:
        options.add_argument(argument)
    options.add_argument(f"--user-data-dir={DIRECTORY / 'profile'}")
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    return webdriver.Chrome(service=Service("/usr/bin/chromedriver"), options=options)


def value(browser, expression):
    return browser.execute_script(f"return {expression}")


def await_true(browser, expression):
    WebDriverWait(browser, 60).until(lambda _: value(browser, expression), expression)


def show(browser, name, width, scheme="light", vision="none"):
    def resize(height):
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)

    features = [{"name": "prefers-color-scheme", "value": scheme}]
    browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})
    browser.execute_cdp_cmd("Emulation.setEmulatedVisionDeficiency", {"type": vision})
    resize(600)
    resize(value(browser, "document.documentElement.scrollHeight"))
    assert value(browser, "document.documentElement.scrollWidth") <= width, f"{name} scrolls sideways"
    red = int(value(browser, "getComputedStyle(document.body).backgroundColor.match(/\\d+/)[0]"))
    assert (red < 128) == (scheme == "dark"), name
    browser.save_screenshot(str(DIRECTORY / f"{name}.png"))


def check_page(browser):
    browser.get(PAGE)
    browser.execute_script("window.isFirstLoad = true")
    await_true(browser, "document.querySelectorAll('.edge.good').length == 6")
    await_true(browser, "document.querySelectorAll('.node.good').length == 3")
    # A new mesh replicates some two seconds before a node claims to be its home.
    await_true(browser, "document.querySelectorAll('circle.home').length == 1")
    assert HOSTILE in value(browser, "document.querySelector('#nodes').textContent")
    show(browser, "ok", 1200)

    print("conflict", flush=True)
    await_true(browser, "document.querySelector('#conflicts').textContent > 0 && document.querySelector('.bar')")
    print("lock", flush=True)
    await_true(browser, "document.querySelector('#warnings').textContent.includes('pg_terminate_backend')")
    await_true(browser, "document.querySelector('.edge.odd')")
    assert HOSTILE.replace('"', '""') in value(browser, "document.querySelector('#warnings').textContent")
    assert value(browser, "document.images.length") == 0
    assert "example.org" not in browser.page_source
    show(browser, "dark", 1200, scheme="dark")
    show(browser, "phone", 360, vision="achromatopsia")

    requested = value(browser, "performance.getEntriesByType('resource').map(entry => entry.name)")
    assert len(requested) > 2 and all(url.startswith(PAGE) for url in requested), requested
    assert value(browser, "window.isFirstLoad")
    errors = [entry for entry in browser.get_log("browser") if entry["level"] == "SEVERE"]
    assert not errors, errors

    print("stop", flush=True)
    await_true(browser, "!document.querySelector('#offline').hidden")
    print("start", flush=True)
    await_true(browser, "document.querySelector('#offline').hidden")


def check_foreign_pages(browser):
    (DIRECTORY / "index.html").write_text("<p>another site")
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=DIRECTORY)
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    fetch = "fetch(arguments[0]).then(answer => answer.status, () => 'blocked').then(arguments[1])"
    browser.get(f"http://127.0.0.1:{server.server_port}/")
    assert browser.execute_async_script(fetch, "/") == 200
    for path in ["", "metrics"]:
        assert browser.execute_async_script(fetch, PAGE + path) == "blocked"
    # A site whose name now points to the node.
    for path in ["", "metrics"]:
        browser.get(f"http://foreign.test:7433/{path}")
        assert "network.names" in browser.page_source and "pgaa_" not in browser.page_source


if __name__ == "__main__":
    with start() as chromium:
        check_page(chromium)
        check_foreign_pages(chromium)

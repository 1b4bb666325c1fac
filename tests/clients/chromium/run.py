#!/usr/bin/env python3
"""Registers passkeys in Chromium on a node's own pages, and logs in the command line with them: alone, and as a second factor.

tests/acceptance runs it. Needs chromium and chromedriver (Debian: chromium-driver), and nothing else: the authenticator is the virtual one of WebDriver.

    tests/clients/chromium/run.py target/debug/conclave http://localhost:8200 ROOT_TOKEN
"""

import json
import os
import re
import subprocess
import sys
import time
import urllib.request

BINARY, ADDRESS, TOKEN = sys.argv[1:4]
ENVIRONMENT = {**os.environ, "CONCLAVE_ADDR": ADDRESS, "CONCLAVE_TOKEN": TOKEN}


def conclave(*arguments):
    done = subprocess.run([BINARY, *arguments], env=ENVIRONMENT, capture_output=True, text=True)
    assert done.returncode == 0, (arguments, done.stderr)
    return done.stdout


class Browser:
    """A session of WebDriver with an authenticator that has a PIN and keeps passkeys."""

    def __init__(self):
        self.driver = subprocess.Popen(["chromedriver", "--port=0"], stdout=subprocess.PIPE, text=True)
        port = next(found[1] for line in self.driver.stdout if (found := re.search(r"started successfully on port (\d+)", line)))
        self.url = f"http://127.0.0.1:{port}/session"
        options = {"args": ["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"]}
        capabilities = {"alwaysMatch": {"browserName": "chrome", "goog:chromeOptions": options, "webauthn:virtualAuthenticators": True}}
        session = eventually(lambda: self.ask("", {"capabilities": capabilities}))
        self.url += "/" + session["sessionId"]
        authenticator = {"protocol": "ctap2", "transport": "internal", "hasResidentKey": True, "hasUserVerification": True, "isUserVerified": True}
        self.authenticator = self.ask("/webauthn/authenticator", authenticator)

    def ask(self, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"})
        with urllib.request.urlopen(request, timeout=60) as answer:
            return json.load(answer)["value"]

    def run(self, script):
        return self.ask("/execute/sync", {"script": script, "args": []})

    def open(self, address):
        # Another page first: a change of the fragment alone loads nothing.
        self.ask("/url", {"url": "about:blank"})
        self.ask("/url", {"url": address})

    def click(self):
        element = self.ask("/element", {"using": "css selector", "value": "button"})
        self.ask(f"/element/{list(element.values())[0]}/click", {})

    def close(self):
        try:
            request = urllib.request.Request(self.url, method="DELETE")
            urllib.request.urlopen(request, timeout=60).close()
        finally:
            self.driver.terminate()
            self.driver.wait()


def eventually(act):
    """What `act` returns once it returns something."""
    for _ in range(300):
        try:
            if found := act():
                return found
        except OSError:
            pass
        time.sleep(0.1)
    raise AssertionError("nothing came")


def log_in(browser, *arguments):
    """Logs in the command line with a passkey. A password comes by stdin."""
    password, sender = os.pipe()
    os.write(sender, b"correct horse\n")
    os.close(sender)
    command = [BINARY, "login", "-no-store", "-format=json", *arguments]
    login = subprocess.Popen(command, env=ENVIRONMENT, stdin=password, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    os.close(password)
    told = ""
    while "state=" not in told:
        line = login.stderr.readline()
        assert line, told
        told += line
    browser.open(re.search(r"\S+#port=\S+", told)[0])
    browser.click()
    answer, errors = login.communicate(timeout=60)
    assert login.returncode == 0, errors
    shown = browser.run("return document.body.textContent")
    assert "Go back to the command line" in shown, shown
    return json.loads(answer)["auth"], told


def alone(browser):
    conclave("auth", "enable", "webauthn")
    conclave("write", "auth/webauthn/config", "rp_id=localhost", f"origins={ADDRESS}")
    conclave("write", "auth/webauthn/users/alice", "token_policies=team")
    made = json.loads(conclave("write", "-format=json", "-f", "auth/webauthn/users/alice/registration-code"))["data"]
    browser.open(made["url"])
    assert made["code"] not in browser.ask("/url"), "the code stays in the history"
    browser.run("document.querySelector('[name=name]').value = 'laptop'")
    browser.click()
    status = eventually(lambda: browser.run("return document.querySelector('[role=status]').textContent"))
    assert "“laptop” is registered" in status, status
    auth, _ = log_in(browser, "-method=webauthn")
    assert auth["metadata"] == {"username": "alice"} and "team" in auth["policies"], auth
    [passkey] = browser.ask(f"/webauthn/authenticator/{browser.authenticator}/credentials")
    assert passkey["rpId"] == "localhost" and passkey["isResidentCredential"], passkey


def as_second_factor(browser):
    conclave("auth", "enable", "userpass")
    conclave("write", "auth/userpass/users/bob", "password=correct horse")
    method = ["method_name=key", "rp_id=localhost", f"origins={ADDRESS}", "enable_self_enrollment=true"]
    made = json.loads(conclave("write", "-format=json", "identity/mfa/method/webauthn", *method))["data"]
    enforcement = [f"mfa_method_ids={made['method_id']}", "auth_method_types=userpass"]
    conclave("write", "identity/mfa/login-enforcement/people", *enforcement)
    for is_first in (True, False):
        auth, told = log_in(browser, "-method=userpass", "username=bob", "password=-")
        assert auth["metadata"] == {"username": "bob"}, auth
        assert ("recovery codes" in told) == is_first, told
    passkeys = browser.ask(f"/webauthn/authenticator/{browser.authenticator}/credentials")
    assert len(passkeys) == 2, passkeys


browser = Browser()
try:
    alone(browser)
    as_second_factor(browser)
finally:
    browser.close()
print("ok: registered and logged in")
